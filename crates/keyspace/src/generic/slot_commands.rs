//! SCAN, KEYS, DBSIZE and FLUSHDB limited to some slots: a shard's part of a command that is about
//! the whole cluster. Only nodes may send them, not clients.

use resp::Reply;

use super::scan::{matching_keys, scan_step};
use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, into_reply, is};
use crate::command::level::redis_8_if;
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::psync::{self, Executed, Repeat};
use crate::slot_ranges::{SlotRange, decode_slots};

/// The rows of these commands.
pub(crate) static SLOT_COMMANDS: &[Command] = &[
    Command {
        spec: Spec {
            name: "ringfort.count",
            complexity: "O(1) for each slot",
            summary: "Returns the number of keys in some slots.",
            arity: 2,
            flags: READ.and(Flags::GATHERS),
            args: &[SLOTS],
            ..BASE
        },
        run: Run::Read(|view, args| into_reply(count(view, args))),
    },
    Command {
        spec: Spec {
            name: "ringfort.flush",
            complexity: "O(N) for N keys",
            summary: "Deletes the keys of some slots, in one database or in all.",
            arity: -2,
            flags: Flags::WRITE
                .and(Flags::INTERNAL)
                .and(Flags::KEYLESS_DATA)
                .and(Flags::NAMES_SLOTS),
            args: &[SLOTS, Arg::keyword("all", "ALL").optional()],
            needs_level: Some(|args| redis_8_if(args.len() > 2)),
            repeat: Repeat::By(repeat_flush),
            ..BASE
        },
        run: Run::Write(|txn, args| into_reply(flush(txn, args))),
    },
    Command {
        spec: Spec {
            name: "ringfort.keys",
            complexity: "O(N) for N keys in the slots",
            summary: "Returns the keys of some slots that match a pattern.",
            arity: 3,
            flags: READ.and(Flags::GATHERS),
            args: &[SLOTS, Arg::new("pattern", ArgKind::Pattern)],
            ..BASE
        },
        run: Run::Read(|view, args| into_reply(keys(view, args))),
    },
    Command {
        spec: Spec {
            name: "ringfort.scan",
            complexity: "O(1) for each call, O(N) for an iteration over N keys",
            summary: "Iterates over the keys of some slots.",
            arity: -3,
            flags: READ.and(Flags::GATHERS),
            args: &[
                SLOTS,
                Arg::new("cursor", ArgKind::Integer),
                Arg::new("pattern", ArgKind::Pattern).after("MATCH").optional(),
                Arg::new("count", ArgKind::Integer).after("COUNT").optional(),
                Arg::new("type", ArgKind::String).after("TYPE").optional(),
            ],
            ..BASE
        },
        run: Run::Read(|view, args| into_reply(scan(view, args))),
    },
];

const BASE: Spec = Spec {
    name: "",
    group: Group::Generic,
    since: "7.0.0",
    complexity: "",
    summary: "",
    arity: 0,
    keys: Keys::None,
    flags: Flags::NONE,
    args: &[],
    ..Spec::BASE
};

const READ: Flags =
    Flags::READONLY.and(Flags::INTERNAL).and(Flags::KEYLESS_DATA).and(Flags::NAMES_SLOTS);

const SLOTS: Arg = Arg::new("slots", ArgKind::String);

fn slots(args: Args<'_>) -> Result<Vec<SlotRange>, Reply<'static>> {
    decode_slots(args[1]).ok_or(Reply::error("ERR malformed slots"))
}

fn count(view: &View<'_>, args: Args<'_>) -> Answer<'static> {
    Ok(Reply::Integer(view.len_within(&slots(args)?) as i64))
}

/// A shard gets all of its slots, so its database is empty afterwards.
fn repeat_flush(executed: &Executed<'_>) -> Option<psync::Commands> {
    let keyspace = executed.view.keyspace;
    let (name, is_empty): (&[u8], _) = match executed.args.len() > 2 {
        true => (b"FLUSHALL", (0..keyspace.databases()).all(|db| keyspace.is_empty(db))),
        false => (b"FLUSHDB", keyspace.is_empty(executed.db)),
    };
    is_empty.then(|| vec![psync::command(&[name])])
}

fn flush(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let slots = slots(args)?;
    match &args[2..] {
        [] => txn.flush_within(&slots),
        [all] if is(all, "ALL") => txn.flush_all_within(&slots),
        _ => return Err(SYNTAX),
    }
    Ok(Reply::OK)
}

fn keys<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    Ok(matching_keys(view, &slots(args)?, args[2]))
}

fn scan<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    scan_step(view, &slots(args)?, &args[2..])
}
