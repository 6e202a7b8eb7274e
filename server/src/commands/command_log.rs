//! COMMANDLOG: returns slow commands, large requests and large replies. SLOWLOG, its older form, has only the first.
//!
//! Leaves out what is logged (`metrics::command_log`).

use std::sync::Arc;

use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use metrics::command_log::{Entry, Reason};
use resp::Reply;

use super::server::BASE;
use super::{EVERY_NODE, ServerCommand, ServerRun, errors};
use crate::node::Node;

/// Entries that SLOWLOG GET returns by default.
const DEFAULT_COUNT: usize = 10;

pub(super) const COMMANDLOG: ServerCommand = ServerCommand {
    spec: Spec {
        name: "commandlog",
        since: "8.1.0",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about slow commands, large requests and large replies.",
        arity: -2,
        flags: Flags::NONE,
        ..BASE
    },
    run: ServerRun::Container(OF_COMMANDLOG),
};

pub(super) const SLOWLOG: ServerCommand = ServerCommand {
    spec: Spec {
        name: "slowlog",
        since: "2.2.12",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about the slow log.",
        arity: -2,
        flags: Flags::NONE,
        ..BASE
    },
    run: ServerRun::Container(OF_SLOWLOG),
};

const ADMIN: Flags = Flags::ADMIN.and(Flags::LOADING).and(Flags::STALE);

const TYPE: Arg = Arg::new(
    "type",
    ArgKind::OneOf(&[
        Arg::keyword("slow", "SLOW"),
        Arg::keyword("large-request", "LARGE-REQUEST"),
        Arg::keyword("large-reply", "LARGE-REPLY"),
    ]),
);

const OF_COMMANDLOG: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "get",
            since: "8.1.0",
            complexity: "O(N) where N is the number of entries returned",
            summary: "Returns the latest commands of a log.",
            arity: 4,
            flags: ADMIN,
            args: &[Arg::new("count", ArgKind::Integer), TYPE],
            tips: TIPS_OF_GET,
            ..BASE
        },
        run: ServerRun::Node(|node, args| match (entry_count(args[2]), reason(args[3])) {
            (Ok(count), Ok(reason)) => latest(node, reason, count),
            (Err(error), _) | (_, Err(error)) => error,
        }),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "8.1.0",
            summary: "Lists the subcommands of COMMANDLOG.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Node(|_, _| errors::help("COMMANDLOG", HELP_OF_COMMANDLOG)),
    },
    ServerCommand {
        spec: Spec {
            name: "len",
            since: "8.1.0",
            summary: "Returns the number of entries in a log.",
            arity: 3,
            flags: ADMIN,
            args: &[TYPE],
            tips: TIPS_OF_LEN,
            ..BASE
        },
        run: ServerRun::Node(|node, args| {
            reason(args[2]).map_or_else(|error| error, |reason| len(node, reason))
        }),
    },
    ServerCommand {
        spec: Spec {
            name: "reset",
            since: "8.1.0",
            complexity: "O(N) where N is the number of entries",
            summary: "Clears a log.",
            arity: 3,
            flags: ADMIN,
            args: &[TYPE],
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Node(|node, args| {
            reason(args[2]).map_or_else(|error| error, |reason| reset(node, reason))
        }),
    },
];

const OF_SLOWLOG: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "get",
            since: "2.2.12",
            complexity: "O(N) where N is the number of entries returned",
            summary: "Returns the latest slow commands.",
            arity: -2,
            flags: ADMIN,
            args: &[Arg::new("count", ArgKind::Integer).optional()],
            tips: TIPS_OF_GET,
            ..BASE
        },
        run: ServerRun::Node(get_slow),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "6.2.0",
            summary: "Lists the subcommands of SLOWLOG.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Node(|_, _| errors::help("SLOWLOG", HELP_OF_SLOWLOG)),
    },
    ServerCommand {
        spec: Spec {
            name: "len",
            since: "2.2.12",
            summary: "Returns the number of entries in the slow log.",
            arity: 2,
            flags: ADMIN,
            tips: TIPS_OF_LEN,
            ..BASE
        },
        run: ServerRun::Node(|node, _| len(node, Reason::Slow)),
    },
    ServerCommand {
        spec: Spec {
            name: "reset",
            since: "2.2.12",
            complexity: "O(N) where N is the number of entries",
            summary: "Clears the slow log.",
            arity: 2,
            flags: ADMIN,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Node(|node, _| reset(node, Reason::Slow)),
    },
];

const TIPS_OF_GET: &[&str] = &["request_policy:all_nodes", "nondeterministic_output"];
const TIPS_OF_LEN: &[&str] =
    &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"];

const HELP_OF_COMMANDLOG: &[&str] = &[
    "GET <count> <type>",
    "    Return the latest entries (-1: all): id, Unix time, microseconds or bytes, arguments,",
    "    client address, client name.",
    "LEN <type>",
    "    Return the number of entries.",
    "RESET <type>",
    "    Delete all entries.",
    "The types are slow, large-request and large-reply.",
];

const HELP_OF_SLOWLOG: &[&str] = &[
    "GET [<count>]",
    "    Return the latest entries (default: 10; -1: all): id, Unix time, microseconds,",
    "    arguments, client address, client name.",
    "LEN",
    "    Return the number of entries.",
    "RESET",
    "    Delete all entries.",
];

fn get_slow(node: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    let count = match args {
        [_, _] => Ok(DEFAULT_COUNT),
        [_, _, count] => entry_count(count),
        _ => Err(errors::wrong_form("SLOWLOG", args)),
    };
    count.map_or_else(|error| error, |count| latest(node, Reason::Slow, count))
}

/// How many entries to return; -1: all.
fn entry_count(word: &[u8]) -> Result<usize, Reply<'static>> {
    match errors::strict_integer(word) {
        Some(-1) => Ok(usize::MAX),
        Some(count @ 0..) => Ok(usize::try_from(count).unwrap_or(usize::MAX)),
        _ => Err(Reply::error("ERR count should be greater than or equal to -1")),
    }
}

/// The type of a log, as COMMANDLOG names it.
fn reason(word: &[u8]) -> Result<Reason, Reply<'static>> {
    let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    match word {
        _ if is("slow") => Ok(Reason::Slow),
        _ if is("large-request") => Ok(Reason::LargeRequest),
        _ if is("large-reply") => Ok(Reason::LargeReply),
        _ => Err(Reply::error(
            "ERR type should be one of the following: slow, large-request, large-reply",
        )),
    }
}

fn latest(node: &Node, reason: Reason, count: usize) -> Reply<'static> {
    Reply::Array(node.metrics.log(reason).latest(count).into_iter().map(entry).collect())
}

fn len(node: &Node, reason: Reason) -> Reply<'static> {
    Reply::Integer(node.metrics.log(reason).count() as i64)
}

fn reset(node: &Node, reason: Reason) -> Reply<'static> {
    node.metrics.log(reason).reset();
    Reply::OK
}

fn entry(entry: Entry) -> Reply<'static> {
    let bulk = |bytes: Vec<u8>| Reply::Bulk(bytes.into());
    Reply::Array(vec![
        Reply::Integer(entry.id as i64),
        Reply::Integer(entry.at_s as i64),
        Reply::Integer(entry.amount as i64),
        Reply::Array(entry.args.into_iter().map(bulk).collect()),
        bulk(entry.addr.into_bytes()),
        bulk(entry.name),
    ])
}
