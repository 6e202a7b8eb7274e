//! The internal commands by which a coordinator copies keys, scripts and libraries.

use resp::Reply;

use crate::access::{Txn, View};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Misses, Run, Spec};
use crate::events::{Class, Event};
use crate::number::parse_cursor;
use crate::packed::{NewValue, Packed};
use crate::unit::{decode_one_key, encode_one_key, encoded_len};

/// Their rows.
pub(crate) static COMMANDS: &[Command] = &[EXPORT, OUTLINE, PUT, SCRIPT_TEXT, LIBRARIES];

const READ: Spec = Spec {
    group: Group::Generic,
    since: "8.2.0",
    complexity: "O(1)",
    arity: 2,
    flags: Flags::READONLY.and(Flags::INTERNAL),
    ..Spec::BASE
};

const EXPORT: Command = Command {
    spec: Spec {
        name: "ringfort.export",
        complexity: "O(N) for N bytes",
        summary: "Returns a key as checkpoints have it, or an error if it is larger than the limit.",
        arity: 3,
        keys: Keys::FIRST,
        args: &[Arg::key("key"), Arg::new("bytes", ArgKind::Integer)],
        ..READ
    },
    run: Run::Read(export),
};

fn export<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    let Some(found) = view.find(args[1]) else { return Reply::Null };
    let len = encoded_len(found.packed());
    match parse_cursor(args[2]).is_some_and(|max| len as u64 <= max) {
        true if !view.may_export(found, len) => Reply::Null,
        true => Reply::Bulk(encode_one_key(found.packed()).into()),
        false => Reply::error("ERR the key is too large"),
    }
}

const OUTLINE: Command = Command {
    spec: Spec {
        name: "ringfort.outline",
        summary: "Returns a key as checkpoints have it, but with an empty string as its value.",
        keys: Keys::FIRST,
        args: &[Arg::key("key")],
        misses: Misses::None,
        ..READ
    },
    run: Run::Read(|view, args| {
        let Some(found) = view.peek(args[1]) else { return Reply::Null };
        let outline = Packed::new(args[1], NewValue::Bytes(b""), found.expires_at_ms(), 0);
        Reply::Bulk(encode_one_key(&outline).into())
    }),
};

const PUT: Command = Command {
    spec: Spec {
        name: "ringfort.put",
        complexity: "O(N) for N bytes",
        summary: "Replaces a key by an exported one, or deletes it, and sends the given notifications.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::MOVES_KEY),
        args: &[
            Arg::key("key"),
            Arg::new("value", ArgKind::String),
            Arg::new("class-and-event", ArgKind::String).multiple().optional(),
        ],
        ..READ
    },
    run: Run::Write(put),
};

fn put(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let (db, key) = (txn.db(), args[1]);
    let kind = |txn: &Txn<'_>| txn.peek(key).map(|found| found.kind());
    let before = kind(txn);
    if args[2].is_empty() {
        txn.remove(key);
    } else {
        let Ok(packed) = decode_one_key(args[2], key) else {
            return Reply::error("ERR the copy of a key is malformed");
        };
        txn.put_packed(packed, key);
    }
    // For Redis, the types that it has in modules are one.
    let has_other_type = before.zip(kind(txn)).is_some_and(|(before, now)| {
        before != now && !(before.is_of_module() && now.is_of_module())
    });
    let enabled = txn.keyspace.enabled_events().classes();
    let mut notify = |class, name: &str| {
        if enabled.has(class) {
            txn.notify(Event { class, name, db, key });
        }
    };
    for [class, name] in args[3..].as_chunks::<2>().0 {
        let class =
            <[u8; 2]>::try_from(*class).ok().map(u16::from_le_bytes).and_then(Class::of_bit);
        let (Some(class), Ok(name)) = (class, std::str::from_utf8(name)) else { continue };
        notify(class, name);
        if class == Class::Overwritten && has_other_type {
            notify(Class::TypeChanged, "type_changed");
        }
    }
    Reply::OK
}

const SCRIPT_TEXT: Command = Command {
    spec: Spec {
        name: "ringfort.script-text",
        group: Group::Scripting,
        flags: Flags::INTERNAL,
        summary: "Returns the text of a cached script.",
        args: &[Arg::new("sha1", ArgKind::String)],
        ..READ
    },
    run: Run::Read(|view, args| {
        let (catalog, sha) =
            (view.catalog(), String::from_utf8_lossy(args[1]).to_ascii_lowercase());
        catalog.script(&sha).map_or(Reply::Null, |text| Reply::Bulk(text.to_vec().into()))
    }),
};

const LIBRARIES: Command = Command {
    spec: Spec {
        name: "ringfort.libraries",
        group: Group::Scripting,
        flags: Flags::INTERNAL,
        complexity: "O(N) for N bytes of text",
        summary: "Returns all libraries of functions, unless they have the given digest.",
        args: &[Arg::new("digest", ArgKind::String)],
        ..READ
    },
    run: Run::Read(|view, args| {
        let catalog = view.catalog();
        match catalog.libraries_digest() == args[1] {
            true => Reply::Null,
            false => Reply::Bulk(catalog.encode_libraries().into()),
        }
    }),
};
