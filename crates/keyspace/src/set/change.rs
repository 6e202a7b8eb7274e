//! Adding and removing members: SADD, SREM, SMOVE.

use resp::Reply;

use super::{Set, cost};
use crate::access::Txn;
use crate::across::Spread;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events, Notifier};
use crate::psync::Repeat;
use crate::value::StringValue;

pub(super) const SADD: Command = Command {
    spec: Spec {
        name: "sadd",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for N members to add",
        summary: "Adds members to a set, which is created if it does not exist.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST).and(Flags::BULK),
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).multiple()],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::change(Class::Set, |_| "sadd"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(sadd(txn, args))),
};

fn sadd(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (members, limits) = (&args[2..], txn.limits());
    cost::spend_additions(txn, args[1], members)?;
    let added = txn.edit_or_create::<Set, _>(args[1], |set| {
        set.choose_encoding(StringValue::Bytes(members[0]), members.len(), &limits);
        let mut added = 0;
        for member in members {
            added += i64::from(set.add(StringValue::Bytes(member), &limits));
        }
        if added == 0 {
            set.unchanged();
        }
        added
    })?;
    Ok(Reply::Integer(added))
}

pub(super) const SREM: Command = Command {
    spec: Spec {
        name: "srem",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(N) for N members to remove",
        summary: "Removes members from a set, and deletes the set with its last member.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::BULK),
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).multiple()],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::change(Class::Set, |_| "srem"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(srem(txn, args))),
};

fn srem(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    cost::spend_removals(txn, args[1], args.len() - 2)?;
    let removed = txn.edit::<Set, _>(args[1], |set| {
        let mut removed = 0;
        for member in &args[2..] {
            removed += i64::from(set.remove(StringValue::Bytes(member)));
        }
        if removed == 0 {
            set.unchanged();
        }
        removed
    })?;
    Ok(Reply::Integer(removed.unwrap_or(0)))
}

pub(super) const SMOVE: Command = Command {
    spec: Spec {
        name: "smove",
        group: Group::Set,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Moves a member from one set to another.",
        arity: 4,
        keys: Keys::FIRST_TWO,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST),
        args: &[Arg::key("source"), Arg::key("destination"), Arg::new("member", ArgKind::String)],
        access: AccessRule::Each(&[KeyAccess::Takes, KeyAccess::Inserts]),
        events: Events::changed(notify_move),
        repeat: Repeat::Same,
        spread: Spread::SetMove,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(smove(txn, args))),
};

fn notify_move(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [source, destination] = notifier.keys else { return };
    notifier.send(Class::Set, "srem", source.key_ref);
    notifier.send_if_deleted(source);
    // With one change, the member was already in the destination.
    if notifier.changes > 1 {
        notifier.send_change(destination, Class::Set, "sadd");
    }
}

fn smove(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (source, destination, member) = (args[1], args[2], StringValue::Bytes(args[3]));
    // As in Redis, the destination's type is checked only if the source exists.
    let Some(set) = txn.data::<Set>(source)? else { return Ok(Reply::Integer(0)) };
    let exists = txn.data::<Set>(destination)?.is_some();
    let is_member = set.contains(member);
    if !is_member || source == destination {
        return Ok(Reply::Integer(is_member.into()));
    }
    let limits = txn.limits();
    txn.edit::<Set, _>(source, |set| set.remove(member))?;
    txn.edit_or_create::<Set, _>(destination, |set| {
        if !exists {
            set.choose_encoding(member, 1, &limits);
        }
        if !set.add(member, &limits) {
            set.unchanged();
        }
    })?;
    Ok(Reply::Integer(1))
}
