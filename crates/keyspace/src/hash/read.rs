//! Reading hashes: HGET, HMGET, HEXISTS, HSTRLEN, HLEN, HGETALL, HKEYS, HVALS, HSCAN.

use resp::Reply;

use super::{Hash, HashRef, cost};
use crate::access::View;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec, level,
};
use crate::members::ScanStep;
use crate::room::Weighed;
use crate::scan_options::{self, ScanOptions};
use crate::string::values_reply;
use crate::value::StringValue;

const FAST: Flags = Flags::READONLY.and(Flags::FAST);

pub(super) const HGET: Command = Command {
    spec: Spec {
        name: "hget",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Returns the value of a field of a hash.",
        arity: 3,
        keys: Keys::FIRST,
        flags: FAST,
        args: &[Arg::key("key"), Arg::new("field", ArgKind::String)],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hget(view, args))),
};

fn hget<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let hash = view.data::<Hash>(args[1])?;
    Ok(value(view, hash, args[2]))
}

pub(super) const HMGET: Command = Command {
    spec: Spec {
        name: "hmget",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for N fields in the arguments",
        summary: "Returns the values of several fields of a hash.",
        arity: -3,
        keys: Keys::FIRST,
        flags: FAST,
        args: &[Arg::key("key"), Arg::new("field", ArgKind::String).multiple()],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hmget(view, args))),
};

fn hmget<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let hash = view.data::<Hash>(args[1])?;
    let fields = &args[2..];
    cost::spend_searches(view, args[1], fields.len())?;
    values_reply(view, fields, fields.iter().map(|field| value(view, hash, field)).collect())
}

fn value<'v>(view: &View<'_>, hash: Option<HashRef<'v>>, field: &[u8]) -> Reply<'v> {
    let value = hash.and_then(|hash| hash.get(field, view.now_ms()));
    value.map_or(Reply::Null, |value| value.reply())
}

pub(super) const HEXISTS: Command = Command {
    spec: Spec {
        name: "hexists",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Returns whether a hash has a field.",
        arity: 3,
        keys: Keys::FIRST,
        flags: FAST,
        args: &[Arg::key("key"), Arg::new("field", ArgKind::String)],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hexists(view, args))),
};

fn hexists<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let value = find(view, args)?;
    Ok(Reply::Integer(value.is_some().into()))
}

/// The value of the field that the arguments name.
fn find<'v>(view: &'v View<'_>, args: Args<'_>) -> Result<Option<StringValue<'v>>, Reply<'static>> {
    Ok(view.data::<Hash>(args[1])?.and_then(|hash| hash.get(args[2], view.now_ms())))
}

pub(super) const HSTRLEN: Command = Command {
    spec: Spec {
        name: "hstrlen",
        group: Group::Hash,
        since: "3.2.0",
        complexity: "O(1)",
        summary: "Returns the length of the value of a field of a hash, in bytes.",
        arity: 3,
        keys: Keys::FIRST,
        flags: FAST,
        args: &[Arg::key("key"), Arg::new("field", ArgKind::String)],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hstrlen(view, args))),
};

fn hstrlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let value = find(view, args)?;
    Ok(Reply::Integer(value.map_or(0, |value| value.len()) as i64))
}

pub(super) const HLEN: Command = Command {
    spec: Spec {
        name: "hlen",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Returns the number of fields in a hash.",
        arity: 2,
        keys: Keys::FIRST,
        flags: FAST,
        args: &[Arg::key("key")],
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hlen(view, args))),
};

fn hlen<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let hash = view.data::<Hash>(args[1])?;
    Ok(Reply::Integer(hash.map_or(0, |hash| hash.len(view.now_ms())) as i64))
}

pub(super) const HGETALL: Command = Command {
    spec: Spec {
        name: "hgetall",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for a hash of N fields",
        summary: "Returns every field of a hash with its value.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hgetall(view, args))),
};

fn hgetall<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    gather(view, args[1], |field, value| (field.reply(), value.reply())).map(Reply::Map)
}

pub(super) const HKEYS: Command = Command {
    spec: Spec {
        name: "hkeys",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for a hash of N fields",
        summary: "Returns every field of a hash.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hkeys(view, args))),
};

fn hkeys<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    gather(view, args[1], |field, _| field.reply()).map(Reply::Array)
}

pub(super) const HVALS: Command = Command {
    spec: Spec {
        name: "hvals",
        group: Group::Hash,
        since: "2.0.0",
        complexity: "O(N) for a hash of N fields",
        summary: "Returns the values of all fields of a hash.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output_order"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hvals(view, args))),
};

fn hvals<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    gather(view, args[1], |_, value| value.reply()).map(Reply::Array)
}

/// An element for each field with its value; none if there is no such key.
fn gather<'v, T: Weighed>(
    view: &'v View<'_>,
    key: &[u8],
    element: impl Fn(StringValue<'v>, StringValue<'v>) -> T,
) -> Result<Vec<T>, Reply<'static>> {
    let (Some(hash), now_ms) = (view.data::<Hash>(key)?, view.now_ms()) else {
        return Ok(Vec::new());
    };
    let elements = hash.iter(now_ms).map(|(field, value)| element(field, value));
    Ok(view.taken.gather(hash.len(now_ms), elements))
}

/// The option of HSCAN for only the fields' names.
const NOVALUES: &str = "NOVALUES";

pub(super) const HSCAN: Command = Command {
    spec: Spec {
        name: "hscan",
        group: Group::Hash,
        since: "2.8.0",
        complexity: "O(1) for each call, O(N) for an iteration over N fields",
        summary: "Iterates over the fields of a hash and their values.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::GATHERS),
        args: &[
            scan_options::KEY,
            scan_options::CURSOR,
            scan_options::MATCH,
            scan_options::COUNT,
            Arg::keyword("novalues", NOVALUES).optional(),
        ],
        needs_level: Some(|args| {
            level::redis_8_if(scan_options::has_keyword(&args[3..], NOVALUES))
        }),
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(hscan(view, args))),
};

fn hscan<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let cursor = scan_options::cursor(args[2])?;
    let Some(hash) = view.data::<Hash>(args[1])? else {
        return Ok(scan_options::reply(0, Vec::new()));
    };
    let options = ScanOptions::of_pairs(&args[3..], NOVALUES)?;
    let mut found = Vec::new();
    let step = ScanStep { cursor, count: options.count_within(view), now_ms: view.now_ms() };
    let next = hash.scan(step, &mut |field, value| {
        if options.admits(field.as_bytes(&mut itoa::Buffer::new()), view.budget()) {
            view.taken.push(&mut found, field.reply());
            if !options.names_only {
                view.taken.push(&mut found, value.reply());
            }
        }
    });
    options.answer(next, found)
}
