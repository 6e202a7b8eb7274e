//! CF.RESERVE, CF.DEL, CF.COMPACT.

use std::ops::RangeInclusive;

use resp::Reply;

use super::{Cuckoo, TOO_LARGE};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, is, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;
use crate::sketch::{EXPANDING, ROW};

pub(super) const CF_RESERVE: Command = Command {
    spec: Spec {
        name: "cf.reserve",
        group: Group::Cuckoo,
        complexity: "O(1)",
        summary: "Creates an empty cuckoo filter for a number of items.",
        arity: -3,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("capacity", ArgKind::Integer),
            Arg::new("bucketsize", ArgKind::Integer).after("BUCKETSIZE").optional(),
            Arg::new("maxiterations", ArgKind::Integer).after("MAXITERATIONS").optional(),
            Arg::new("expansion", ArgKind::Integer).after("EXPANSION").optional(),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(reserve(txn, args))),
};

fn reserve(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (pairs, rest) = args[3..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(wrong_count("cf.reserve"));
    }
    let capacity = parse_i64(args[2]).ok_or(Reply::error("Bad capacity"))?;
    let mut parts = *Cuckoo::default().parts();
    if let Some(value) = option(pairs, "MAXITERATIONS", 1..=u16::MAX)? {
        parts.iterations_max = value;
    }
    if let Some(value) = option(pairs, "BUCKETSIZE", 1..=u8::MAX.into())? {
        parts.bucket_size = value as u8;
    }
    if let Some(value) = option(pairs, "EXPANSION", 0..=1 << 15)? {
        parts.expansion = if value == 0 { 0 } else { value.next_power_of_two() };
    }
    parts.buckets = buckets(capacity, parts.bucket_size)?;
    if txn.data::<Cuckoo>(args[1])?.is_some() {
        return Err(Reply::error("ERR item exists"));
    }
    txn.put_sketch(args[1], Cuckoo::new(parts, 1).ok_or(TOO_LARGE)?)?;
    Ok(Reply::OK)
}

/// The value of an option, if it is given. Redis ignores unknown ones.
fn option(
    pairs: &[[&[u8]; 2]],
    name: &str,
    range: RangeInclusive<u16>,
) -> Result<Option<u16>, Reply<'static>> {
    let Some([_, value]) = pairs.iter().find(|[option, _]| is(option, name)) else {
        return Ok(None);
    };
    let value =
        parse_i64(value).ok_or_else(|| Reply::Error(format!("Couldn't parse {name}").into()))?;
    let value = u16::try_from(value).ok().filter(|value| range.contains(value));
    value.map(Some).ok_or_else(|| {
        let (min, max) = range.into_inner();
        let text = format!("{name}: value must be an integer between {min} and {max}, inclusive.");
        Reply::Error(text.into())
    })
}

/// The number of buckets for so many items.
pub(super) fn buckets(capacity: i64, bucket_size: u8) -> Result<u64, Reply<'static>> {
    let capacity = u64::try_from(capacity).unwrap_or(0);
    if capacity < 2 * u64::from(bucket_size) {
        return Err(Reply::error("Capacity must be at least (BucketSize * 2)"));
    }
    Ok((capacity / u64::from(bucket_size)).next_power_of_two())
}

pub(super) const CF_DEL: Command = Command {
    spec: Spec {
        name: "cf.del",
        group: Group::Cuckoo,
        complexity: "O(K) for K layers",
        summary: "Deletes an item from a cuckoo filter once. It must have been added before.",
        arity: 3,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String)],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(del),
};

fn del(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let removed = txn.edit::<Cuckoo, _>(args[1], |filter| {
        let is_removed = filter.remove(args[2]);
        if !is_removed {
            filter.unchanged();
        }
        is_removed
    });
    // As in Redis, a value of another type counts as a missing key.
    removed.ok().flatten().map_or(Reply::error("Not found"), Reply::Boolean)
}

pub(super) const CF_COMPACT: Command = Command {
    spec: Spec {
        name: "cf.compact",
        group: Group::Cuckoo,
        complexity: "O(N*K) for N slots in K layers",
        summary: "Moves the items of a cuckoo filter together, and frees layers that are empty.",
        arity: 2,
        flags: Flags::WRITE,
        args: &[Arg::key("key")],
        ..ROW
    },
    run: Run::Write(|txn, args| {
        let compacted = txn.edit::<Cuckoo, _>(args[1], |filter| filter.compact(true));
        let is_found = compacted.is_ok_and(|compacted| compacted.is_some());
        if is_found { Reply::OK } else { Reply::error("Cuckoo filter was not found") }
    }),
};
