//! LPUSH and RPUSH; LPUSHX and RPUSHX, which do not create a list.

use resp::Reply;

use super::element::End;
use super::{ELEMENT, KEY, List, NodeLimit, node_limit};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{AccessRule, Arg, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec};
use crate::events::{Class, Events};
use crate::psync::Repeat;

pub(super) const LPUSH: Command = Command {
    spec: row("lpush", "1.0.0", "Adds elements at the head of a list, one after the other.")
        .with_events(Events::change(Class::List, |_| "lpush"))
        .with_repeat(Repeat::Same),
    run: Run::Write(|txn, args| into_reply(push(txn, args, End::Left))),
};

pub(super) const RPUSH: Command = Command {
    spec: row("rpush", "1.0.0", "Adds elements at the tail of a list, one after the other.")
        .with_events(Events::change(Class::List, |_| "rpush"))
        .with_repeat(Repeat::Same),
    run: Run::Write(|txn, args| into_reply(push(txn, args, End::Right))),
};

pub(super) const LPUSHX: Command = Command {
    spec: row("lpushx", "2.2.0", "Adds elements at the head of a list, if the list exists.")
        .with_events(Events::change(Class::List, |_| "lpush"))
        .with_repeat(Repeat::Same),
    run: Run::Write(|txn, args| into_reply(push_if_exists(txn, args, End::Left))),
};

pub(super) const RPUSHX: Command = Command {
    spec: row("rpushx", "2.2.0", "Adds elements at the tail of a list, if the list exists.")
        .with_events(Events::change(Class::List, |_| "rpush"))
        .with_repeat(Repeat::Same),
    run: Run::Write(|txn, args| into_reply(push_if_exists(txn, args, End::Right))),
};

const ARGS: &[Arg] = &[KEY, ELEMENT.multiple()];

const fn row(name: &'static str, since: &'static str, summary: &'static str) -> Spec {
    Spec {
        name,
        group: Group::List,
        since,
        complexity: "O(N) for N elements added",
        summary,
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST).and(Flags::BULK),
        args: ARGS,
        access: AccessRule::All(KeyAccess::Inserts),
        ..Spec::BASE
    }
}

fn push(txn: &mut Txn<'_>, args: Args<'_>, end: End) -> Answer<'static> {
    let limit = node_limit(txn);
    let len = txn.edit_or_create(args[1], |list| add(list, &args[2..], end, limit))?;
    Ok(Reply::Integer(len as i64))
}

fn push_if_exists(txn: &mut Txn<'_>, args: Args<'_>, end: End) -> Answer<'static> {
    let limit = node_limit(txn);
    let len = txn.edit(args[1], |list| add(list, &args[2..], end, limit))?;
    Ok(Reply::Integer(len.unwrap_or(0) as i64))
}

/// Adds elements one after the other. Returns the new length.
fn add(list: &mut List, values: &[&[u8]], end: End, limit: NodeLimit) -> usize {
    list.make_room(values, limit);
    for value in values {
        list.push(end, value, limit);
    }
    list.len()
}
