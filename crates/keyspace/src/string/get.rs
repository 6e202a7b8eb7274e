//! Reading whole strings: GET, GETDEL, GETEX, STRLEN.

use resp::Reply;

use super::expiration::{
    MILLISECONDS, PERSIST, SECONDS, TtlOption, UNIX_MILLISECONDS, UNIX_SECONDS,
};
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, Group, KeyAccess, Keys, Misses, Run,
    Spec,
};
use crate::events::Events;
use crate::psync::{Commands, Executed, Repeat, command};

pub(super) const GET: Command = Command {
    spec: Spec {
        name: "get",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns the string at a key.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key")],
        ..Spec::BASE
    },
    run: Run::Read(get),
};

fn get<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    match view.string(args[1]) {
        Ok(Some(value)) => view.string_reply(args[1], value),
        Ok(None) => Reply::Null,
        Err(wrong) => wrong.into(),
    }
}

pub(super) const GETDEL: Command = Command {
    spec: Spec {
        name: "getdel",
        group: Group::String,
        since: "6.2.0",
        complexity: "O(1)",
        summary: "Returns the string at a key and deletes the key.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[Arg::key("key")],
        access: AccessRule::All(KeyAccess::Takes),
        events: Events::DELETED,
        misses: Misses::First,
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(getdel),
};

fn getdel(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let value = get(txn, args);
    let value = txn.keyspace.long_work.run(value.size().copied_bytes, || value.into_owned());
    if !matches!(value, Reply::Null | Reply::Error(_)) {
        txn.remove(args[1]);
    }
    value
}

pub(super) const GETEX: Command = Command {
    spec: Spec {
        name: "getex",
        group: Group::String,
        since: "6.2.0",
        complexity: "O(1)",
        summary: "Returns the string at a key, and can change when the key expires.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::GROWS).and(Flags::FAST),
        args: &[
            Arg::key("key"),
            Arg::new(
                "expiration",
                ArgKind::OneOf(&[SECONDS, MILLISECONDS, UNIX_SECONDS, UNIX_MILLISECONDS, PERSIST]),
            )
            .optional(),
        ],
        events: Events::changed(|notifier, _| notifier.notify_expiry()),
        misses: Misses::First,
        repeat: Repeat::By(repeat_getex),
        copy: Some(DataCopy::of(|view, args| view.bytes_like(b"get", &args[1..2], &[]))),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(getex(txn, args))),
};

fn getex(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let ttl = read_options(&args[2..])?;
    let value = txn.copied_string(args[1])?;
    if matches!(value, Reply::Null) {
        return Ok(value);
    }
    match ttl {
        TtlOption::None => {}
        TtlOption::Keyword => {
            // Only a key that had a TTL counts as changed.
            if txn.peek(args[1]).is_some_and(|found| found.expires_at_ms().is_some()) {
                txn.set_expiry(args[1], None);
            }
        }
        TtlOption::Time(expiration) => {
            let time_ms = expiration.unix_ms(txn.now_ms(), "getex")?;
            if time_ms <= txn.now_ms() {
                txn.remove(args[1]);
            } else {
                txn.set_expiry(args[1], Some(time_ms));
            }
        }
    }
    Ok(value)
}

/// The change of the expiry, with an absolute time.
fn repeat_getex(executed: &Executed<'_>) -> Option<Commands> {
    let (key, now_ms) = (executed.args[1], executed.now_ms);
    if executed.reply.is_null() {
        return Some(Vec::new());
    }
    Some(match read_options(&executed.args[2..]).ok()? {
        TtlOption::None => Vec::new(),
        TtlOption::Keyword => vec![command(&[b"PERSIST", key])],
        TtlOption::Time(expiration) => match expiration.unix_ms(now_ms, "getex").ok()? {
            time_ms if time_ms <= now_ms => vec![command(&[b"DEL", key])],
            time_ms => vec![command(&[b"PEXPIREAT", key, time_ms.to_string().as_bytes()])],
        },
    })
}

fn read_options<'a>(mut rest: &[&'a [u8]]) -> Result<TtlOption<'a>, Reply<'static>> {
    let mut ttl = TtlOption::None;
    while let [option, tail @ ..] = rest {
        rest = tail;
        ttl = ttl.with(option, "PERSIST", &mut rest)?;
    }
    Ok(ttl)
}

pub(super) const STRLEN: Command = Command {
    spec: Spec {
        name: "strlen",
        group: Group::String,
        since: "2.2.0",
        complexity: "O(1)",
        summary: "Returns the length of the string at a key, in bytes.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key")],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(strlen),
};

fn strlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    match view.string(args[1]) {
        Ok(value) => Reply::Integer(value.map_or(0, |value| value.len()) as i64),
        Err(wrong) => wrong.into(),
    }
}
