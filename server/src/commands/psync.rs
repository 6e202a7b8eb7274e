//! PSYNC, SYNC and REPLCONF, by which another server follows this one. `connection::psync` serves it.

use keyspace::command::{Arg, ArgKind, Flags, Group};
use keyspace::{Args, Spec};
use resp::Reply;
use shard::PsyncPosition;

use super::{Scope, ServerCommand, ServerRun};
use crate::session::SyncRequest;

pub(super) const COMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "psync",
            since: "2.8.0",
            complexity: "O(N) for N bytes of data",
            summary: "Sends a copy of this shard's data, and then every write, as to a replica of Redis.",
            arity: -3,
            args: &[
                Arg::new("replicationid", ArgKind::String),
                Arg::new("offset", ArgKind::Integer),
            ],
            ..SYNC
        },
        run: ServerRun::Several(psync),
    },
    ServerCommand {
        spec: Spec {
            name: "replconf",
            since: "3.0.0",
            complexity: "O(1)",
            summary: "Tells what a server that is about to follow can do.",
            arity: -1,
            flags: Flags::ADMIN
                .and(Flags::NOSCRIPT)
                .and(Flags::LOADING)
                .and(Flags::STALE)
                .and(Flags::ALLOW_BUSY),
            ..SYNC
        },
        run: ServerRun::Several(replconf),
    },
    ServerCommand {
        spec: Spec {
            name: "sync",
            since: "1.0.0",
            complexity: "O(N) for N bytes of data",
            summary: "The same as PSYNC, for old programs.",
            arity: 1,
            ..SYNC
        },
        run: ServerRun::Several(|scope, _| {
            start(scope, SyncRequest { position: None, is_psync: false })
        }),
    },
];

const SYNC: Spec = Spec {
    group: Group::Server,
    flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_MULTI).and(Flags::NO_ASYNC_LOADING),
    ..Spec::BASE
};

fn psync(scope: &mut Scope<'_>, args: Args<'_>) -> Vec<Reply<'static>> {
    let Some(next) = str::from_utf8(args[2]).ok().and_then(|text| text.parse::<i64>().ok()) else {
        return vec![Reply::error("ERR value is not an integer or out of range")];
    };
    // It names the first byte that it lacks.
    let offset = u64::try_from(next).ok().and_then(|next| next.checked_sub(1));
    let id = String::from_utf8_lossy(args[1]).into_owned();
    let position = offset.map(|offset| PsyncPosition { id, offset });
    start(scope, SyncRequest { position, is_psync: true })
}

/// The connection continues after this turn.
fn start(scope: &mut Scope<'_>, request: SyncRequest) -> Vec<Reply<'static>> {
    (scope.session.sync, scope.session.closing) = (Some(request), true);
    Vec::new()
}

fn replconf(scope: &mut Scope<'_>, args: Args<'_>) -> Vec<Reply<'static>> {
    let (options, rest) = args[1..].as_chunks::<2>();
    if !rest.is_empty() {
        return vec![Reply::error("ERR syntax error")];
    }
    let replica = &mut scope.session.replica;
    for [option, value] in options {
        let text = String::from_utf8_lossy(value);
        match option.to_ascii_lowercase().as_slice() {
            b"version" => replica.version = Some(text.into_owned()),
            b"capa" => replica.has_copy_channel |= text == "rdb-channel-repl",
            b"rdb-only" => replica.wants_only_copy = text == "1",
            b"listening-port" | b"ip-address" => {}
            // Only a follower sends these, and expects no reply.
            b"ack" | b"getack" => return Vec::new(),
            _ => {
                let option = String::from_utf8_lossy(option);
                let error = format!("ERR Unrecognized REPLCONF option: {option}");
                return vec![Reply::Error(error.into())];
            }
        }
    }
    vec![Reply::OK]
}
