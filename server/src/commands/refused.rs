//! Redis commands that Ringfort refuses, each with the reason.
//!
//! They have rows so that clients get the reason instead of "unknown command". All of them would
//! either put data at risk or give clients access beyond the data: permission to send commands must
//! not extend to files, code or the topology.

use keyspace::command::{AccessRule, Arg, ArgKind, Flags, Group, KeyAccess, Keys};
use keyspace::{Args, Spec};
use resp::Reply;

use super::server::BASE;
use super::{Scope, ServerCommand, ServerRun};

/// The rows.
pub(super) const COMMANDS: &[ServerCommand] = &[
    row(Spec {
        name: "failover",
        since: "6.2.0",
        summary: "Not supported: use `ringfort admin transfer-leader`.",
        arity: -1,
        flags: ADMIN.and(Flags::STALE),
        args: FAILOVER,
        ..BASE
    }),
    row(Spec {
        name: "migrate",
        group: Group::Generic,
        since: "2.6.0",
        summary: "Not supported: use `ringfort admin scale` to move slots between shards.",
        arity: -6,
        keys: Keys::Range { first: 3, last: 3, step: 1 },
        flags: Flags::WRITE.and(Flags::MOVABLE_KEYS).and(Flags::DANGEROUS),
        args: MIGRATE,
        access: AccessRule::All(KeyAccess::Takes),
        tips: &["nondeterministic_output"],
        ..BASE
    }),
    row(Spec {
        name: "pfselftest",
        group: Group::HyperLogLog,
        since: "2.8.9",
        summary: "Not supported: self-tests run when the server is built.",
        arity: 1,
        flags: Flags::ADMIN,
        ..BASE
    }),
    ServerCommand {
        spec: Spec {
            name: "replicaof",
            since: "5.0.0",
            summary: "Accepts only NO ONE: the topology determines each shard's replicas.",
            arity: 3,
            flags: ADMIN.and(Flags::STALE).and(Flags::NO_ASYNC_LOADING),
            args: REPLICAOF,
            ..BASE
        },
        run: ServerRun::Session(replicaof),
    },
    row(Spec {
        name: "restore-asking",
        since: "3.0.0",
        summary: "Not supported: use `ringfort admin scale` to move whole slots.",
        arity: -4,
        keys: Keys::Range { first: 1, last: 1, step: 1 },
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::DANGEROUS).and(Flags::ASKING),
        args: RESTORE,
        access: AccessRule::All(KeyAccess::Overwrites),
        categories: Some(&["@keyspace", "@write", "@slow", "@dangerous"]),
        ..BASE
    }),
    row(Spec {
        name: "shutdown",
        since: "1.0.0",
        summary: "Not supported: stop the process with SIGTERM.",
        arity: -1,
        flags: ADMIN.and(ANYTIME).and(Flags::NO_MULTI).and(Flags::ALLOW_BUSY),
        args: SHUTDOWN,
        ..BASE
    }),
    ServerCommand {
        spec: Spec {
            name: "slaveof",
            since: "1.0.0",
            summary: "Accepts only NO ONE: see REPLICAOF.",
            arity: 3,
            flags: ADMIN.and(Flags::STALE).and(Flags::NO_ASYNC_LOADING),
            args: REPLICAOF,
            ..BASE
        },
        run: ServerRun::Session(replicaof),
    },
];

/// SCRIPT DEBUG. The other subcommands of SCRIPT belong to the keyspace.
pub(super) const SCRIPT_DEBUG: &[ServerCommand] = &[ServerCommand {
    spec: Spec {
        name: "debug",
        group: Group::Scripting,
        since: "3.2.0",
        summary: "Not supported: a script cannot be paused for debugging.",
        arity: 3,
        flags: Flags::NOSCRIPT,
        args: &[Arg::new(
            "mode",
            ArgKind::OneOf(&[
                Arg::keyword("yes", "YES"),
                Arg::keyword("sync", "SYNC"),
                Arg::keyword("no", "NO"),
            ]),
        )],
        ..BASE
    },
    run: ServerRun::Session(|_, args| match args[2].eq_ignore_ascii_case(b"no") {
        true => Reply::OK,
        false => {
            Reply::error("ERR SCRIPT DEBUG is not available: try the script with redis-server")
        }
    }),
}];

const ADMIN: Flags = Flags::ADMIN.and(Flags::NOSCRIPT);

const ANYTIME: Flags = Flags::LOADING.and(Flags::STALE);

const FAILOVER: &[Arg] = &[
    Arg::new(
        "target",
        ArgKind::Block(&[
            Arg::new("host", ArgKind::String),
            Arg::new("port", ArgKind::Integer),
            Arg::keyword("force", "FORCE").optional(),
        ]),
    )
    .after("TO")
    .optional(),
    Arg::keyword("abort", "ABORT").optional(),
    Arg::new("milliseconds", ArgKind::Integer).after("TIMEOUT").optional(),
];

const MIGRATE: &[Arg] = &[
    Arg::new("host", ArgKind::String),
    Arg::new("port", ArgKind::Integer),
    Arg::new("which", ArgKind::OneOf(&[Arg::key("key"), Arg::keyword("empty-string", "")])),
    Arg::new("destination-db", ArgKind::Integer),
    Arg::new("timeout", ArgKind::Integer),
    Arg::keyword("copy", "COPY").optional(),
    Arg::keyword("replace", "REPLACE").optional(),
    Arg::new(
        "authentication",
        ArgKind::OneOf(&[
            Arg::new("password", ArgKind::String).after("AUTH"),
            Arg::new(
                "credentials",
                ArgKind::Block(&[
                    Arg::new("username", ArgKind::String),
                    Arg::new("password", ArgKind::String),
                ]),
            )
            .after("AUTH2"),
        ]),
    )
    .optional(),
    Arg::key("key").after("KEYS").optional().multiple(),
];

const REPLICAOF: &[Arg] = &[Arg::new(
    "master",
    ArgKind::OneOf(&[
        Arg::new(
            "address",
            ArgKind::Block(&[
                Arg::new("host", ArgKind::String),
                Arg::new("port", ArgKind::Integer),
            ]),
        ),
        Arg::new("none", ArgKind::Block(&[Arg::keyword("no", "NO"), Arg::keyword("one", "ONE")])),
    ]),
)];

const RESTORE: &[Arg] = &[
    Arg::key("key"),
    Arg::new("ttl", ArgKind::Integer),
    Arg::new("serialized-value", ArgKind::String),
    Arg::keyword("replace", "REPLACE").optional(),
    Arg::keyword("absttl", "ABSTTL").optional(),
    Arg::new("seconds", ArgKind::Integer).after("IDLETIME").optional(),
    Arg::new("frequency", ArgKind::Integer).after("FREQ").optional(),
];

const SHUTDOWN: &[Arg] = &[
    Arg::new(
        "saving",
        ArgKind::OneOf(&[Arg::keyword("nosave", "NOSAVE"), Arg::keyword("save", "SAVE")]),
    )
    .optional(),
    Arg::keyword("now", "NOW").optional(),
    Arg::keyword("force", "FORCE").optional(),
    Arg::keyword("abort", "ABORT").optional(),
];

/// The errors that clients get.
const REASONS: &[(&str, &str)] = &[
    ("failover", "ERR FAILOVER is not available: use `ringfort admin transfer-leader`"),
    (
        "migrate",
        "ERR MIGRATE is not available: slots move between shards by `ringfort admin scale`",
    ),
    ("pfselftest", "ERR PFSELFTEST is not available: tests run where the server is built"),
    (
        "replicaof",
        "ERR REPLICAOF is not available: the topology says who replicates whom; see \
         `ringfort admin status`",
    ),
    (
        "restore-asking",
        "ERR RESTORE-ASKING is not available: slots move between shards by `ringfort admin scale`",
    ),
    ("shutdown", "ERR SHUTDOWN is not available: stop the process with SIGTERM"),
    (
        "slaveof",
        "ERR SLAVEOF is not available: the topology says who replicates whom; see \
         `ringfort admin status`",
    ),
];

const fn row(spec: Spec) -> ServerCommand {
    ServerCommand { spec, run: ServerRun::Session(refuse) }
}

/// REPLICAOF. A standalone node is a master, so NO ONE, which setup scripts send, asks for nothing.
fn replicaof(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let is_no_one = args[1].eq_ignore_ascii_case(b"no") && args[2].eq_ignore_ascii_case(b"one");
    match is_no_one && !scope.node.config.settings.cluster_enabled() {
        true => Reply::OK,
        false => refuse(scope, args),
    }
}

fn refuse(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let named = |(name, _): &&(&str, &str)| args[0].eq_ignore_ascii_case(name.as_bytes());
    let (_, reason) = REASONS.iter().find(named).expect("every row has a reason; tested");
    Reply::error(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_its_reason() {
        let rows: Vec<_> = COMMANDS.iter().map(|row| row.spec.name).collect();
        let reasons: Vec<_> = REASONS.iter().map(|(name, _)| *name).collect();
        assert_eq!(rows, reasons);
    }
}
