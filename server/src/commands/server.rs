//! The rows of the server family, and its small commands: TIME, SAVE and similar ones.
//!
//! Leaves out commands with their own file (CONFIG, INFO, LATENCY...), and refused commands
//! (`refused`).

use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::{Arg, ArgKind, Flags, Group, Keys};
use keyspace::{Args, Spec};
use resp::Reply;

use super::{
    Scope, ServerCommand, ServerRun, acl, command, command_log, config, debug, errors, hotkeys,
    info, latency, lolwut, module, replication,
};

/// The family.
pub(super) const COMMANDS: &[ServerCommand] = &[
    acl::ACL,
    ServerCommand {
        spec: Spec {
            name: "bgsave",
            since: "1.0.0",
            summary: "Writes a checkpoint of this node's data in the background.",
            arity: -1,
            flags: SAVING.and(Flags::NO_ASYNC_LOADING),
            args: &[Arg::keyword("schedule", "SCHEDULE").optional()],
            ..BASE
        },
        run: ServerRun::Ordered(bgsave),
    },
    ServerCommand {
        spec: Spec {
            name: "bgrewriteaof",
            since: "1.0.0",
            summary: "Writes a checkpoint in the background, after which the log is purged.",
            arity: 1,
            flags: SAVING.and(Flags::NO_ASYNC_LOADING),
            ..BASE
        },
        run: ServerRun::Ordered(|scope, _| {
            start_save(scope, "Background append only file rewriting started")
        }),
    },
    command::COMMAND,
    command_log::COMMANDLOG,
    config::CONFIG,
    debug::DEBUG,
    hotkeys::HOTKEYS,
    ServerCommand {
        spec: Spec {
            name: "info",
            since: "1.0.0",
            summary: "Describes the node: versions, clients, memory, replication, keys.",
            arity: -1,
            flags: Flags::LOADING.and(Flags::STALE).and(Flags::DANGEROUS),
            args: &[Arg::new("section", ArgKind::String).multiple().optional()],
            tips: &[
                "nondeterministic_output",
                "request_policy:all_shards",
                "response_policy:special",
            ],
            ..BASE
        },
        run: ServerRun::Counting(info::info),
    },
    ServerCommand {
        spec: Spec {
            name: "lastsave",
            since: "1.0.0",
            summary: "Returns the Unix time of the last checkpoint.",
            arity: 1,
            flags: Flags::LOADING.and(Flags::STALE).and(Flags::FAST).and(Flags::DANGEROUS),
            tips: &["nondeterministic_output"],
            categories: Some(&["@admin", "@fast", "@dangerous"]),
            ..BASE
        },
        run: ServerRun::Node(|node, _| {
            Reply::Integer(i64::try_from(node.saved().at_ms / 1000).unwrap_or(i64::MAX))
        }),
    },
    latency::CONTAINER,
    lolwut::LOLWUT,
    module::MODULE,
    ServerCommand {
        spec: Spec {
            name: "monitor",
            since: "1.0.0",
            summary: "Shows every command that clients send to this node, or to a single Redis.",
            arity: 1,
            flags: Flags::ADMIN
                .and(Flags::NOSCRIPT)
                .and(Flags::LOADING)
                .and(Flags::STALE)
                .and(Flags::MONITORS),
            ..BASE
        },
        run: ServerRun::Ordered(monitor),
    },
    ServerCommand {
        spec: Spec {
            name: "role",
            since: "2.8.12",
            summary: "Returns this node's replication role, and its master or replicas.",
            arity: 1,
            flags: Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE).and(Flags::FAST),
            categories: Some(&["@admin", "@fast", "@dangerous"]),
            ..BASE
        },
        run: ServerRun::Ordered(replication::role),
    },
    ServerCommand {
        spec: Spec {
            name: "save",
            since: "1.0.0",
            complexity: "O(N) where N is the number of keys changed since the last checkpoint",
            summary: "Writes a checkpoint of this node's data and waits until it is on disk.",
            arity: 1,
            flags: SAVING.and(Flags::NO_MULTI).and(Flags::NO_ASYNC_LOADING),
            ..BASE
        },
        run: ServerRun::Deferred(save, None),
    },
    command_log::SLOWLOG,
    ServerCommand {
        spec: Spec {
            name: "time",
            since: "2.6.0",
            summary: "Returns the node's time.",
            arity: 1,
            flags: Flags::LOADING.and(Flags::STALE).and(Flags::FAST),
            tips: &["nondeterministic_output"],
            ..BASE
        },
        run: ServerRun::Node(|node, _| time(node)),
    },
    ServerCommand {
        spec: Spec {
            name: "wait",
            group: Group::Generic,
            since: "3.0.0",
            summary: "Waits until replicas have this connection's last write on disk.",
            arity: 3,
            flags: Flags::BLOCKING,
            args: &[
                Arg::new("numreplicas", ArgKind::Integer),
                Arg::new("timeout", ArgKind::Integer),
            ],
            tips: &["request_policy:all_shards", "response_policy:agg_min"],
            categories: Some(&["@slow", "@blocking", "@connection"]),
            ..BASE
        },
        run: ServerRun::Deferred(replication::wait, Some(replication::wait_in_multi)),
    },
    ServerCommand {
        spec: Spec {
            name: "waitaof",
            group: Group::Generic,
            since: "7.2.0",
            summary: "Waits until leader and replicas have this connection's last write on disk.",
            arity: 4,
            flags: Flags::BLOCKING,
            args: &[
                Arg::new("numlocal", ArgKind::Integer),
                Arg::new("numreplicas", ArgKind::Integer),
                Arg::new("timeout", ArgKind::Integer),
            ],
            tips: &["request_policy:all_shards", "response_policy:agg_min"],
            categories: Some(&["@slow", "@blocking", "@connection"]),
            ..BASE
        },
        run: ServerRun::Deferred(replication::waitaof, Some(replication::waitaof_in_multi)),
    },
];

/// Defaults for the rows of the family.
pub(super) const BASE: Spec = Spec {
    name: "",
    group: Group::Server,
    since: "",
    complexity: "O(1)",
    summary: "",
    arity: 0,
    keys: Keys::None,
    flags: Flags::NONE,
    args: &[],
    ..Spec::BASE
};

const SAVING: Flags = Flags::ADMIN.and(Flags::NOSCRIPT);

/// The reply of TIME: the time by which keys expire, since programs compute times of expiry from it.
fn time(node: &crate::node::Node) -> Reply<'static> {
    // A clock before 1970 is wrong; it is reported as 1970.
    let own = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let own_ms = u64::try_from(own.as_millis()).unwrap_or(u64::MAX);
    let agreed_ms = node.shard.group().agreed_ms(own_ms, node.shard.keyspace().last_now_ms());
    let now = if agreed_ms == own_ms { own } else { std::time::Duration::from_millis(agreed_ms) };
    let digits = |number: String| Reply::Bulk(number.into_bytes().into());
    Reply::Array(vec![digits(now.as_secs().to_string()), digits(now.subsec_micros().to_string())])
}

/// MONITOR
fn monitor(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let (node, client) = (scope.node, &scope.session.client);
    node.monitors.add(client, &mut scope.session.unconfirmed);
    node.acl.recheck_listener(scope.session.users_seen, &node.clients, &node.pubsub);
    Reply::OK
}

fn save(scope: &mut Scope<'_>, _: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let node = scope.node.clone();
    async move {
        match node.shard.group().checkpoint_now().await {
            Ok(()) => Reply::OK,
            Err(error) => Reply::Error(format!("ERR the checkpoint failed: {error}").into()),
        }
    }
    .boxed()
}

fn bgsave(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    match args {
        [_] => {}
        [_, word] if word.eq_ignore_ascii_case(b"SCHEDULE") => {}
        _ => return errors::SYNTAX,
    }
    start_save(scope, "Background saving started")
}

/// Starts a checkpoint in the background and replies with `started`.
fn start_save(scope: &Scope<'_>, started: &'static str) -> Reply<'static> {
    if scope.node.is_saving.swap(true, Ordering::AcqRel) {
        return Reply::error("ERR Background save already in progress");
    }
    let node = scope.node.clone();
    scope.node.tasks.spawn(async move {
        if let Err(error) = node.shard.group().checkpoint_now().await {
            tracing::error!("the background checkpoint failed: {error}");
        }
        node.is_saving.store(false, Ordering::Release);
    });
    Reply::Status(started.into())
}
