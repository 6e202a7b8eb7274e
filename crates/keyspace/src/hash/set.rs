//! Setting and deleting fields: HSET, HMSET, HSETNX, HDEL.

use std::borrow::Cow;

use resp::Reply;

use super::{Hash, cost};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::{Class, Events};
use crate::psync::Repeat;
use crate::value::{StringValue, Ttl};

const FLAGS: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST);

const FIELD_VALUES: &[Arg] = &[
    Arg::key("key"),
    Arg::new(
        "field_value",
        ArgKind::Block(&[Arg::new("field", ArgKind::String), Arg::new("value", ArgKind::String)]),
    )
    .multiple(),
];

pub(super) const HSET: Command = Command {
    spec: Spec {
        name: "hset",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for N fields",
        summary: "Sets fields of a hash, which is created if it does not exist.",
        arity: -4,
        keys: Keys::FIRST,
        flags: FLAGS.and(Flags::BULK),
        args: FIELD_VALUES,
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::change(Class::Hash, |_| "hset"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hset(txn, args))),
};

fn hset(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    Ok(Reply::Integer(set_all(txn, args, "hset")?))
}

pub(super) const HMSET: Command = Command {
    spec: Spec {
        name: "hmset",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for N fields",
        summary: "Sets fields of a hash; HSET does the same and returns how many were new.",
        arity: -4,
        keys: Keys::FIRST,
        flags: FLAGS.and(Flags::BULK),
        args: FIELD_VALUES,
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::change(Class::Hash, |_| "hset"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hmset(txn, args))),
};

fn hmset(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    set_all(txn, args, "hmset")?;
    Ok(Reply::OK)
}

/// Sets all fields; returns how many were new.
fn set_all(txn: &mut Txn<'_>, args: Args<'_>, command: &str) -> Result<i64, Reply<'static>> {
    let (pairs, []) = args[2..].as_chunks() else {
        let text = format!("ERR wrong number of arguments for '{command}' command");
        return Err(Reply::Error(Cow::Owned(text)));
    };
    let (now_ms, limits) = (txn.now_ms(), txn.limits());
    cost::spend_additions(txn, args[1], pairs, false)?;
    let created = txn.edit_or_create::<Hash, _>(args[1], |hash| {
        hash.convert_for(pairs, &limits);
        let mut created = 0;
        for [field, value] in pairs {
            let value = StringValue::Bytes(value);
            created += i64::from(hash.set(field, value, Ttl::Clear, now_ms, &limits));
        }
        created
    })?;
    Ok(created)
}

pub(super) const HSETNX: Command = Command {
    spec: Spec {
        name: "hsetnx",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Sets a field of a hash if the hash does not have it.",
        arity: 4,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[
            Arg::key("key"),
            Arg::new("field", ArgKind::String),
            Arg::new("value", ArgKind::String),
        ],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::change(Class::Hash, |_| "hset"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hsetnx(txn, args))),
};

fn hsetnx(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (field, value) = (args[2], args[3]);
    let (now_ms, limits) = (txn.now_ms(), txn.limits());
    let is_new = txn.edit_or_create::<Hash, _>(args[1], |hash| {
        let is_new = hash.view().get(field, now_ms).is_none();
        if is_new {
            hash.convert_for(&[[field, value]], &limits);
            hash.set(field, StringValue::Bytes(value), Ttl::Clear, now_ms, &limits);
        } else {
            hash.unchanged();
        }
        is_new
    })?;
    Ok(Reply::Integer(is_new.into()))
}

pub(super) const HDEL: Command = Command {
    spec: Spec {
        name: "hdel",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for N fields",
        summary: "Deletes fields of a hash, and deletes the hash with its last field.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::BULK),
        args: &[Arg::key("key"), Arg::new("field", ArgKind::String).multiple()],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::change(Class::Hash, |_| "hdel"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(hdel(txn, args))),
};

fn hdel(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let now_ms = txn.now_ms();
    cost::spend_searches(txn, args[1], args.len() - 2)?;
    let removed = txn.edit::<Hash, _>(args[1], |hash| {
        let mut removed = 0;
        for field in &args[2..] {
            removed += i64::from(hash.remove(field, now_ms));
        }
        if removed == 0 {
            hash.unchanged();
        }
        removed
    })?;
    Ok(Reply::Integer(removed.unwrap_or(0)))
}
