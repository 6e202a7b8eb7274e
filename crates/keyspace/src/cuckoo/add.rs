//! Adding items: CF.ADD, CF.ADDNX, CF.INSERT, CF.INSERTNX.

use resp::Reply;

use super::filter::Full;
use super::{Cuckoo, NOT_FOUND, Parts, TOO_LARGE, change};
use crate::access::Txn;
use crate::argument::{Answer, into_reply, wrong_count};
use crate::command::{Arg, ArgKind, Args, Command, Group, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;
use crate::sketch::{self, EXPANDING, ROW};

const COMPLEXITY: &str = "O(N*(K+I)) for N items, K layers, and up to I moved items";

pub(super) const CF_ADD: Command = Command {
    spec: Spec {
        name: "cf.add",
        group: Group::Cuckoo,
        complexity: "O(K+I) for K layers, and up to I moved items",
        summary: "Adds an item to a cuckoo filter, which is created if it does not exist.",
        arity: 3,
        flags: EXPANDING,
        args: &[Arg::key("key"), Arg::new("item", ArgKind::String)],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(add_one(txn, args, false))),
};

pub(super) const CF_ADDNX: Command = Command {
    spec: Spec {
        name: "cf.addnx",
        summary: "Adds an item to a cuckoo filter, unless it was probably added before.",
        ..CF_ADD.spec
    },
    run: Run::Write(|txn, args| into_reply(add_one(txn, args, true))),
};

fn add_one(txn: &mut Txn<'_>, args: Args<'_>, only_new: bool) -> Answer<'static> {
    let added = add(txn, args[1], *Cuckoo::default().parts(), &args[2..], only_new)?;
    match added[..] {
        [Ok(is_new)] => Ok(Reply::Boolean(is_new)),
        _ => Err(Reply::error("Filter is full")),
    }
}

pub(super) const CF_INSERT: Command = Command {
    spec: Spec {
        name: "cf.insert",
        group: Group::Cuckoo,
        complexity: COMPLEXITY,
        summary: "Adds items to a cuckoo filter, with options for creating it.",
        arity: -4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("capacity", ArgKind::Integer).after("CAPACITY").optional(),
            Arg::keyword("nocreate", "NOCREATE").optional(),
            Arg::new("item", ArgKind::String).after("ITEMS").multiple(),
        ],
        repeat: Repeat::By(|executed| match executed.reply {
            Reply::Array(replies) => sketch::repeat_added(executed, replies.len()),
            _ => None,
        }),
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(insert(txn, args, "cf.insert", false))),
};

pub(super) const CF_INSERTNX: Command = Command {
    spec: Spec {
        name: "cf.insertnx",
        summary: "Adds the items to a cuckoo filter that were probably not added before.",
        ..CF_INSERT.spec
    },
    run: Run::Write(|txn, args| into_reply(insert(txn, args, "cf.insertnx", true))),
};

fn insert(
    txn: &mut Txn<'_>,
    args: Args<'_>,
    name: &'static str,
    only_new: bool,
) -> Answer<'static> {
    let (mut rest, mut parts, mut creates) = (&args[2..], *Cuckoo::default().parts(), true);
    // Redis distinguishes the options by their first letters.
    let items = loop {
        let [option, tail @ ..] = rest else { return Err(wrong_count(name)) };
        rest = match option.first().map(u8::to_ascii_lowercase) {
            Some(b'i') => break tail,
            Some(b'n') => {
                creates = false;
                tail
            }
            Some(b'c') => {
                let [capacity, tail @ ..] = tail else { return Err(wrong_count(name)) };
                let capacity = parse_i64(capacity).ok_or(Reply::error("Bad capacity"))?;
                parts.buckets = change::buckets(capacity, parts.bucket_size)?;
                tail
            }
            _ => return Err(Reply::error("Unknown argument received")),
        };
    };
    if items.is_empty() {
        return Err(wrong_count(name));
    }
    if !creates && txn.data::<Cuckoo>(args[1])?.is_none() {
        return Err(NOT_FOUND);
    }
    let reply = |added| match added {
        Err(Full) => Reply::Integer(-1),
        Ok(is_new) if only_new => Reply::Integer(i64::from(is_new)),
        Ok(is_new) => Reply::Boolean(is_new),
    };
    let added = add(txn, args[1], parts, items, only_new)?;
    Ok(Reply::Array(added.into_iter().map(reply).collect()))
}

/// Adds items to a filter, which is created with these parts if it does not exist. Returns for each whether it was
/// added: `false` if only new ones are, and it was not new.
fn add(
    txn: &mut Txn<'_>,
    key: &[u8],
    parts: Parts,
    items: &[&[u8]],
    only_new: bool,
) -> Result<Vec<Result<bool, Full>>, Reply<'static>> {
    let Some(filter) = txn.data::<Cuckoo>(key)? else {
        let mut filter = Cuckoo::new(parts, 1).ok_or(TOO_LARGE)?;
        let added = filter.add_all(items, only_new, txn.budget())?;
        txn.put_sketch(key, filter)?;
        return Ok(added);
    };
    if filter.has_all_layers() {
        return Err(Reply::error("Maximum expansions reached"));
    }
    if !txn.budget().is_lifted() && !filter.is_cheap_to_add(items.len()) {
        return add_or_undo(txn, key, items, only_new);
    }
    let added = sketch::edit::<Cuckoo, _>(txn, key, None, |filter, budget| {
        let added = filter.add_all(items, only_new, budget)?;
        let is_changed = added.contains(&Ok(true));
        Ok((added, is_changed))
    })?;
    Ok(added.expect("the key exists"))
}

/// Adds items whose cost is known only afterwards: any may move others or need a layer, but few do. A clone would
/// copy a page for each item, so the filter is taken out of its key, where the budget is out of reach, and put back.
fn add_or_undo(
    txn: &mut Txn<'_>,
    key: &[u8],
    items: &[&[u8]],
    only_new: bool,
) -> Result<Vec<Result<bool, Full>>, Reply<'static>> {
    let taken = txn.edit::<Cuckoo, _>(key, |stored| {
        stored.unchanged();
        std::mem::take(&mut **stored)
    })?;
    let mut filter = taken.expect("the key exists");
    let bytes_before = filter.bytes();
    let added = filter.add_all(items, only_new, txn.budget());
    let growth = filter.bytes() - bytes_before;
    txn.edit::<Cuckoo, _>(key, |stored| {
        **stored = filter;
        if !added.as_ref().is_ok_and(|added| added.contains(&Ok(true))) {
            stored.unchanged();
        }
    })?;
    let added = added?;
    txn.grow(|| growth as i64);
    Ok(added)
}
