//! LPOP and RPOP; BLPOP and BRPOP, which block until one of several lists has an element.

use std::borrow::Cow;

use resp::Reply;

use super::element::{End, PoppedElement};
use super::{KEY, List, NodeLimit, TIMEOUT, node_limit};
use crate::access::Txn;
use crate::across::Spread;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Block, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events};
use crate::number::parse_i64;
use crate::psync::{self, Repeat};
use crate::put_back::PutBack;
use crate::timeout::timeout_ms;
use crate::txn::Edit;
use crate::value::WrongType;

pub(super) const LPOP: Command = Command {
    spec: row("lpop", "Removes elements from the head of a list and returns them.")
        .with_events(Events::change(Class::List, |_| "lpop"))
        .with_repeat(Repeat::Same),
    run: Run::Write(|txn, args| into_reply(pop(txn, args, End::Left))),
};

pub(super) const RPOP: Command = Command {
    spec: row("rpop", "Removes elements from the tail of a list and returns them.")
        .with_events(Events::change(Class::List, |_| "rpop"))
        .with_repeat(Repeat::Same),
    run: Run::Write(|txn, args| into_reply(pop(txn, args, End::Right))),
};

const ARGS: &[Arg] = &[KEY, Arg::new("count", ArgKind::Integer).optional()];

const fn row(name: &'static str, summary: &'static str) -> Spec {
    Spec {
        name,
        group: Group::List,
        since: "1.0.0",
        complexity: "O(N) for N elements returned",
        summary,
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::COUNTS),
        args: ARGS,
        access: AccessRule::All(KeyAccess::Takes),
        ..Spec::BASE
    }
}

fn pop(txn: &mut Txn<'_>, args: Args<'_>, end: End) -> Answer<'static> {
    let limit = node_limit(txn);
    let key = args[1];
    match args[2..] {
        [] => Ok(pop_one(txn, key, end, limit)?.map_or(Reply::Null, PoppedElement::reply)),
        [count] => {
            let count = parse_i64(count).and_then(|count| usize::try_from(count).ok());
            let count = count.ok_or(OUT_OF_RANGE)?;
            Ok(pop_many(txn, key, end, count, limit)?.map_or(Reply::NullArray, Reply::Array))
        }
        _ => Err(match end {
            End::Left => Reply::error("ERR wrong number of arguments for 'lpop' command"),
            End::Right => Reply::error("ERR wrong number of arguments for 'rpop' command"),
        }),
    }
}

const OUT_OF_RANGE: Reply<'static> = Reply::error("ERR value is out of range, must be positive");

/// Removes and returns an element; `None` if the key does not exist.
pub(super) fn pop_one(
    txn: &mut Txn<'_>,
    key: &[u8],
    end: End,
    limit: NodeLimit,
) -> Result<Option<PoppedElement>, WrongType> {
    let taken = txn.edit(key, |list: &mut Edit<'_, List>| {
        let taken = list.pop(end);
        list.shrink(limit);
        taken
    })?;
    Ok(taken.flatten())
}

/// Removes up to `count` elements, the outermost one first; `None` if the key does not exist.
pub(super) fn pop_many(
    txn: &mut Txn<'_>,
    key: &[u8],
    end: End,
    count: usize,
    limit: NodeLimit,
) -> Result<Option<Vec<Reply<'static>>>, Reply<'static>> {
    txn.spend_on_popped::<List>(key, (count, 1), |list| list.len())?;
    Ok(txn.edit(key, |list: &mut Edit<'_, List>| {
        let count = count.min(list.len());
        if count == 0 {
            list.unchanged();
            return Vec::new();
        }
        let mut replies = Vec::with_capacity(count);
        let copies = |value| PoppedElement::from(value).reply();
        match end {
            End::Left => replies.extend(list.iter().take(count).map(copies)),
            End::Right => replies.extend(list.iter().rev().take(count).map(copies)),
        }
        list.remove_at_end(end, count);
        list.shrink(limit);
        replies
    })?)
}

pub(super) const BLPOP: Command = Command {
    spec: blocking_row(
        "blpop",
        "Pops the first element of the first non-empty list, or blocks until there is one.",
    )
    .with_events(Events::changed(|notifier, reply| {
        notifier.notify_popped(reply, Class::List, "lpop");
    }))
    .with_repeat(Repeat::By(|executed| psync::pop(executed, b"LPOP"))),
    run: Run::Block(&Block {
        run: Run::Write(|txn, args| into_reply(pop_first(txn, args, End::Left))),
        timeout_ms: last_timeout_ms,
        later: |_, _| None,
        waits_on_wrong_type: true,
        put_back: Some(|_| PutBack::Left),
    }),
};

pub(super) const BRPOP: Command = Command {
    spec: blocking_row(
        "brpop",
        "Pops the last element of the first non-empty list, or blocks until there is one.",
    )
    .with_events(Events::changed(|notifier, reply| {
        notifier.notify_popped(reply, Class::List, "rpop");
    }))
    .with_repeat(Repeat::By(|executed| psync::pop(executed, b"RPOP"))),
    run: Run::Block(&Block {
        run: Run::Write(|txn, args| into_reply(pop_first(txn, args, End::Right))),
        timeout_ms: last_timeout_ms,
        later: |_, _| None,
        waits_on_wrong_type: true,
        put_back: Some(|_| PutBack::Right),
    }),
};

const BLOCKING_ARGS: &[Arg] = &[KEY.multiple(), TIMEOUT];

const fn blocking_row(name: &'static str, summary: &'static str) -> Spec {
    Spec {
        name,
        group: Group::List,
        since: "2.0.0",
        complexity: "O(N) for N keys",
        summary,
        arity: -3,
        keys: Keys::Range { first: 1, last: -2, step: 1 },
        spread: Spread::FirstFound,
        flags: Flags::WRITE.and(Flags::BLOCKING),
        args: BLOCKING_ARGS,
        access: AccessRule::All(KeyAccess::Takes),
        ..Spec::BASE
    }
}

/// The timeout of commands whose last argument it is.
pub(super) fn last_timeout_ms(args: Args<'_>) -> Option<u64> {
    args.last().and_then(|seconds| timeout_ms(seconds, 0).ok())
}

fn pop_first(txn: &mut Txn<'_>, args: Args<'_>, end: End) -> Answer<'static> {
    let (timeout, keys) = args[1..].split_last().expect("the arity requires a key and a timeout");
    timeout_ms(timeout, txn.now_ms())?;
    let limit = node_limit(txn);
    for key in keys {
        if let Some(taken) = pop_one(txn, key, end, limit)? {
            return Ok(Reply::Array(vec![key_reply(key), taken.reply()]));
        }
    }
    Ok(Reply::NullArray)
}

/// The name of the key that the elements came from, for the reply.
pub(super) fn key_reply(key: &[u8]) -> Reply<'static> {
    Reply::Bulk(Cow::Owned(key.to_vec()))
}
