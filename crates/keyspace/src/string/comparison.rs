//! Commands that depend on the string at a key: DELEX and DELIFEQ, and the conditions that SET shares with
//! DELEX. Some compare digests, which DIGEST returns, so that clients need not send long strings.

use resp::Reply;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::repeat;
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::level::NEEDS_REDIS_8;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::events::Events;
use crate::long_string::StoredString;
use crate::psync::Repeat;

/// The conditions, for the rows.
pub(super) const IFEQ: Arg = Arg::new("ifeq-value", ArgKind::String).after("IFEQ");
pub(super) const IFNE: Arg = Arg::new("ifne-value", ArgKind::String).after("IFNE");
pub(super) const IFDEQ: Arg = Arg::new("ifdeq-digest", ArgKind::String).after("IFDEQ");
pub(super) const IFDNE: Arg = Arg::new("ifdne-digest", ArgKind::String).after("IFDNE");

/// A condition on the string at a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison<'a> {
    with: Expected<'a>,
    /// Whether the string has to be equal, or different.
    equal: bool,
}

#[derive(Clone, Copy, Debug)]
enum Expected<'a> {
    String(&'a [u8]),
    Digest(u64),
}

impl<'a> Comparison<'a> {
    /// Whether an option is one of these conditions.
    pub(super) fn is_named(option: &[u8]) -> bool {
        ["IFEQ", "IFNE", "IFDEQ", "IFDNE"].iter().any(|name| is(option, name))
    }

    /// The condition that an option and its value stand for.
    pub(super) fn read(option: &[u8], value: &'a [u8]) -> Result<Comparison<'a>, Reply<'static>> {
        let (with, equal) = match option {
            option if is(option, "IFEQ") => (Expected::String(value), true),
            option if is(option, "IFNE") => (Expected::String(value), false),
            option if is(option, "IFDEQ") => (Expected::Digest(parse_digest(value)?), true),
            option if is(option, "IFDNE") => (Expected::Digest(parse_digest(value)?), false),
            _ => return Err(SYNTAX),
        };
        Ok(Comparison { with, equal })
    }

    /// Whether the string at a key meets the condition. A missing key differs from every string.
    pub(super) fn is_met_by(self, found: Option<StoredString<'_>>) -> bool {
        let is_equal = found.is_some_and(|found| match self.with {
            Expected::String(expected) => found.compare(StoredString::Bytes(expected)).is_eq(),
            Expected::Digest(expected) => digest_of(found) == expected,
        });
        is_equal == self.equal
    }
}

/// The digits of a digest, which has 64 bits.
const DIGEST_DIGITS: usize = 16;

fn digest_of(value: StoredString<'_>) -> u64 {
    let StoredString::Paged(_) = value else { return xxh3_64(&value.to_bytes()) };
    let mut hasher = Xxh3::new();
    value.for_each_piece(0..value.len(), |_, piece| hasher.update(piece));
    hasher.digest()
}

/// A mistyped digest would differ from every string, and IFDNE would always be true. So it is refused.
fn parse_digest(text: &[u8]) -> Result<u64, Reply<'static>> {
    let is_digest = text.len() == DIGEST_DIGITS && text.iter().all(u8::is_ascii_hexdigit);
    let digits = str::from_utf8(text).ok().filter(|_| is_digest);
    digits
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .ok_or(Reply::error("ERR a digest has exactly 16 hexadecimal digits"))
}

pub(super) const DIGEST: Command = Command {
    spec: Spec {
        name: "digest",
        group: Group::String,
        since: "8.4.0",
        complexity: "O(N) for N bytes of the string",
        summary: "Returns the XXH3 hash of the string at a key, as 16 hexadecimal digits.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key")],
        needs_level: NEEDS_REDIS_8,
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(digest(view, args))),
};

fn digest<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let Some(value) = view.string(args[1])? else { return Ok(Reply::Null) };
    let digits = format!("{:0DIGEST_DIGITS$x}", digest_of(value));
    Ok(Reply::Bulk(digits.into_bytes().into()))
}

pub(super) const DELEX: Command = Command {
    spec: Spec {
        name: "delex",
        group: Group::String,
        since: "8.4.0",
        complexity: "O(1), or O(N) for N bytes if digests are compared",
        summary: "Deletes a key if its string meets a condition.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[
            Arg::key("key"),
            Arg::new("condition", ArgKind::OneOf(&[IFEQ, IFNE, IFDEQ, IFDNE])).optional(),
        ],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::DELETED,
        needs_level: NEEDS_REDIS_8,
        repeat: Repeat::By(repeat::delete),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(delex(txn, args))),
};

fn delex(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let is_met = match args[2..] {
        // Without a condition, the key may hold any type.
        [] => true,
        [option, value] => Comparison::read(option, value)?.is_met_by(txn.string(args[1])?),
        _ => return Err(SYNTAX),
    };
    Ok(Reply::Integer((is_met && txn.remove(args[1])).into()))
}

pub(super) const DELIFEQ: Command = Command {
    spec: Spec {
        name: "delifeq",
        group: Group::String,
        since: "9.0.0",
        complexity: "O(1)",
        summary: "Deletes a key if it holds this string: Valkey's form of DELEX with IFEQ.",
        arity: 3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        access: AccessRule::All(KeyAccess::Removes),
        events: Events::DELETED,
        needs_level: NEEDS_REDIS_8,
        repeat: Repeat::By(repeat::delete),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(delifeq(txn, args))),
};

fn delifeq(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let is_met = Comparison::read(b"IFEQ", args[2])?.is_met_by(txn.string(args[1])?);
    Ok(Reply::Integer((is_met && txn.remove(args[1])).into()))
}
