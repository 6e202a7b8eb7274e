//! Changing arrays: JSON.ARRAPPEND, JSON.ARRINSERT, JSON.ARRPOP, JSON.ARRTRIM.

use resp::Reply;

use super::matches::{Effect, change_each, path_of_existing, reply_each};
use super::node::Node;
use super::path;
use super::place::{Place, check_depth};
use super::{JSON, KEY, PATH, VALUE, parse, print};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Arg, ArgKind, Args, Command, Flags, KeyAccess, Run, Spec};
use crate::events::{Class, Events};
use crate::number::parse_i64;

const NOT_AN_ARRAY: &str = " or not an array";
const INDEX: Arg = Arg::new("index", ArgKind::Integer);

pub(super) const ARRAPPEND: Command = Command {
    spec: Spec {
        name: "json.arrappend",
        since: "1.0.0",
        complexity: "O(N) for N values to append, or in the document if the path searches it",
        summary: "Appends values to the arrays at a path.",
        arity: -4,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[KEY, PATH, VALUE.multiple()],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::change(Class::Module, |_| "json.arrappend"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(arrappend(txn, args))),
};

fn arrappend(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let values = read_values(txn, &args[3..])?;
    let path = path_of_existing(txn, args[1], Some(&args[2]))?;
    let lengths = change_each(txn, args[1], &path, Effect::Resizes(bytes(&values)), |place| {
        let Node::Array(items) = place.node() else { return Ok(None) };
        let end = items.len();
        insert(place, end, &values)
    })?;
    let missing = || path::missing(&path.written, NOT_AN_ARRAY);
    Ok(reply_each(&path, lengths, missing, length))
}

pub(super) const ARRINSERT: Command = Command {
    spec: Spec {
        name: "json.arrinsert",
        since: "1.0.0",
        complexity: "O(N) for N items behind the index, or values in the document if the path searches it",
        summary: "Inserts values into the arrays at a path, before the item at an index.",
        arity: -5,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS),
        args: &[KEY, PATH, INDEX, VALUE.multiple()],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::change(Class::Module, |_| "json.arrinsert"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(arrinsert(txn, args))),
};

fn arrinsert(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let index = index(args[3])?;
    let values = read_values(txn, &args[4..])?;
    let path = path_of_existing(txn, args[1], Some(&args[2]))?;
    let lengths = change_each(txn, args[1], &path, Effect::Resizes(bytes(&values)), |place| {
        let Node::Array(items) = place.node() else { return Ok(None) };
        let length = items.len();
        let at = match usize::try_from(index) {
            Ok(index) => Some(index),
            Err(_) => {
                usize::try_from(index.unsigned_abs()).ok().and_then(|back| length.checked_sub(back))
            }
        };
        let at = at.filter(|at| *at <= length);
        insert(place, at.ok_or(Reply::error("ERR index out of bounds"))?, &values)
    })?;
    Ok(reply_each(&path, lengths, || path.missing(NOT_AN_ARRAY), length))
}

fn read_values(txn: &Txn<'_>, arguments: &[&[u8]]) -> Result<Vec<Node>, Reply<'static>> {
    arguments.iter().try_for_each(|argument| parse::spend_memory(txn.budget(), argument))?;
    arguments.iter().map(|argument| parse::value(argument)).collect()
}

fn bytes(values: &[Node]) -> usize {
    values.iter().map(Node::bytes_as_item).sum()
}

fn insert(
    mut place: Place<'_>,
    index: usize,
    values: &[Node],
) -> Result<Option<usize>, Reply<'static>> {
    values.iter().try_for_each(|value| check_depth(place.depth() + 1, value))?;
    Ok(place.insert_items(index, values))
}

fn length(length: usize) -> Reply<'static> {
    Reply::Integer(length as i64)
}

/// An index among the arguments.
pub(super) fn index(argument: &[u8]) -> Result<i64, Reply<'static>> {
    parse_i64(argument).ok_or(Reply::error("Couldn't parse as integer"))
}

pub(super) const ARRPOP: Command = Command {
    spec: Spec {
        name: "json.arrpop",
        since: "1.0.0",
        complexity: "O(N) for N items behind the index, or values in the document if the path searches it",
        summary: "Removes and returns an item of the arrays at a path, by default the last one.",
        arity: -2,
        flags: Flags::WRITE,
        args: &[KEY, Arg::new("path", ArgKind::Block(&[PATH, INDEX.optional()])).optional()],
        access: AccessRule::All(KeyAccess::Takes),
        events: Events::change(Class::Module, |_| "json.arrpop"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(arrpop(txn, args))),
};

fn arrpop(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let path = path_of_existing(txn, args[1], args.get(2))?;
    // As in Redis, anything but an integer stands for the last item.
    let index = args.get(3).and_then(|index| parse_i64(index)).unwrap_or(-1);
    let popped = change_each(txn, args[1], &path, Effect::Resizes(0), |mut place| {
        let Node::Array(items) = place.node() else { return Ok(None) };
        let last = items.len().saturating_sub(1);
        let item = place.remove_item(clamped(index, last + 1).min(last));
        // The reply for an empty array is null too, but a legacy path must not fail.
        Ok((item.is_some() || path.is_legacy).then_some(item))
    })?;
    let text = |item: Option<Node>| match item.map(|item| print::text(&item)) {
        None => Reply::Null,
        Some(Ok(text)) => Reply::Bulk(text.into()),
        Some(Err(excess)) => excess.into(),
    };
    Ok(reply_each(&path, popped, || path.missing(NOT_AN_ARRAY), text))
}

pub(super) const ARRTRIM: Command = Command {
    spec: Spec {
        name: "json.arrtrim",
        since: "1.0.0",
        complexity: "O(N) for N items, or values in the document if the path searches it",
        summary: "Keeps only a range of items of the arrays at a path.",
        arity: 5,
        flags: Flags::WRITE,
        args: &[KEY, PATH, Arg::new("start", ArgKind::Integer), Arg::new("stop", ArgKind::Integer)],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::change(Class::Module, |_| "json.arrtrim"),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(arrtrim(txn, args))),
};

fn arrtrim(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (start, stop) = (index(args[3])?, index(args[4])?);
    let path = path_of_existing(txn, args[1], Some(&args[2]))?;
    let lengths = change_each(txn, args[1], &path, Effect::Resizes(0), |mut place| {
        let Node::Array(items) = place.node() else { return Ok(None) };
        let length = items.len();
        let start = clamped(start, length);
        let end = clamped(stop, length).saturating_add(1).min(length);
        Ok(place.keep_items(if start < end { start..end } else { 0..0 }))
    })?;
    Ok(reply_each(&path, lengths, || path.missing(NOT_AN_ARRAY), length))
}

/// An index that counts from the end if it is negative; at least 0 and at most the length.
pub(super) fn clamped(index: i64, length: usize) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { length.saturating_sub(distance) } else { distance.min(length) }
}
