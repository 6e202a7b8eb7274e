//! Several strings at once: MGET, MSET, MSETNX, MSETEX.

use std::collections::BTreeSet;

use resp::Reply;

use super::repeat;
use super::set::{Condition, EXPIRATION, NX, Options, XX, set_expiry};
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply};
use crate::command::level::NEEDS_REDIS_8;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Coverage, Flags, Group, KeyAccess, Keys, Merge, Run,
    Spec,
};
use crate::events::{Class, Events, Notifier};
use crate::long_string::StoredString;
use crate::psync::{Commands, Executed, Repeat};
use crate::value::{StringValue, Ttl};

const DATA: Arg =
    Arg::new("data", ArgKind::Block(&[Arg::key("key"), Arg::new("value", ArgKind::String)]))
        .multiple();
const PAIRS: &[Arg] = &[DATA];

pub(super) const MGET: Command = Command {
    spec: Spec {
        name: "mget",
        group: Group::String,
        since: "1.0.0",
        complexity: "O(N) for N keys",
        summary: "Returns the strings at several keys.",
        arity: -2,
        keys: Keys::EVERY,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key").multiple()],
        coverage: Coverage::Split(Merge::Values),
        tips: &["request_policy:multi_shard"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(mget(view, args))),
};

/// Returns null for a key of another type, as for a missing one.
fn mget<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let (keys, mut paged) = (&args[1..], Vec::new());
    let value = |(index, key): (usize, &&[u8])| match view.string(key) {
        // Its reply is a copy, which is made only after it was spent.
        Ok(Some(value @ StoredString::Paged(_))) => {
            paged.push((index, value));
            Reply::Null
        }
        Ok(Some(value)) => view.string_reply(key, value),
        Ok(None) | Err(_) => Reply::Null,
    };
    let mut values: Vec<Reply<'v>> = keys.iter().enumerate().map(value).collect();
    if paged.is_empty() {
        return values_reply(view, keys, values);
    }
    let mut lens: Vec<usize> = values.iter().map(bulk_len).collect();
    paged.iter().for_each(|(index, value)| lens[*index] = value.len());
    view.budget().spend_repeats(keys.iter().zip(lens))?;
    paged
        .into_iter()
        .for_each(|(index, value)| values[index] = view.string_reply(keys[index], value));
    Ok(Reply::Array(values))
}

/// The reply with the value of each name. The values are only borrowed so far, so those that repeat are spent here.
pub(crate) fn values_reply<'v>(
    view: &View<'_>,
    names: &[&[u8]],
    values: Vec<Reply<'v>>,
) -> Answer<'v> {
    view.budget().spend_repeats(names.iter().zip(values.iter().map(bulk_len)))?;
    Ok(Reply::Array(values))
}

fn bulk_len(value: &Reply<'_>) -> usize {
    match value {
        Reply::Bulk(bytes) => bytes.len(),
        Reply::Shared(bytes) => bytes.len(),
        _ => 0,
    }
}

pub(super) const MSET: Command = Command {
    spec: Spec {
        name: "mset",
        group: Group::String,
        since: "1.0.1",
        complexity: "O(N) for N keys",
        summary: "Sets several keys to strings, atomically.",
        arity: -3,
        keys: Keys::PAIRS,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::BULK),
        args: PAIRS,
        access: AccessRule::All(KeyAccess::Overwrites),
        events: Events::changed(|notifier, _| notify_set_many(notifier, false)),
        coverage: Coverage::Split(Merge::Ok),
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(mset),
};

fn mset(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let (pairs, []) = args[1..].as_chunks() else {
        return Reply::error("ERR wrong number of arguments for 'mset' command");
    };
    set_all(txn, pairs, Ttl::Clear);
    Reply::OK
}

/// Notifies of each pair, and of its expiry if it got one. A key that is listed twice is new only the first time.
fn notify_set_many(notifier: &mut Notifier<'_, '_, '_>, has_expiry: bool) {
    let mut sent = BTreeSet::new();
    for key in notifier.keys {
        match sent.insert(key.key_ref.key) {
            true => notifier.send_replacement(key, Class::String, "set"),
            false => {
                notifier.send(Class::Overwritten, "overwritten", key.key_ref);
                notifier.send(Class::String, "set", key.key_ref);
            }
        }
        if has_expiry {
            notifier.send(Class::Generic, "expire", key.key_ref);
        }
    }
}

pub(super) const MSETNX: Command = Command {
    spec: Spec {
        name: "msetnx",
        group: Group::String,
        since: "1.0.1",
        complexity: "O(N) for N keys",
        summary: "Sets several keys to strings, atomically, if none of them exists.",
        arity: -3,
        keys: Keys::PAIRS,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: PAIRS,
        access: AccessRule::All(KeyAccess::Creates),
        events: Events::changed(|notifier, _| notify_set_many(notifier, false)),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(msetnx),
};

fn msetnx(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let (pairs, []) = args[1..].as_chunks() else {
        return Reply::error("ERR wrong number of arguments for 'msetnx' command");
    };
    if pairs.iter().any(|[key, _]| txn.contains(key)) {
        return Reply::Integer(0);
    }
    set_all(txn, pairs, Ttl::Clear);
    Reply::Integer(1)
}

pub(super) const MSETEX: Command = Command {
    spec: Spec {
        name: "msetex",
        group: Group::String,
        since: "8.4.0",
        complexity: "O(N) for N keys",
        summary: "Sets several keys to strings, atomically, with SET's conditions and times.",
        arity: -4,
        keys: Keys::CountedPairs { at: 1 },
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::MOVABLE_KEYS).and(Flags::BULK),
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            DATA,
            Arg::new("condition", ArgKind::OneOf(&[NX, XX])).optional(),
            EXPIRATION,
        ],
        access: AccessRule::All(KeyAccess::Overwrites),
        events: Events::changed(|notifier, _| {
            let has_expiry = MsetexArgs::read(notifier.args()).is_ok_and(|args| args.has_expiry);
            notify_set_many(notifier, has_expiry);
        }),
        coverage: Coverage::SplitIf(
            |args| {
                let args = MsetexArgs::read(args);
                args.is_ok_and(|args| matches!(args.options.condition, Condition::Always))
            },
            Merge::One,
        ),
        needs_level: NEEDS_REDIS_8,
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        repeat: Repeat::By(repeat_msetex),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(msetex(txn, args))),
};

fn msetex(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let MsetexArgs { pairs, options, .. } = MsetexArgs::read(args)?;
    let ttl = options.ttl(txn.now_ms(), "msetex")?;
    let mut keys = pairs.iter().map(|[key, _]| key);
    let is_met = match options.condition {
        Condition::Always => true,
        Condition::Missing => !keys.any(|key| txn.contains(key)),
        Condition::Present => keys.all(|key| txn.contains(key)),
        Condition::Compared(_) => return Err(SYNTAX),
    };
    if is_met {
        set_all(txn, pairs, ttl);
    }
    Ok(Reply::Integer(is_met.into()))
}

fn repeat_msetex(executed: &Executed<'_>) -> Option<Commands> {
    if matches!(executed.reply, Reply::Integer(0)) {
        return Some(Vec::new());
    }
    let MsetexArgs { pairs, options, .. } = MsetexArgs::read(executed.args).ok()?;
    let ttl = options.ttl(executed.now_ms, "msetex").ok()?;
    Some(pairs.iter().map(|[key, value]| repeat::set(key, value, ttl)).collect())
}

struct MsetexArgs<'a> {
    pairs: &'a [[&'a [u8]; 2]],
    options: Options<'a>,
    has_expiry: bool,
}

impl<'a> MsetexArgs<'a> {
    fn read(args: Args<'a>) -> Result<MsetexArgs<'a>, Reply<'static>> {
        let numkeys = integer(args[1]).ok().and_then(|count| i32::try_from(count).ok());
        let Some(numkeys @ 1..) = numkeys else {
            return Err(Reply::error("ERR invalid numkeys value or out of range"));
        };
        let (pairs, _) = args[2..].as_chunks();
        let pairs = pairs.get(..numkeys as usize).ok_or(SYNTAX)?;
        let rest = &args[2 + 2 * pairs.len()..];
        let options = Options::read(rest)?;
        if options.get {
            return Err(SYNTAX);
        }
        Ok(MsetexArgs { pairs, options, has_expiry: set_expiry(rest) })
    }
}

fn set_all(txn: &mut Txn<'_>, pairs: &[[&[u8]; 2]], ttl: Ttl) {
    for [key, value] in pairs {
        txn.set(key, StringValue::encode(value), ttl);
    }
}
