//! Saving and loading large filters in parts: CF.SCANDUMP, CF.LOADCHUNK.
//!
//! The first part is a header; the slots of all layers follow. The iterator is the offset after a part in all slots,
//! plus one.

use resp::Reply;

use super::{Cuckoo, NOT_FOUND, Parts};
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;
use crate::sketch::{EXPANDING, ROW, number, part, write_part};
use crate::wire::WireReader;

const BAD_POSITION: Reply<'static> = Reply::error("Invalid position");

pub(super) const CF_SCANDUMP: Command = Command {
    spec: Spec {
        name: "cf.scandump",
        group: Group::Cuckoo,
        complexity: "O(N) for N bytes of the part",
        summary: "Returns a part of a cuckoo filter, for CF.LOADCHUNK, and the iterator for the next one.",
        arity: 3,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("iterator", ArgKind::Integer)],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(scandump(view, args))),
};

fn scandump<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let filter = view.data::<Cuckoo>(args[1])?.ok_or(NOT_FOUND)?;
    let iterator = parse_i64(args[2]).and_then(|iterator| u64::try_from(iterator).ok());
    let iterator = iterator.ok_or(BAD_POSITION)?;
    // As in Redis, a filter without items has no parts.
    if filter.parts().len == 0 {
        return Ok(Reply::Array(vec![Reply::Integer(0), Reply::Null]));
    }
    let Some(offset) = iterator.checked_sub(1) else {
        return Ok(Reply::Array(vec![Reply::Integer(1), Reply::Bulk(header(filter).into())]));
    };
    Ok(Reply::Array(match part(filter.layers(), offset) {
        Some(part) => vec![number(iterator + part.len() as u64), Reply::Bulk(part)],
        None => vec![Reply::Integer(0), Reply::Null],
    }))
}

pub(super) const CF_LOADCHUNK: Command = Command {
    spec: Spec {
        name: "cf.loadchunk",
        group: Group::Cuckoo,
        complexity: "O(N) for N bytes of the part",
        summary: "Restores a part of a cuckoo filter that CF.SCANDUMP returned.",
        arity: 4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("iterator", ArgKind::Integer),
            Arg::new("data", ArgKind::String),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(loadchunk(txn, args))),
};

fn loadchunk(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, part) = (args[1], args[3]);
    let iterator = parse_i64(args[2]).filter(|iterator| *iterator != 0).ok_or(BAD_POSITION)?;
    let exists = txn.data::<Cuckoo>(key)?.is_some();
    if iterator == 1 {
        if exists {
            return Err(Reply::error("ERR item exists"));
        }
        txn.put_sketch(key, read_header(part)?)?;
        return Ok(Reply::OK);
    }
    let end = u64::try_from(iterator).ok().and_then(|iterator| iterator.checked_sub(1));
    let start = end.and_then(|end| end.checked_sub(part.len() as u64));
    let loaded = txn.edit::<Cuckoo, _>(key, |filter| {
        let fits = write_part(filter.layers_mut(), start?, part)?;
        (fits && !part.is_empty()).then_some(())
    })?;
    let loaded = loaded.ok_or(NOT_FOUND)?;
    loaded.map(|()| Reply::OK).ok_or(Reply::error("Couldn't load chunk!"))
}

/// The header, in the form that Redis has.
fn header(filter: &Cuckoo) -> Vec<u8> {
    let parts = filter.parts();
    let mut out = Vec::new();
    for number in [parts.len, parts.buckets, parts.deleted, filter.layers().len() as u64] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    for number in [parts.bucket_size.into(), parts.iterations_max, parts.expansion] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out
}

/// A filter with the layers that a header describes, all empty.
fn read_header(header: &[u8]) -> Result<Cuckoo, Reply<'static>> {
    const HEADER_BYTES: usize = 38;
    if header.len() != HEADER_BYTES {
        return Err(Reply::error("Invalid header"));
    }
    let mut reader = WireReader::new(header);
    let mut filter = || {
        let (len, buckets) = (reader.u64().ok()?, reader.u64().ok()?);
        let (deleted, layers) = (reader.u64().ok()?, reader.u64().ok()?);
        let mut short = || Some(u16::from_le_bytes([reader.byte().ok()?, reader.byte().ok()?]));
        let bucket_size = u8::try_from(short()?).ok()?;
        let (iterations_max, expansion) = (short()?, short()?);
        let parts = Parts { buckets, bucket_size, iterations_max, expansion, len, deleted };
        Cuckoo::new(parts, layers)
    };
    filter().ok_or(Reply::error("Couldn't create filter!"))
}
