//! OBJECT: how a value is stored and how it was used.
//!
//! The reply for a missing key is null, whatever the subcommand.

use std::borrow::Cow;

use resp::Reply;

use crate::access::{Found, View};
use crate::command::{
    AccessRule, Arg, Args, Command, Flags, Group, KeyAccess, Keys, Misses, Run, Spec,
};

pub(super) const OBJECT: Command = Command {
    spec: Spec {
        name: "object",
        group: Group::Generic,
        since: "2.2.3",
        complexity: "Depends on the subcommand",
        summary: "A container for commands that describe how values are stored.",
        arity: -2,
        keys: Keys::None,
        flags: Flags::NONE,
        args: &[],
        ..Spec::BASE
    },
    run: Run::Container(&[ENCODING, FREQ, HELP, IDLETIME, REFCOUNT]),
};

const ENCODING: Command = Command {
    spec: subcommand("encoding", "2.2.3", "Returns the encoding of the value at a key."),
    run: Run::Read(|view, args| {
        inspect(view, args, |found| Reply::Bulk(found.encoding().as_bytes().into()))
    }),
};

const FREQ: Command = Command {
    spec: subcommand("freq", "4.0.0", "Returns the logarithmic count of accesses to a key."),
    run: Run::Read(|view, args| {
        inspect(view, args, |found| match view.lfu() {
            true => Reply::Integer(i64::from(found.frequency())),
            false => Reply::error(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. \
                 Please note that when switching between policies at runtime LRU and LFU data \
                 will take some time to adjust.",
            ),
        })
    }),
};

const IDLETIME: Command = Command {
    spec: subcommand("idletime", "2.2.3", "Returns the seconds since the last access to a key."),
    run: Run::Read(|view, args| {
        inspect(view, args, |found| match view.lfu() {
            false => Reply::Integer(found.idle_seconds() as i64),
            true => Reply::error(
                "ERR An LFU maxmemory policy is selected, idle time not tracked. \
                 Please note that when switching between policies at runtime LRU and LFU data \
                 will take some time to adjust.",
            ),
        })
    }),
};

const REFCOUNT: Command = Command {
    spec: subcommand("refcount", "2.2.3", "Returns the reference count of the value at a key."),
    // No value is shared between keys.
    run: Run::Read(|view, args| inspect(view, args, |_| Reply::Integer(1))),
};

const HELP: Command = Command {
    spec: Spec {
        name: "help",
        group: Group::Generic,
        since: "6.2.0",
        complexity: "O(1)",
        summary: "Lists the subcommands of OBJECT.",
        arity: 2,
        keys: Keys::None,
        flags: Flags::LOADING.and(Flags::STALE),
        args: &[],
        ..Spec::BASE
    },
    run: Run::Read(help),
};

const KEY: &[Arg] = &[Arg::key("key")];

const fn subcommand(name: &'static str, since: &'static str, summary: &'static str) -> Spec {
    Spec {
        name,
        group: Group::Generic,
        since,
        complexity: "O(1)",
        summary,
        arity: 3,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::READONLY,
        args: KEY,
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        misses: Misses::None,
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    }
}

fn inspect<'v>(
    view: &'v View<'_>,
    args: Args<'_>,
    answer: impl FnOnce(Found<'v>) -> Reply<'v>,
) -> Reply<'v> {
    view.peek(args[2]).map_or(Reply::Null, answer)
}

fn help<'v>(_: &'v View<'_>, _: Args<'_>) -> Reply<'v> {
    const LINES: [&str; 11] = [
        "OBJECT <subcommand> [<key>]. The subcommands:",
        "ENCODING <key>",
        "    How the value is stored.",
        "FREQ <key>",
        "    How often the key was used, on a logarithmic scale (LFU policies only).",
        "IDLETIME <key>",
        "    Seconds since the key was used last (not with LFU policies).",
        "REFCOUNT <key>",
        "    How many keys share the value.",
        "HELP",
        "    This text.",
    ];
    Reply::Array(LINES.iter().map(|&line| Reply::Status(Cow::Borrowed(line))).collect())
}
