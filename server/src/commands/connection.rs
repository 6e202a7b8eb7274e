//! PING, ECHO, QUIT, RESET, SELECT, and the rows of AUTH and HELLO.
//!
//! Leaves out CLIENT (`client`) and the implementation of AUTH and HELLO (`auth`).

use std::ops::Range;
use std::sync::atomic::Ordering;

use keyspace::command::{Arg, ArgKind, Flags, Group, Keys};
use keyspace::{Args, Spec};
use resp::Reply;

use super::{Scope, ServerCommand, ServerRun, auth, client, client_tracking, errors};

/// The family.
pub(super) const COMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "auth",
            since: "1.0.0",
            complexity: "O(N) where N is the number of passwords of the user",
            summary: "Authenticates the connection.",
            arity: -2,
            flags: BEFORE_AUTH.and(Flags::ALLOW_BUSY),
            args: &[
                Arg::new("username", ArgKind::String).optional(),
                Arg::new("password", ArgKind::String),
            ],
            secrets: Some(|args| 1..args.len()),
            ..BASE
        },
        run: ServerRun::Ordered(auth::auth),
    },
    client::CLIENT,
    ServerCommand {
        spec: Spec {
            name: "echo",
            since: "1.0.0",
            summary: "Returns the given string.",
            arity: 2,
            flags: ANYTIME,
            args: &[Arg::new("message", ArgKind::String)],
            ..BASE
        },
        run: ServerRun::Session(echo),
    },
    ServerCommand {
        spec: Spec {
            name: "hello",
            since: "6.0.0",
            summary: "Chooses the protocol version; can also authenticate and name the connection.",
            arity: -1,
            flags: BEFORE_AUTH.and(Flags::ALLOW_BUSY).and(Flags::KEEPS_NAMES),
            args: HELLO_ARGS,
            secrets: Some(password_of_hello),
            ..BASE
        },
        run: ServerRun::Ordered(auth::hello),
    },
    ServerCommand {
        spec: Spec {
            name: "ping",
            since: "1.0.0",
            summary: "Returns PONG, or the given string.",
            arity: -1,
            flags: Flags::FAST.and(Flags::ALLOWED_TO_SUBSCRIBERS),
            args: &[Arg::new("message", ArgKind::String).optional()],
            tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
            ..BASE
        },
        run: ServerRun::Session(ping),
    },
    ServerCommand {
        spec: Spec {
            name: "quit",
            since: "1.0.0",
            summary: "Closes the connection after the pending replies.",
            arity: -1,
            flags: BEFORE_AUTH
                .and(Flags::ALLOW_BUSY)
                .and(Flags::ENDS_SESSION)
                .and(Flags::UNSUBSCRIBES)
                .and(Flags::ALLOWED_TO_SUBSCRIBERS),
            ..BASE
        },
        run: ServerRun::Session(quit),
    },
    ServerCommand {
        spec: Spec {
            name: "reset",
            since: "6.2.0",
            summary: "Resets the connection to its initial state.",
            arity: 1,
            flags: BEFORE_AUTH
                .and(Flags::ALLOW_BUSY)
                .and(Flags::ENDS_SESSION)
                .and(Flags::UNSUBSCRIBES)
                .and(Flags::ALLOWED_TO_SUBSCRIBERS),
            ..BASE
        },
        run: ServerRun::Ordered(reset),
    },
    ServerCommand {
        spec: Spec {
            name: "select",
            since: "1.0.0",
            summary: "Changes the selected database.",
            arity: 2,
            flags: ANYTIME.and(Flags::SELECTS_DATABASE),
            args: &[Arg::new("index", ArgKind::Integer)],
            ..BASE
        },
        run: ServerRun::Session(select),
    },
];

/// The user and the password after HELLO's option AUTH.
fn password_of_hello(args: Args<'_>) -> Range<usize> {
    match args.iter().position(|arg| arg.eq_ignore_ascii_case(b"auth")) {
        Some(auth) => auth + 1..args.len().min(auth + 3),
        None => 0..0,
    }
}

/// Defaults for the rows of the family.
pub(super) const BASE: Spec = Spec {
    name: "",
    group: Group::Connection,
    since: "",
    complexity: "O(1)",
    summary: "",
    arity: 0,
    keys: Keys::None,
    flags: Flags::NONE,
    args: &[],
    ..Spec::BASE
};

/// Harmless, so allowed while data is loading or stale.
const ANYTIME: Flags = Flags::LOADING.and(Flags::STALE).and(Flags::FAST);

/// Allowed before AUTH.
const BEFORE_AUTH: Flags = ANYTIME.and(Flags::NOSCRIPT).and(Flags::NO_AUTH);

const HELLO_ARGS: &[Arg] = &[Arg::new(
    "arguments",
    ArgKind::Block(&[
        Arg::new("protover", ArgKind::Integer),
        Arg::new(
            "auth",
            ArgKind::Block(&[
                Arg::new("username", ArgKind::String),
                Arg::new("password", ArgKind::String),
            ]),
        )
        .optional()
        .after("AUTH"),
        Arg::new("clientname", ArgKind::String).optional().after("SETNAME"),
    ]),
)
.optional()];

fn echo(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    Reply::Bulk(args[1].to_vec().into())
}

fn ping(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    match args {
        // A RESP2 subscriber expects replies in the form of messages.
        [_] | [_, _] if super::in_subscribe_mode(scope.session) => {
            let message = args.get(1).map_or(Vec::new(), |message| message.to_vec());
            Reply::Array(vec![Reply::Bulk(b"pong".into()), Reply::Bulk(message.into())])
        }
        [_] => Reply::Status("PONG".into()),
        [_, message] => Reply::Bulk(message.to_vec().into()),
        // The row's arity has no upper bound, as in Redis.
        _ => errors::wrong_arguments("ping"),
    }
}

fn quit(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    scope.session.closing = true;
    Reply::OK
}

fn reset(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    for watch in std::mem::take(&mut scope.session.watches) {
        scope.node.router.forget_watch(&watch);
    }
    client_tracking::stop(scope);
    scope.node.monitors.remove(&scope.session.client);
    scope.session.reset(scope.node.acl.users().default.clone());
    let client = &scope.session.client;
    for flag in [&client.readonly, &client.no_evict, &client.no_touch] {
        flag.store(false, Ordering::Relaxed);
    }
    client.note_watched(0);
    Reply::Status("RESET".into())
}

fn select(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let (node, settings) = (scope.node, &scope.node.config.settings);
    match database(args[1], node.router.databases(), settings.cluster_enabled()) {
        Ok(db) => {
            scope.session.select(db);
            Reply::OK
        }
        Err(error) => error,
    }
}

/// Parses and checks the index of SELECT.
fn database(index: &[u8], databases: u8, cluster: bool) -> Result<u8, Reply<'static>> {
    let index = errors::integer(index)?;
    if i32::try_from(index).is_err() {
        return Err(Reply::error(
            "ERR value is out of range, value must between -2147483648 and 2147483647",
        ));
    }
    if cluster && databases == 1 && index != 0 {
        return Err(Reply::error("ERR SELECT is not allowed in cluster mode"));
    }
    match u8::try_from(index) {
        Ok(db) if db < databases => Ok(db),
        _ => Err(Reply::error("ERR DB index is out of range")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Entry;

    #[test]
    fn only_quit_and_reset_discard_the_session() {
        let ends = |entry: &&Entry| entry.spec.flags.has(Flags::ENDS_SESSION);
        let ending = crate::commands::catalog().entries.iter().filter(ends);
        assert_eq!(ending.map(|entry| &entry.name).collect::<Vec<_>>(), ["quit", "reset"]);
    }

    #[test]
    fn select_accepts_the_same_indexes_as_redis() {
        let error_of = |index: &str, databases, cluster| match database(
            index.as_bytes(),
            databases,
            cluster,
        ) {
            Err(Reply::Error(text)) => text.into_owned(),
            other => panic!("{other:?}"),
        };
        let error = |index, cluster| error_of(index, if cluster { 1 } else { 16 }, cluster);
        assert_eq!(database(b"15", 16, false), Ok(15));
        assert_eq!(database(b"0", 1, true), Ok(0));
        assert_eq!(database(b"3", 4, true), Ok(3));
        assert_eq!(error_of("4", 4, true), "ERR DB index is out of range");
        assert_eq!(error("16", false), "ERR DB index is out of range");
        assert_eq!(error("-1", false), "ERR DB index is out of range");
        assert_eq!(error("1", true), "ERR SELECT is not allowed in cluster mode");
        assert_eq!(error("x", true), "ERR value is not an integer or out of range");
        assert_eq!(error("01", false), "ERR value is not an integer or out of range");
        assert_eq!(
            error("99999999999", false),
            "ERR value is out of range, value must between -2147483648 and 2147483647"
        );
    }
}
