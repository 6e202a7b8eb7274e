//! CLUSTER, READONLY, READWRITE, ASKING, and the row of CLUSTERSCAN (`cluster_scan`).
//!
//! Queries are answered from the topology and the group's state (`cluster_view`). Commands that
//! would change the topology are refused: here it is replicated state that only `ringfort admin`
//! changes, not gossip that any node may start.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keyspace::command::{Arg, ArgKind, Flags, Group, Keys};
use keyspace::slot::{SLOTS, slot_of};
use keyspace::{Args, Spec};
use resp::Reply;

use super::cluster_view::View;
use super::{Scope, ServerCommand, ServerRun, cluster_scan, errors, slot_stats};
use crate::node::Node;

/// The family.
pub(super) const COMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "asking",
            since: "3.0.0",
            summary: "Lets the next command reach a slot that is being imported.",
            arity: 1,
            flags: Flags::FAST,
            categories: Some(&["@fast", "@connection"]),
            ..BASE
        },
        run: ServerRun::Session(asking),
    },
    ServerCommand {
        spec: Spec {
            name: "cluster",
            since: "3.0.0",
            complexity: "Depends on subcommand.",
            summary: "A container for commands about the cluster.",
            arity: -2,
            ..BASE
        },
        run: ServerRun::Container(SUBCOMMANDS),
    },
    cluster_scan::CLUSTERSCAN,
    ServerCommand {
        spec: Spec {
            name: "readonly",
            since: "3.0.0",
            summary: "Lets this connection read from a replica, whose data may lag.",
            arity: 1,
            flags: MODE,
            categories: Some(&["@fast", "@connection"]),
            ..BASE
        },
        run: ServerRun::Session(readonly),
    },
    ServerCommand {
        spec: Spec {
            name: "readwrite",
            since: "3.0.0",
            summary: "Ends READONLY.",
            arity: 1,
            flags: MODE,
            categories: Some(&["@fast", "@connection"]),
            ..BASE
        },
        run: ServerRun::Session(readwrite),
    },
];

const SUBCOMMANDS: &[ServerCommand] = &[
    refused_row("addslots", "3.0.0", -3, &[SLOT.multiple()]),
    refused_row("addslotsrange", "7.0.0", -4, SLOT_RANGES),
    refused_row("bumpepoch", "3.0.0", 2, &[]).with_tips(VARIES),
    flagged(
        query_row(
            "count-failure-reports",
            "3.0.0",
            NODES,
            "Returns 0: nodes do not report failures of each other.",
            &[NODE_ID],
        )
        .with_tips(VARIES),
        Flags::ADMIN,
    ),
    query_row(
        "countkeysinslot",
        "3.0.0",
        "O(1)",
        "Counts the keys of a slot on this node.",
        &[SLOT],
    ),
    refused_row("delslots", "3.0.0", -3, &[SLOT.multiple()]),
    refused_row("delslotsrange", "7.0.0", -4, SLOT_RANGES),
    refused_row("failover", "3.0.0", -2, FAILOVER),
    refused_row("flushslots", "3.0.0", 2, &[]),
    refused_row("forget", "3.0.0", 3, &[NODE_ID]),
    query_row(
        "getkeysinslot",
        "3.0.0",
        "O(N) where N is the number of keys listed",
        "Lists keys of a slot on this node.",
        &[SLOT, Arg::new("count", ArgKind::Integer)],
    )
    .with_tips(VARIES),
    flagged(
        query_row("help", "5.0.0", "O(1)", "Lists the subcommands of CLUSTER.", &[]),
        Flags::LOADING,
    ),
    query_row(
        "info",
        "3.0.0",
        NODES,
        "Returns whether the cluster serves all slots, and its size.",
        &[],
    )
    .with_tips(VARIES),
    ServerCommand {
        run: ServerRun::Node(keyslot),
        ..query_row(
            "keyslot",
            "3.0.0",
            "O(N) where N is the number of bytes in the key",
            "Computes a key's slot.",
            &[Arg::new("key", ArgKind::String)],
        )
    },
    query_row("links", "7.0.0", NODES, "Lists this node's links to its peers.", &[])
        .with_tips(VARIES),
    refused_row("meet", "3.0.0", -4, MEET),
    query_row("myid", "3.0.0", "O(1)", "Returns this node's name.", &[]),
    query_row("myshardid", "7.2.0", "O(1)", "Returns the name of this node's shard.", &[])
        .with_tips(VARIES),
    query_row("nodes", "3.0.0", NODES, "Lists all nodes with their roles and slots.", &[])
        .with_tips(VARIES),
    flagged(
        query_row("replicas", "5.0.0", NODES, "Lists a master's replicas.", &[NODE_ID])
            .with_tips(VARIES),
        Flags::ADMIN,
    ),
    refused_row("replicate", "3.0.0", 3, &[NODE_ID]),
    ServerCommand {
        spec: Spec {
            flags: Flags::ADMIN.and(Flags::STALE).and(Flags::NOSCRIPT),
            ..refused_row("reset", "3.0.0", -2, RESET).spec
        },
        run: ServerRun::Session(refuse),
    },
    ServerCommand {
        spec: Spec {
            summary: "Returns OK: the topology is always on disk.",
            ..refused_row("saveconfig", "3.0.0", 2, &[]).spec
        },
        run: ServerRun::Session(refuse),
    },
    refused_row("set-config-epoch", "3.0.0", 3, &[Arg::new("config-epoch", ArgKind::Integer)]),
    refused_row("setslot", "3.0.0", -4, SETSLOT),
    flagged(
        query_row("shards", "7.0.0", NODES, "Lists the shards with their slots and nodes.", &[])
            .with_tips(VARIES),
        Flags::LOADING,
    ),
    flagged(
        query_row(
            "slaves",
            "3.0.0",
            NODES,
            "Lists a master's replicas; the old name of CLUSTER REPLICAS.",
            &[NODE_ID],
        )
        .with_tips(VARIES),
        Flags::ADMIN,
    ),
    slot_stats::SLOT_STATS,
    flagged(
        query_row(
            "slots",
            "3.0.0",
            "O(N) where N is the number of ranges of slots",
            "Lists the ranges of slots with their nodes.",
            &[],
        )
        .with_tips(VARIES),
        Flags::LOADING,
    ),
];

/// Defaults for the rows of the family.
pub(super) const BASE: Spec = Spec {
    name: "",
    group: Group::Cluster,
    since: "",
    complexity: "O(1)",
    summary: "",
    arity: 0,
    keys: Keys::None,
    flags: Flags::NONE,
    args: &[],
    ..Spec::BASE
};

const VARIES: &[&str] = &["nondeterministic_output"];

const MODE: Flags = Flags::FAST.and(Flags::LOADING).and(Flags::STALE);

const NODES: &str = "O(N) where N is the number of nodes";

const NODE_ID: Arg = Arg::new("node-id", ArgKind::String);
const SLOT: Arg = Arg::new("slot", ArgKind::Integer);

const SLOT_RANGES: &[Arg] = &[Arg::new(
    "range",
    ArgKind::Block(&[
        Arg::new("start-slot", ArgKind::Integer),
        Arg::new("end-slot", ArgKind::Integer),
    ]),
)
.multiple()];

const FAILOVER: &[Arg] = &[Arg::new(
    "options",
    ArgKind::OneOf(&[Arg::keyword("force", "FORCE"), Arg::keyword("takeover", "TAKEOVER")]),
)
.optional()];

const MEET: &[Arg] = &[
    Arg::new("ip", ArgKind::String),
    Arg::new("port", ArgKind::Integer),
    Arg::new("cluster-bus-port", ArgKind::Integer).optional(),
];

const RESET: &[Arg] = &[Arg::new(
    "how",
    ArgKind::OneOf(&[Arg::keyword("hard", "HARD"), Arg::keyword("soft", "SOFT")]),
)
.optional()];

const SETSLOT: &[Arg] = &[
    SLOT,
    Arg::new(
        "state",
        ArgKind::OneOf(&[
            NODE_ID.after("IMPORTING"),
            NODE_ID.after("MIGRATING"),
            NODE_ID.after("NODE"),
            Arg::keyword("stable", "STABLE"),
        ]),
    ),
];

/// The reply of a standalone node.
pub(super) const DISABLED: Reply<'static> =
    Reply::error("ERR This instance has cluster support disabled");

/// The row of a query. All its arguments are required.
const fn query_row(
    name: &'static str,
    since: &'static str,
    complexity: &'static str,
    summary: &'static str,
    args: &'static [Arg],
) -> ServerCommand {
    let spec = Spec {
        name,
        since,
        complexity,
        summary,
        arity: 2 + args.len() as i32,
        flags: Flags::STALE,
        args,
        ..BASE
    };
    ServerCommand { spec, run: ServerRun::Ordered(query) }
}

/// The same row with more flags.
const fn flagged(row: ServerCommand, more: Flags) -> ServerCommand {
    let flags = row.spec.flags.and(more);
    ServerCommand { spec: Spec { flags, ..row.spec }, run: row.run }
}

/// The row of a command that would change the topology.
const fn refused_row(
    name: &'static str,
    since: &'static str,
    arity: i32,
    args: &'static [Arg],
) -> ServerCommand {
    let spec = Spec {
        name,
        since,
        summary: "Not supported: use `ringfort admin` to change the topology.",
        arity,
        flags: Flags::ADMIN.and(Flags::STALE).and(Flags::NO_ASYNC_LOADING),
        args,
        ..BASE
    };
    ServerCommand { spec, run: ServerRun::Session(refuse) }
}

fn asking(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    if !scope.node.config.settings.cluster_enabled() {
        return DISABLED;
    }
    scope.session.asking = true;
    Reply::OK
}

fn readonly(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    set_readonly(scope, true)
}

fn readwrite(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    set_readonly(scope, false)
}

fn set_readonly(scope: &mut Scope<'_>, readonly: bool) -> Reply<'static> {
    if !scope.node.config.settings.cluster_enabled() {
        return DISABLED;
    }
    scope.session.readonly = readonly;
    scope.session.client.readonly.store(readonly, Ordering::Relaxed);
    Reply::OK
}

fn refuse(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    if !scope.node.config.settings.cluster_enabled() {
        return DISABLED;
    }
    let name = errors::word(args[1]).to_ascii_uppercase();
    if is_already_so(scope.node, &name, args) {
        return Reply::OK;
    }
    let instead = match name.as_str() {
        "FAILOVER" => "use `ringfort admin transfer-leader`",
        _ => "use `ringfort admin` to change the topology",
    };
    Reply::Error(format!("ERR CLUSTER {name} is not available: {instead}").into())
}

/// Whether a command requests a state that already holds. Tools for Redis Cluster send such commands, and stop
/// at an error.
fn is_already_so(node: &Node, name: &str, args: Args<'_>) -> bool {
    match name {
        // A change of the topology is on disk before it is answered.
        "SAVECONFIG" => true,
        "SETSLOT" => {
            let is_stable = args.len() == 4 && args[3].eq_ignore_ascii_case(b"stable");
            is_stable && slot(args[2]).is_ok() && node.router.topology().migration().is_none()
        }
        _ => false,
    }
}

fn keyslot(node: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    match node.config.settings.cluster_enabled() {
        true => Reply::Integer(slot_of(args[2]).into()),
        false => DISABLED,
    }
}

/// Answers all queries whose reply may depend on the client, after their common check.
fn query(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let node = scope.node;
    if !node.config.settings.cluster_enabled() {
        return DISABLED;
    }
    let subcommand = args[1].to_ascii_lowercase();
    let topology = node.router.topology();
    let (keyspace, db) = (node.shard.keyspace(), scope.session.db);
    let view = || View::of(node, &topology, scope.session.client.listener.side);
    let answer = match subcommand.as_slice() {
        b"count-failure-reports" => view().find(args[2]).map(|_| Reply::Integer(0)),
        b"countkeysinslot" => slot(args[2]).map(|slot| count(keyspace.slot_len(db, slot))),
        b"getkeysinslot" => slot_and_count(args).map(|(slot, limit)| {
            let keys = keyspace.slot_keys(db, slot, limit).into_iter();
            Reply::Array(keys.map(|key| Reply::Bulk(key.into())).collect())
        }),
        b"help" => Ok(errors::help("CLUSTER", HELP)),
        b"info" => {
            let full_coverage = node.config.settings.requires_full_coverage();
            Ok(Reply::Verbatim("txt", view().info(full_coverage).into()))
        }
        b"links" => Ok(view().links(node.started_at_ms)),
        b"myid" => Ok(text(node.router.topology().node_name(node.router.node_id()))),
        b"myshardid" => Ok(text(node.router.topology().shard_name(node.shard.id()))),
        b"nodes" => Ok(Reply::Verbatim("txt", view().nodes().into())),
        b"replicas" | b"slaves" => view().replicas(args[2]),
        b"shards" => Ok(view().shards()),
        b"slots" => Ok(view().slots()),
        _ => unreachable!("only rows with this handler get here"),
    };
    answer.unwrap_or_else(|error| error)
}

fn slot(word: &[u8]) -> Result<u16, Reply<'static>> {
    let number = errors::integer(word)?;
    let slot = u16::try_from(number).ok().filter(|slot| *slot < SLOTS);
    slot.ok_or(Reply::error("ERR Invalid slot"))
}

fn slot_and_count(args: Args<'_>) -> Result<(u16, usize), Reply<'static>> {
    let number = errors::integer(args[2])?;
    let limit = errors::integer(args[3])?;
    let slot = u16::try_from(number).ok().filter(|slot| *slot < SLOTS);
    match (slot, usize::try_from(limit)) {
        (Some(slot), Ok(limit)) => Ok((slot, limit)),
        _ => Err(Reply::error("ERR Invalid slot or number of keys")),
    }
}

fn count(count: usize) -> Reply<'static> {
    Reply::Integer(i64::try_from(count).expect("keys fit in memory"))
}

fn text(text: String) -> Reply<'static> {
    Reply::Bulk(text.into_bytes().into())
}

const HELP: &[&str] = &[
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Return 0: nodes do not report failures of each other.",
    "COUNTKEYSINSLOT <slot>",
    "    Count the slot's keys on this node.",
    "GETKEYSINSLOT <slot> <count>",
    "    List keys of the slot on this node.",
    "INFO",
    "    Return whether all slots are served, and the cluster's size.",
    "KEYSLOT <key>",
    "    Return the key's slot.",
    "LINKS",
    "    List this node's links to its peers.",
    "MYID",
    "    Return this node's name.",
    "MYSHARDID",
    "    Return the name of this node's shard.",
    "NODES",
    "    List all nodes, a line each:",
    "    <id> <host:port@peer-port> <flags> <master> 0 0 <epoch> <link> <slot> ...",
    "REPLICAS <node-id>",
    "    List the master's replicas.",
    "SHARDS",
    "    List the shards with their slots and nodes.",
    "SLOT-STATS SLOTSRANGE <start-slot> <end-slot>",
    "SLOT-STATS ORDERBY KEY-COUNT [LIMIT <limit>] [ASC|DESC]",
    "    Count the keys of this shard's slots.",
    "SLOTS",
    "    List the ranges of slots, each with its master and replicas.",
];

#[cfg(test)]
mod tests {
    use super::super::testing::error_text;
    use super::*;

    #[test]
    fn invalid_slots_fail_with_redis_errors() {
        assert_eq!(slot(b"16383"), Ok(16_383));
        assert_eq!(error_text(slot(b"16384")), "ERR Invalid slot");
        assert_eq!(error_text(slot(b"-1")), "ERR Invalid slot");
        assert_eq!(error_text(slot(b"x")), "ERR value is not an integer or out of range");
        let pair = |slot: &str, count: &str| {
            slot_and_count(&[b"cluster", b"getkeysinslot", slot.as_bytes(), count.as_bytes()])
        };
        assert_eq!(pair("0", "10"), Ok((0, 10)));
        let wrong = "ERR Invalid slot or number of keys";
        assert_eq!(error_text(pair("99999", "1")), wrong);
        assert_eq!(error_text(pair("1", "-1")), wrong);
        assert_eq!(error_text(pair("1", "x")), "ERR value is not an integer or out of range");
    }

    #[test]
    fn every_query_accepts_all_its_arguments() {
        for row in SUBCOMMANDS.iter().filter(|row| matches!(row.run, ServerRun::Ordered(_))) {
            assert!(row.spec.accepts(2 + row.spec.args.len()), "{}", row.spec.name);
        }
    }
}
