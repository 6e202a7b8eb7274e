//! The rows of search: the clients' commands, and the internal ones that they become.
//!
//! A client's command runs on a draft when it is in a transaction or a script, or changes a definition. The server
//! answers a search on its own without one.

use base::level::INCARNATIONS;
use resp::Reply;
use search::{Definition, Error, Part, Round, SlotSet};

use super::reading::{Reading, parse_within};
use super::records::{Stored, is_of_type};
use crate::access::{Txn, View};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Misses, Run, Spec};
use crate::events::{Class, Event};
use crate::keyspace::Keyspace;
use crate::locks::Locks;
use crate::packed::Packed;
use crate::psync::Repeat;
use crate::room::{Lack, Room};
use crate::slot_ranges::decode_slots;

const fn text(name: &'static str) -> Arg {
    Arg::new(name, ArgKind::String)
}

const INDEX: Arg = text("index");
const OPTIONS: Arg = text("option").multiple().optional();

const READ: Spec = Spec {
    group: Group::Search,
    since: "8.0.0",
    complexity: "O(N) for N matches",
    flags: Flags::READONLY,
    needs_level: Some(|_| INCARNATIONS),
    reaches_any_slot: Some(|_| {
        Some(
            "ERR search needs all shards, so a transaction or a script can use it only with `redirect forward`",
        )
    }),
    ..Spec::BASE
};

const WRITE: Spec = Spec { complexity: "O(N) for N indexes", flags: Flags::WRITE, ..READ };

const CURSOR: Spec = Spec {
    complexity: "O(N) for N rows",
    flags: Flags::READONLY.and(Flags::NOSCRIPT).and(Flags::NO_MULTI),
    ..READ
};

const fn row(spec: Spec) -> Command {
    Command { spec, run: Run::Draft(|engine, args| engine.search(args)) }
}

/// The clients' commands.
pub(crate) static COMMANDS: &[Command] = &[
    row(Spec {
        name: "ft.create",
        summary: "Creates an index of the hashes or JSON documents with some prefixes.",
        complexity: "O(N) for N keys, in the background",
        arity: -5,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[
            INDEX,
            OPTIONS,
            Arg::new("field", ArgKind::Block(&[text("name"), text("type"), OPTIONS]))
                .after("SCHEMA"),
        ],
        ..WRITE
    }),
    row(Spec {
        name: "ft.alter",
        summary: "Adds fields to an index, which is then built anew.",
        complexity: "O(N) for N keys, in the background",
        arity: -6,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[
            INDEX,
            Arg::keyword("schema", "SCHEMA"),
            text("field").after("ADD"),
            text("type"),
            OPTIONS,
        ],
        ..WRITE
    }),
    row(Spec {
        name: "ft.dropindex",
        summary: "Deletes an index, and with DD its keys.",
        complexity: "O(1), or O(N) for N keys with DD",
        arity: -2,
        flags: Flags::WRITE.and(Flags::DANGEROUS),
        args: &[INDEX, Arg::keyword("delete-docs", "DD").optional()],
        ..WRITE
    }),
    row(Spec {
        name: "ft.drop",
        summary: "Deletes an index, and without KEEPDOCS its keys.",
        complexity: "O(N) for N keys",
        arity: -2,
        flags: Flags::WRITE.and(Flags::DANGEROUS),
        args: &[INDEX, Arg::keyword("keep-docs", "KEEPDOCS").optional()],
        ..WRITE
    }),
    row(Spec {
        name: "ft.aliasadd",
        summary: "Gives an index another name.",
        arity: 3,
        args: &[text("alias"), INDEX],
        ..WRITE
    }),
    row(Spec {
        name: "ft.aliasupdate",
        summary: "Gives an index another name, which may be that of another index so far.",
        arity: 3,
        args: &[text("alias"), INDEX],
        ..WRITE
    }),
    row(Spec {
        name: "ft.aliasdel",
        summary: "Deletes an alias.",
        arity: 2,
        args: &[text("alias")],
        ..WRITE
    }),
    row(Spec {
        name: "ft.search",
        summary: "Returns the keys that match a query, with their fields.",
        arity: -3,
        args: &[INDEX, text("query"), OPTIONS],
        ..READ
    }),
    row(Spec {
        name: "ft.aggregate",
        summary: "Groups, computes, filters and sorts the matches of a query.",
        arity: -3,
        args: &[INDEX, text("query"), OPTIONS],
        ..READ
    }),
    row(Spec {
        name: "ft.hybrid",
        summary: "Fuses the results of a text query and a vector query.",
        since: "8.4.0",
        arity: -7,
        args: &[
            INDEX,
            text("query").after("SEARCH"),
            text("field").after("VSIM"),
            text("vector"),
            OPTIONS,
        ],
        ..READ
    }),
    row(Spec {
        name: "ft.info",
        summary: "Describes an index.",
        complexity: "O(N) for N fields",
        arity: 2,
        args: &[INDEX],
        ..READ
    }),
    row(Spec {
        name: "ft._list",
        summary: "Returns the names of the indexes.",
        complexity: "O(N) for N indexes",
        arity: 1,
        ..READ
    }),
    Command {
        spec: Spec {
            name: "ft.cursor",
            summary: "The cursors of FT.AGGREGATE.",
            arity: -2,
            flags: Flags::NONE,
            ..READ
        },
        run: Run::Container(&[
            row(Spec {
                name: "read",
                summary: "Returns the next rows of FT.AGGREGATE.",
                arity: -4,
                args: &[
                    INDEX,
                    Arg::new("cursor", ArgKind::Integer),
                    Arg::new("rows", ArgKind::Integer).after("COUNT").optional(),
                ],
                ..CURSOR
            }),
            row(Spec {
                name: "del",
                summary: "Ends a cursor.",
                arity: 4,
                args: &[INDEX, Arg::new("cursor", ArgKind::Integer)],
                ..CURSOR
            }),
        ]),
    },
    Command {
        spec: Spec {
            name: "ft.config",
            summary: "The settings of search.",
            arity: -2,
            flags: Flags::NONE,
            ..READ
        },
        run: Run::Container(&[
            row(Spec {
                name: "get",
                summary: "Returns settings of search.",
                complexity: "O(N) for N indexes",
                arity: 3,
                args: &[text("option")],
                ..READ
            }),
            row(Spec {
                name: "set",
                summary: "Sets DEFAULT_DIALECT or TIMEOUT for the whole cluster.",
                arity: 4,
                flags: Flags::WRITE.and(Flags::ADMIN),
                args: &[text("option"), text("value")],
                ..WRITE
            }),
        ]),
    },
];

const PART: Spec = Spec {
    flags: Flags::READONLY.and(Flags::INTERNAL).and(Flags::KEYLESS_DATA),
    reaches_any_slot: None,
    ..READ
};

/// What nodes send to each other, and put into logs.
pub(crate) static INTERNAL_COMMANDS: &[Command] = &[
    Command {
        spec: Spec {
            name: "ringfort.search",
            summary: "Returns the part of a search that is in some slots.",
            arity: -4,
            flags: PART.flags.and(Flags::NAMES_SLOTS).and(Flags::GATHERS),
            args: &[text("slots"), text("round"), text("command").multiple()],
            ..PART
        },
        run: Run::Read(|view, args| {
            let part = part(view, args).inspect_err(|error| ask_for_room(view, error));
            part.map_or_else(Reply::from, |part| Reply::Bulk(part.encode().into()))
        }),
    },
    Command {
        spec: Spec {
            name: "ringfort.search-all",
            summary: "Returns a draft's part of a search.",
            arity: -3,
            args: &[text("round"), text("command").multiple()],
            ..PART
        },
        // A draft answers it itself.
        run: Run::Read(|_, _| NOT_ALONE.into()),
    },
    Command {
        spec: Spec {
            name: "ringfort.cursor",
            summary: "Stores, reads or ends a cursor at the shard of a key.",
            arity: 3,
            keys: Keys::Range { first: 2, last: 2, step: 1 },
            flags: Flags::READONLY.and(Flags::INTERNAL),
            args: &[text("request"), Arg::key("key")],
            misses: Misses::None,
            ..PART
        },
        run: Run::Read(|view, args| {
            if let Err(exceeded) =
                view.budget().take_room(search::CursorRequest::decoded_bytes(args[1]))
            {
                return exceeded.into();
            }
            let indexes = &view.keyspace.indexes;
            let bytes_max = indexes.limit().cursors_bytes;
            let page = indexes.cursors.lock().run(args[1], view.now_ms(), bytes_max);
            page.map_or_else(Reply::from, |page| Reply::Bulk(page.into()))
        }),
    },
    Command {
        spec: Spec {
            name: "ringfort.index",
            summary: "Changes the definitions of indexes.",
            arity: -3,
            flags: Flags::WRITE.and(Flags::INTERNAL),
            args: &[text("change"), text("argument").multiple()],
            repeat: Repeat::NOTHING,
            ..PART
        },
        run: Run::Write(|txn, args| {
            let db = txn.db();
            txn.edit_definitions(|definitions| definitions.apply(db, &args[1..]))
                .map_or_else(Reply::from, |()| Reply::OK)
        }),
    },
    Command {
        spec: Spec {
            name: "ringfort.delete-indexed",
            summary: "Deletes the keys that belong into an index.",
            arity: 2,
            flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::KEYLESS_DATA),
            args: &[INDEX],
            ..PART
        },
        run: Run::Write(delete_indexed),
    },
];

const NOT_ALONE: search::Error = search::Error::Interrupted;

fn part(view: &View<'_>, args: Args<'_>) -> search::Result<Part> {
    // With a slot locked, it could wait for another search that waits for that slot.
    if !matches!(view.locks, Locks::SlotBySlot) {
        return Err(NOT_ALONE);
    }
    let mut slots = SlotSet::default();
    for (first, last) in decode_slots(args[1]).ok_or("ERR malformed slots")? {
        slots.insert_range(first, last);
    }
    let (keyspace, now_ms) = (view.keyspace, view.now_ms());
    let mut room = view.taken.room.cloned().unwrap_or(Room::of(usize::MAX));
    let (round, request) = (&Round::decode(args[2])?, &parse_within(&args[3..], &mut room.bytes)?);
    // The coordinator has checked the user's permissions.
    Reading { keyspace, request, round, slots: Some(slots), now_ms, room, may_wait: true }
        .part(view.db(), &|_| true)
}

/// Has a search run again if it has failed only for its room.
fn ask_for_room(view: &View<'_>, error: &Error) {
    match (error, view.taken.room) {
        (Error::TooLong, Some(room)) if room.is_quick => view.taken.stop(Lack::Time(usize::MAX)),
        (Error::TooLarge, Some(room)) => view.taken.stop(Lack::Work(room.bytes.saturating_mul(4))),
        _ => {}
    }
}

/// Whether a key belongs into an index. It follows from the key alone, so all replicas agree.
fn belongs(definition: &Definition, packed: &Packed, now_ms: u64) -> bool {
    definition.covers(packed.key())
        && is_of_type(packed, definition)
        && definition.admits(packed.key(), &Stored { packed: packed.clone(), now_ms })
}

/// The keys of a draft's base that `ringfort.delete-indexed` would delete.
pub(crate) fn doomed_keys(
    base: &Keyspace,
    db: u8,
    definition: &Definition,
    now_ms: u64,
) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    base.each_stored(db, &mut |packed| {
        keys.extend(belongs(definition, packed, now_ms).then(|| packed.key().to_vec()))
    });
    keys
}

fn delete_indexed(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let (db, catalog, mut keys) = (txn.db(), txn.catalog(), Vec::new());
    if let Some((_, definition)) = catalog.definitions().find(db, args[1]) {
        txn.for_each(&mut |key, found| {
            keys.extend(belongs(definition, found.packed(), txn.now_ms()).then(|| key.to_vec()))
        });
    }
    let notifies = txn.keyspace.enabled_events().classes().has(Class::Generic);
    for key in &keys {
        if txn.remove(key) && notifies {
            txn.notify(Event { class: Class::Generic, name: "del", db, key });
        }
    }
    Reply::OK
}
