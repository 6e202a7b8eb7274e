//! The rows of CLIENT, and the subcommands that concern only the client's own session.
//!
//! Leaves out LIST and KILL, which concern all clients (`client_list`), and TRACKING
//! (`client_tracking`).

use std::sync::atomic::{AtomicBool, Ordering};

use crate::clients::Paused;
use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use resp::Reply;
use shard::Ending;
use shard::uptime_ms;

use super::connection::BASE;
use super::{
    EVERY_NODE, Everywhere, Scope, ServerCommand, ServerRun, client_filter, client_list,
    client_tracking, errors, everywhere,
};
use crate::node::Node;
use crate::session::ReplyMode;

/// The container.
pub(super) const CLIENT: ServerCommand = ServerCommand {
    spec: Spec {
        name: "client",
        since: "2.4.0",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about client connections.",
        arity: -2,
        ..BASE
    },
    run: ServerRun::Container(SUBCOMMANDS),
};

const SUBCOMMANDS: &[ServerCommand] = &[
    client_tracking::CACHING,
    ServerCommand {
        spec: Spec {
            name: "getname",
            since: "2.6.9",
            summary: "Returns the connection's name.",
            arity: 2,
            flags: OWN,
            ..BASE
        },
        run: ServerRun::Session(getname),
    },
    client_tracking::GETREDIR,
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "5.0.0",
            summary: "Lists the subcommands of CLIENT.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Session(help),
    },
    ServerCommand {
        spec: Spec {
            name: "id",
            since: "5.0.0",
            summary: "Returns the connection's id.",
            arity: 2,
            flags: OWN,
            ..BASE
        },
        run: ServerRun::Session(id),
    },
    ServerCommand {
        spec: Spec {
            name: "info",
            since: "6.2.0",
            summary: "Describes this connection.",
            arity: 2,
            flags: OWN,
            tips: &["nondeterministic_output"],
            ..BASE
        },
        run: ServerRun::Session(client_list::info),
    },
    ServerCommand {
        spec: Spec {
            name: "kill",
            since: "2.4.0",
            complexity: "O(N) where N is the number of client connections",
            summary: "Closes the connections that match a filter.",
            arity: -3,
            flags: ADMIN,
            args: client_list::KILL_ARGS,
            ..BASE
        },
        run: ServerRun::Everywhere(client_list::KILL),
    },
    ServerCommand {
        spec: Spec {
            name: "list",
            since: "2.4.0",
            complexity: "O(N) where N is the number of client connections",
            summary: "Describes the open connections.",
            arity: -2,
            flags: ADMIN.and(Flags::REPORTS),
            args: client_filter::FILTERS,
            tips: &["nondeterministic_output"],
            ..BASE
        },
        run: ServerRun::Everywhere(client_list::LIST),
    },
    ServerCommand {
        spec: Spec {
            name: "no-evict",
            since: "7.0.0",
            summary: "Protects the connection from being closed when memory is short.",
            arity: 3,
            flags: ADMIN,
            args: &[Arg::new("enabled", ArgKind::OneOf(ON_OFF))],
            ..BASE
        },
        run: ServerRun::Session(no_evict),
    },
    ServerCommand {
        spec: Spec {
            name: "no-touch",
            since: "7.2.0",
            summary: "Chooses whether this connection's reads count as use of a key.",
            arity: 3,
            flags: OWN,
            args: &[Arg::new("enabled", ArgKind::OneOf(ON_OFF))],
            ..BASE
        },
        run: ServerRun::Session(no_touch),
    },
    ServerCommand {
        spec: Spec {
            name: "pause",
            since: "3.0.0",
            summary: "Suspends the clients for some time: all commands, or only writes.",
            arity: -3,
            flags: ADMIN,
            args: &[
                Arg::new("timeout", ArgKind::Integer),
                Arg::new(
                    "mode",
                    ArgKind::OneOf(&[Arg::keyword("write", "WRITE"), Arg::keyword("all", "ALL")]),
                )
                .optional(),
            ],
            ..BASE
        },
        run: ServerRun::Everywhere(Everywhere { here: pause, join: everywhere::at_every_node }),
    },
    ServerCommand {
        spec: Spec {
            name: "reply",
            since: "3.2.0",
            summary: "Chooses whether this connection gets replies.",
            arity: 3,
            flags: OWN,
            args: &[Arg::new(
                "action",
                ArgKind::OneOf(&[
                    Arg::keyword("on", "ON"),
                    Arg::keyword("off", "OFF"),
                    Arg::keyword("skip", "SKIP"),
                ]),
            )],
            ..BASE
        },
        run: ServerRun::Session(reply),
    },
    ServerCommand {
        spec: Spec {
            name: "setinfo",
            since: "7.2.0",
            summary: "Sets the name or version of the client's library.",
            arity: 4,
            flags: OWN.and(Flags::KEEPS_NAMES),
            args: &[Arg::new(
                "attr",
                ArgKind::OneOf(&[
                    Arg::new("libname", ArgKind::String).after("LIB-NAME"),
                    Arg::new("libver", ArgKind::String).after("LIB-VER"),
                ]),
            )],
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Session(setinfo),
    },
    ServerCommand {
        spec: Spec {
            name: "setname",
            since: "2.6.9",
            summary: "Names the connection.",
            arity: 3,
            flags: OWN.and(Flags::KEEPS_NAMES),
            args: &[Arg::new("connection-name", ArgKind::String)],
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Session(setname),
    },
    client_tracking::TRACKING,
    client_tracking::TRACKINGINFO,
    ServerCommand {
        spec: Spec {
            name: "unblock",
            since: "5.0.0",
            complexity: "O(log N) where N is the number of client connections",
            summary: "Unblocks a client that waits in a blocking command.",
            arity: -3,
            flags: ADMIN,
            args: &[
                Arg::new("client-id", ArgKind::Integer),
                Arg::new(
                    "unblock-type",
                    ArgKind::OneOf(&[
                        Arg::keyword("timeout", "TIMEOUT"),
                        Arg::keyword("error", "ERROR"),
                    ]),
                )
                .optional(),
            ],
            ..BASE
        },
        run: ServerRun::Everywhere(Everywhere { here: unblock, join: everywhere::at_its_node }),
    },
    ServerCommand {
        spec: Spec {
            name: "unpause",
            since: "6.2.0",
            complexity: "O(N) where N is the number of paused client connections",
            summary: "Ends CLIENT PAUSE.",
            arity: 2,
            flags: ADMIN,
            ..BASE
        },
        run: ServerRun::Everywhere(Everywhere { here: unpause, join: everywhere::at_every_node }),
    },
];

/// Flags of the subcommands that concern only the caller.
pub(super) const OWN: Flags = Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE);

/// Flags of the subcommands that concern other clients.
const ADMIN: Flags = OWN.and(Flags::ADMIN);

const ON_OFF: &[Arg] = &[Arg::keyword("on", "ON"), Arg::keyword("off", "OFF")];

/// Checks a client's name. It appears in the lines of CLIENT LIST, so it must not contain anything
/// that could break a line or a field.
pub(super) fn valid_name(name: &[u8]) -> Result<Vec<u8>, Reply<'static>> {
    attribute(name, "Client names")
}

fn attribute(value: &[u8], what: &str) -> Result<Vec<u8>, Reply<'static>> {
    if value.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Ok(value.to_vec());
    }
    let text = format!("ERR {what} cannot contain spaces, newlines or special characters.");
    Err(Reply::Error(text.into()))
}

fn getname(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let name = scope.session.client.name();
    if name.is_empty() { Reply::Null } else { Reply::Bulk(name.into()) }
}

fn id(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    Reply::Integer(i64::try_from(scope.session.client.id).expect("counted from 1"))
}

fn setname(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    match valid_name(args[2]) {
        Ok(name) => {
            scope.session.client.set_name(name);
            Reply::OK
        }
        Err(error) => error,
    }
}

fn setinfo(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let is_name = args[2].eq_ignore_ascii_case(b"LIB-NAME");
    if !is_name && !args[2].eq_ignore_ascii_case(b"LIB-VER") {
        let text = format!("ERR Unrecognized option '{}'", errors::word(args[2]));
        return Reply::Error(text.into());
    }
    match attribute(args[3], if is_name { "lib-name" } else { "lib-ver" }) {
        Ok(value) => {
            scope.session.client.set_library(|names| {
                *(if is_name { &mut names.lib_name } else { &mut names.lib_ver }) = value;
            });
            Reply::OK
        }
        Err(error) => error,
    }
}

/// CLIENT UNBLOCK id [TIMEOUT | ERROR]
fn unblock(node: &Node, _: u64, args: Args<'_>) -> Reply<'static> {
    let ending = match &args[3..] {
        [] => Ending::TimedOut,
        [word] if word.eq_ignore_ascii_case(b"TIMEOUT") => Ending::TimedOut,
        [word] if word.eq_ignore_ascii_case(b"ERROR") => Ending::Unblocked,
        [_] => {
            return Reply::error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        }
        _ => return errors::wrong_form("CLIENT", args),
    };
    let Some(id) = errors::strict_integer(args[2]) else { return errors::NOT_AN_INTEGER };
    let client = u64::try_from(id).ok().and_then(|id| node.clients.get(id));
    if client.as_ref().is_some_and(|client| client.end_wait_for_replicas(ending)) {
        return Reply::Integer(1);
    }
    let Some(ticket) = client.and_then(|client| client.blocked_on()) else {
        return Reply::Integer(0);
    };
    node.router.end_wait(&ticket, ending);
    Reply::Integer(1)
}

/// CLIENT PAUSE milliseconds [WRITE | ALL]
fn pause(node: &Node, _: u64, args: Args<'_>) -> Reply<'static> {
    let paused = match &args[3..] {
        [] => Paused::All,
        [word] if word.eq_ignore_ascii_case(b"ALL") => Paused::All,
        [word] if word.eq_ignore_ascii_case(b"WRITE") => Paused::Writes,
        [_] => return Reply::error("ERR CLIENT PAUSE mode must be WRITE or ALL"),
        _ => return errors::wrong_form("CLIENT", args),
    };
    let Some(timeout_ms) = errors::strict_integer(args[2]) else {
        return Reply::error("ERR timeout is not an integer or out of range");
    };
    let Ok(timeout_ms) = u64::try_from(timeout_ms) else {
        return Reply::error("ERR timeout is negative");
    };
    node.pause.start(paused, uptime_ms().saturating_add(timeout_ms));
    node.shard.pause_expiry(node.pause.until_ms());
    Reply::OK
}

fn unpause(node: &Node, _: u64, _: Args<'_>) -> Reply<'static> {
    node.pause.end();
    node.shard.pause_expiry(0);
    Reply::OK
}

fn no_evict(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    switch(&scope.session.client.no_evict, args[2])
}

fn no_touch(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    switch(&scope.session.client.no_touch, args[2])
}

fn switch(flag: &AtomicBool, word: &[u8]) -> Reply<'static> {
    let on = word.eq_ignore_ascii_case(b"ON");
    if !on && !word.eq_ignore_ascii_case(b"OFF") {
        return errors::SYNTAX;
    }
    flag.store(on, Ordering::Relaxed);
    Reply::OK
}

/// The connection checks the mode when it writes, so that the replies of OFF and SKIP themselves
/// are dropped too.
fn reply(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let mode = &mut scope.session.reply_mode;
    if args[2].eq_ignore_ascii_case(b"ON") {
        *mode = ReplyMode::On;
    } else if args[2].eq_ignore_ascii_case(b"OFF") {
        *mode = ReplyMode::Off;
    } else if args[2].eq_ignore_ascii_case(b"SKIP") {
        if *mode != ReplyMode::Off {
            *mode = ReplyMode::SkipNext;
        }
    } else {
        return errors::SYNTAX;
    }
    Reply::OK
}

fn help(_: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    errors::help("CLIENT", HELP)
}

const HELP: &[&str] = &[
    "CACHING (YES|NO)",
    "    Choose whether the next command's keys are tracked, in the modes OPTIN and OPTOUT.",
    "GETREDIR",
    "    Return the id of the client that gets this connection's invalidation messages.",
    "GETNAME",
    "    Return this connection's name.",
    "ID",
    "    Return this connection's id.",
    "INFO",
    "    Describe this connection.",
    "KILL <ip:port>",
    "    Close the connection from that address.",
    "KILL <filter> <value> [<filter> <value> ...]",
    "    Close all connections that pass every filter:",
    "    * ID <client-id> [<client-id> ...]",
    "    * ADDR <ip:port>, IP <ip>: the client's address",
    "    * LADDR <ip:port>: the server's address",
    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
    "    * USER <username>, NAME <name>, LIB-NAME <name>, LIB-VER <version>",
    "    * DB <index>: the selected database",
    "    * FLAGS <letters>: has all these flags of CLIENT LIST",
    "    * MAXAGE <seconds>: connected for at least so long",
    "    * IDLE <seconds>: idle for at least so long",
    "    * NOT-<filter> <value>: the opposite, except of MAXAGE and IDLE",
    "    * SKIPME (YES|NO): whether to spare this connection (default: yes)",
    "LIST [<filter> <value> ...]",
    "    Describe the open connections that pass every filter of KILL (SKIPME default: no).",
    "NO-EVICT (ON|OFF)",
    "    Protect this connection from being closed when memory is short.",
    "NO-TOUCH (ON|OFF)",
    "    Choose whether this connection's reads count as use of a key.",
    "PAUSE <timeout> [WRITE|ALL]",
    "    Suspend all commands of the clients, or only writes, for some milliseconds.",
    "REPLY (ON|OFF|SKIP)",
    "    Choose whether this connection gets replies.",
    "SETINFO (LIB-NAME|LIB-VER) <value>",
    "    Set the name or version of the client's library.",
    "SETNAME <name>",
    "    Name this connection.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]] [OPTIN] [OPTOUT] [NOLOOP]",
    "    Turn invalidation messages for the keys that this connection reads on or off.",
    "TRACKINGINFO",
    "    Describe how this connection tracks keys.",
    "UNBLOCK <client-id> [TIMEOUT|ERROR]",
    "    Unblock a client that waits in a blocking command.",
    "UNPAUSE",
    "    End the pause of CLIENT PAUSE.",
];
