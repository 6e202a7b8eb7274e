//! Strings that are numbers: INCR, DECR, INCRBY, DECRBY, INCRBYFLOAT.

use resp::Reply;

use super::repeat;
use crate::access::Txn;
use crate::argument::{Answer, NOT_AN_INTEGER, integer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::events::{Class, Events};
use crate::long_string::StoredString;
use crate::number::{Extended, parse_i64};
use crate::psync::Repeat;
use crate::value::{StringValue, Ttl};

pub(super) const FLAGS: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST);

pub(super) const INCR: Command = Command {
    spec: Spec {
        name: "incr",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Adds one to the integer at a key; a missing key counts as 0.",
        arity: 2,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[Arg::key("key")],
        events: Events::change(Class::String, |_| "incrby"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(add(txn, args[1], 1))),
};

pub(super) const DECR: Command = Command {
    spec: Spec {
        name: "decr",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Subtracts one from the integer at a key; a missing key counts as 0.",
        arity: 2,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[Arg::key("key")],
        events: Events::change(Class::String, |_| "incrby"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(add(txn, args[1], -1))),
};

pub(super) const INCRBY: Command = Command {
    spec: Spec {
        name: "incrby",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Adds to the integer at a key; a missing key counts as 0.",
        arity: 3,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("increment", ArgKind::Integer)],
        events: Events::change(Class::String, |_| "incrby"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(incrby(txn, args))),
};

fn incrby(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    add(txn, args[1], integer(args[2])?)
}

pub(super) const DECRBY: Command = Command {
    spec: Spec {
        name: "decrby",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Subtracts from the integer at a key; a missing key counts as 0.",
        arity: 3,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("decrement", ArgKind::Integer)],
        events: Events::change(Class::String, |_| "incrby"),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(decrby(txn, args))),
};

fn decrby(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    match integer(args[2])?.checked_neg() {
        Some(increment) => add(txn, args[1], increment),
        None => Err(Reply::error("ERR decrement would overflow")),
    }
}

fn add(txn: &mut Txn<'_>, key: &[u8], increment: i64) -> Answer<'static> {
    let after = integer_at(txn, key)?.checked_add(increment).ok_or(OVERFLOW)?;
    txn.set(key, StringValue::Int(after), Ttl::Keep);
    Ok(Reply::Integer(after))
}

pub(super) const OVERFLOW: Reply<'static> =
    Reply::error("ERR increment or decrement would overflow");

/// The integer at a key, 0 if there is none.
pub(super) fn integer_at(txn: &Txn<'_>, key: &[u8]) -> Result<i64, Reply<'static>> {
    match txn.string(key)? {
        None => Ok(0),
        Some(StoredString::Int(number)) => Ok(number),
        // APPEND and INCRBYFLOAT leave some integers stored as text.
        Some(StoredString::Bytes(bytes)) => parse_i64(bytes).ok_or(NOT_AN_INTEGER),
        Some(StoredString::Paged(_)) => Err(NOT_AN_INTEGER),
    }
}

pub(super) const INCRBYFLOAT: Command = Command {
    spec: Spec {
        name: "incrbyfloat",
        group: Group::String,
        since: "2.6.0",
        complexity: "O(1)",
        summary: "Adds to the floating point number at a key; a missing key counts as 0.",
        arity: 3,
        keys: Keys::FIRST,
        flags: FLAGS,
        args: &[Arg::key("key"), Arg::new("increment", ArgKind::Double)],
        events: Events::change(Class::String, |_| "incrbyfloat"),
        repeat: Repeat::By(repeat::set_sum),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(incrbyfloat(txn, args))),
};

fn incrbyfloat(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (before, increment) = (float_at(txn, args[1])?, float(args[2])?);
    let after = before.add(increment).ok_or(NOT_FINITE)?;
    let text = after.to_text().into_bytes();
    // Stored as text even when it spells an integer: OBJECT ENCODING says so in Redis, too.
    txn.set(args[1], StringValue::Bytes(&text), Ttl::Keep);
    Ok(Reply::Bulk(text.into()))
}

pub(super) const NOT_FINITE: Reply<'static> =
    Reply::error("ERR increment would produce NaN or Infinity");

/// More than the longest text that is a number, so that a longer string is refused without copying all of it.
const FLOAT_BYTES_MAX: usize = 8 << 10;

/// The floating point number at a key, 0 if there is none.
pub(super) fn float_at(txn: &Txn<'_>, key: &[u8]) -> Result<Extended, Reply<'static>> {
    txn.string(key)?.map_or(Ok(Extended::ZERO), |value| float(&value.range(0..FLOAT_BYTES_MAX)))
}

/// Parses a floating point number.
pub(super) fn float(text: &[u8]) -> Result<Extended, Reply<'static>> {
    Extended::parse(text).ok_or(Reply::error("ERR value is not a valid float"))
}
