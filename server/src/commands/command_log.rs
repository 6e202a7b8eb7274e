//! COMMANDLOG: returns slow commands, large requests and large replies. SLOWLOG, its older form, has only the first.
//!
//! Leaves out what is logged (`metrics::command_log`).

use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use metrics::command_log::{CommandLog, Entry, Reason};
use resp::Reply;

use super::everywhere::{self, Everywhere, Gathered};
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
            flags: ADMIN.and(Flags::REPORTS),
            args: &[Arg::new("count", ArgKind::Integer), TYPE],
            tips: TIPS_OF_GET,
            ..BASE
        },
        run: GET,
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
        run: LEN,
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
        run: RESET,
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
            flags: ADMIN.and(Flags::REPORTS),
            args: &[Arg::new("count", ArgKind::Integer).optional()],
            tips: TIPS_OF_GET,
            ..BASE
        },
        run: GET,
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
        run: LEN,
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
        run: RESET,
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

const GET: ServerRun = ServerRun::Everywhere(Everywhere { here: latest, join: join_latest });

const LEN: ServerRun = ServerRun::Everywhere(Everywhere {
    here: |node, _, args| {
        log(node, args).map_or_else(|error| error, |it| Reply::Integer(it.count() as i64))
    },
    join: |node, args, gathered| match (everywhere::sum(node, args, gathered), log(node, args)) {
        (Reply::Integer(all), Ok(log)) if node.pubsub.is_shared() => {
            Reply::Integer(all.min(log.len_max() as i64))
        }
        (own, _) => own,
    },
});

const RESET: ServerRun = ServerRun::Everywhere(Everywhere {
    here: |node, _, args| log(node, args).map(CommandLog::reset).err().unwrap_or(Reply::OK),
    join: everywhere::ok,
});

/// The log that a subcommand of either is about.
fn log<'n>(node: &'n Node, args: Args<'_>) -> Result<&'n CommandLog, Reply<'static>> {
    let is_slowlog = args[0].eq_ignore_ascii_case(b"slowlog");
    Ok(node.metrics.log(if is_slowlog { Reason::Slow } else { reason(args[args.len() - 1])? }))
}

fn wanted_count(args: Args<'_>) -> Result<usize, Reply<'static>> {
    match args {
        [_, _] => Ok(DEFAULT_COUNT),
        [name, _, _, _, ..] if name.eq_ignore_ascii_case(b"slowlog") => {
            Err(errors::wrong_form("SLOWLOG", args))
        }
        _ => entry_count(args[2]),
    }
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

fn latest(node: &Node, _: u64, args: Args<'_>) -> Reply<'static> {
    let entries = wanted_count(args).and_then(|count| Ok(log(node, args)?.latest(count)));
    // Tools look for the entries above the last id that they have seen, at any node.
    let id = |it: &Entry| if node.pubsub.is_shared() { it.at_us } else { it.id };
    let replies =
        |all: Vec<Entry>| Reply::Array(all.into_iter().map(|it| entry(id(&it), it)).collect());
    entries.map_or_else(|error| error, replies)
}

fn join_latest(node: &Node, args: Args<'_>, gathered: Gathered) -> Reply<'static> {
    let items = |reply| if let Reply::Array(items) = reply { items } else { Vec::new() };
    let mut entries: Vec<_> = gathered.replies.into_iter().flat_map(items).collect();
    entries.sort_by_key(|entry| match entry {
        Reply::Array(fields) if let Some(Reply::Integer(id)) = fields.first() => -id,
        _ => 0,
    });
    if let (Ok(count), Ok(log), true) =
        (wanted_count(args), log(node, args), node.pubsub.is_shared())
    {
        entries.truncate(count.min(log.len_max()));
    }
    Reply::Array(entries)
}

fn entry(id: u64, entry: Entry) -> Reply<'static> {
    let bulk = |bytes: Vec<u8>| Reply::Bulk(bytes.into());
    Reply::Array(vec![
        Reply::Integer(id as i64),
        Reply::Integer((entry.at_us / 1_000_000) as i64),
        Reply::Integer(entry.amount as i64),
        Reply::Array(entry.args.into_iter().map(bulk).collect()),
        bulk(entry.addr.into_bytes()),
        bulk(entry.name),
    ])
}
