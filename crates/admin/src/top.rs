//! `ringfort admin top`: what the cluster does right now, and which keys it does it for.
//!
//! On a terminal it refreshes every few seconds until `q`; into a file or a pipe it is printed once.

use std::fmt::Write as _;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use base::unix_ms;
use bytesize::ByteSize;
use cluster::Address;
use cluster::Connections;
use cluster::admin::Admin;
use cluster::admin::proto::StatusResponse;
use cluster::overview::ClusterView;
use cluster::overview::keys::{biggest, hottest, most_spread, slowest};
use settings::Id;

use super::table::aligned;
use super::{first_answer, print_json, wire};
use crate::args::AdminArgs;
use crate::error::{Error, Result};
use crate::screen::{self, Screen};

/// Keys and commands in each list.
const SHOWN_MAX: usize = 8;

pub(super) async fn run(args: &AdminArgs, seconds: u64) -> Result<()> {
    let connections = Connections::default();
    if args.json || !io::stdout().is_terminal() {
        let view = view(args, &connections).await?;
        if args.json {
            print_json(&json(&view));
        } else {
            print!("{}", render(&view));
        }
        return Ok(());
    }
    // An error before the first view is printed as those of other commands are.
    let mut text = render(&view(args, &connections).await?);
    let quit_signal = screen::quit_signal()?;
    let screen = Screen::open();
    let mut ticks = tokio::time::interval(Duration::from_secs(seconds));
    ticks.tick().await;
    let refreshing = async {
        loop {
            screen.show(&text)?;
            ticks.tick().await;
            text = match view(args, &connections).await {
                Ok(view) => render(&view),
                Err(why) => format!("{why}\n"),
            };
        }
    };
    // A key or a signal also ends the wait for a node that does not answer.
    tokio::select! {
        biased;
        () = quit_signal => Ok(()),
        () = screen::quit_key() => Ok(()),
        failed = refreshing => failed,
    }
}

/// Asks the given node for the topology, then every node for what it measures.
async fn view(args: &AdminArgs, connections: &Connections) -> Result<ClusterView> {
    let wire = wire(args)?;
    let ask = async |node: &Address| Admin::connect(node, &wire).await?.status().await;
    let status = first_answer(args, ask, |status| status.topology.as_ref()).await?;
    let topology =
        status.topology.ok_or_else(|| Error::Protocol("the answer has no topology".into()))?;
    Ok(ClusterView::of(topology, connections, &wire, None, unix_ms).await)
}

fn json(view: &ClusterView) -> serde_json::Value {
    let node = |node: &cluster::overview::SeenNode| {
        serde_json::json!({
            "node": node.node_id,
            "shard": node.shard,
            "leads": node.leads(),
            "health": node.health(),
            "commands_per_second": node.measured.commands_per_second,
            "p99_us": node.measured.p99_us,
        })
    };
    serde_json::json!({
        "nodes": view.nodes.iter().map(node).collect::<Vec<_>>(),
        "hot": hottest(view),
        "big": biggest(view),
        "slow": slowest(view),
        "spread": most_spread(view),
    })
}

fn render(view: &ClusterView) -> String {
    let mut text = String::new();
    let rate: f64 = view.nodes.iter().map(|node| node.measured.commands_per_second).sum();
    let without_leader =
        view.topology.shards.iter().filter(|shard| view.leader(shard.id).is_none()).count();
    let state = match without_leader {
        0 => "all shards have a leader".to_owned(),
        1 => "one shard has no leader".to_owned(),
        count => format!("{count} shards have no leader"),
    };
    let _ = writeln!(text, "{rate:.0} commands/s, {state}\n");
    text.push_str(&aligned(&nodes(view)));
    let mut list = |heading: [&str; 4], rows: Vec<[String; 4]>| {
        if !rows.is_empty() {
            let rows = rows.into_iter().take(SHOWN_MAX).map(|row| row.to_vec());
            let rows: Vec<Vec<String>> =
                std::iter::once(heading.map(String::from).to_vec()).chain(rows).collect();
            text.push('\n');
            text.push_str(&aligned(&rows));
        }
    };
    let hot = hottest(view).into_iter().map(|hot| {
        let (share, rate) = (hot.share * 100.0, hot.commands_per_second);
        [format!("{share:.1} %"), format!("{rate:.0}"), hot.shard.to_string(), hot.key]
    });
    list(["share", "commands/s", "shard", "hot key"], hot.collect());
    let spread = most_spread(view).into_iter().map(|spread| {
        let (share, rate) = (spread.share * 100.0, spread.per_second);
        [
            format!("{share:.1} %"),
            format!("{rate:.0}"),
            "many".to_owned(),
            format!("{}*", spread.prefix),
        ]
    });
    list(
        ["share", "transactions/s", "shard", "keys that a hash tag would keep together"],
        spread.collect(),
    );
    let big = biggest(view)
        .into_iter()
        .map(|big| [ByteSize(big.bytes).to_string(), big.kind, big.shard.to_string(), big.key]);
    list(["memory", "type", "shard", "big key"], big.collect());
    let slow = slowest(view).into_iter().map(|slow| {
        let ms = slow.us as f64 / 1_000.0;
        let age = view.at_ms.saturating_sub(slow.at_ms) / 1_000;
        [
            format!("{ms:.1} ms"),
            format!("{age} s ago"),
            slow.node.to_string(),
            slow.command.join(" "),
        ]
    });
    list(["time", "", "node", "slow command"], slow.collect());
    text
}

/// A row for each node.
fn nodes(view: &ClusterView) -> Vec<Vec<String>> {
    let headings = [
        "shard",
        "node",
        "clients at",
        "role",
        "commands/s",
        "p99 us",
        "keys",
        "memory",
        "lag",
        "clients",
        "health",
    ];
    let mut rows = vec![headings.map(String::from).to_vec()];
    for node in &view.nodes {
        let role = match view.leader(node.shard) {
            _ if node.status.is_err() => "-",
            Some(leader) if leader.node_id == node.node_id => "leader",
            _ => "follower",
        };
        let mut row = vec![node.shard.to_string(), node.node_id.to_string(), node.address.clone()];
        row.push(role.into());
        match &node.status {
            Ok(status) => row.extend([
                format!("{:.0}", node.measured.commands_per_second),
                format!("{:.0}", node.measured.p99_us),
                status.keys.to_string(),
                memory(status),
                node.lag(view.committed(node.shard)).to_string(),
                status.clients.to_string(),
            ]),
            Err(_) => row.extend(vec!["-".to_owned(); 6]),
        }
        row.push(node.health());
        rows.push(row);
    }
    rows
}

/// A node's memory, beside its limit if it has one.
fn memory(status: &StatusResponse) -> String {
    let used = ByteSize(status.memory_bytes);
    let setting = status.settings.iter().find(|setting| setting.name == Id::Maxmemory.row().name);
    match setting.and_then(|setting| setting.value.parse().ok()) {
        Some(0) | None => used.to_string(),
        Some(limit) => format!("{used} of {}", ByteSize(limit)),
    }
}

#[cfg(test)]
mod tests {
    use cluster::admin::AdminError;
    use cluster::admin::proto::{
        BigKey, Group, HotKey, MeasurementsResponse, NodeSetting, Replica, Shard, SlowCommand,
        SpreadPrefix, Topology, TransactionRates,
    };

    use super::*;
    use cluster::overview::SeenNode;

    fn node(node_id: u64, shard: u32, leader: u64) -> SeenNode {
        let group = Group { leader: Some(leader), committed: 90, applied: 88, ..Group::default() };
        let status = StatusResponse {
            node_id,
            ready: true,
            keys: 5,
            memory_bytes: 2_000_000,
            clients: 3,
            group: Some(group),
            ..StatusResponse::default()
        };
        let measured = MeasurementsResponse {
            commands_per_second: 1_000.0,
            p99_us: 12.0,
            hot_keys: vec![HotKey {
                key: (&b"a\x1b[2J\xff"[..]).into(),
                commands_per_second: 50.0,
                ..HotKey::default()
            }],
            big_keys: vec![BigKey {
                key: (&b"log"[..]).into(),
                r#type: "stream".into(),
                bytes: 70_000,
                ..BigKey::default()
            }],
            slow_commands: vec![SlowCommand {
                at_ms: 90_000,
                us: 12_345,
                arguments: vec![(&b"SORT"[..]).into(), (&b"log"[..]).into()],
            }],
            transactions: Some(TransactionRates {
                per_second: 40.0,
                prefixes: vec![SpreadPrefix { prefix: (&b"bull:"[..]).into(), per_second: 30.0 }],
                ..TransactionRates::default()
            }),
            ..MeasurementsResponse::default()
        };
        let address = format!("127.0.0.1:{}", 7_000 + node_id);
        let peer = format!("127.0.0.1:{}", 17_000 + node_id);
        SeenNode { shard, node_id, address, peer, status: Ok(status), measured }
    }

    #[test]
    fn the_top_output_matches_its_snapshot() {
        let shard = |id| Shard { id, replicas: vec![Replica::default()], ..Shard::default() };
        let mut dead = node(3, 1, 0);
        let address = dead.peer.parse().unwrap();
        dead.status = Err(AdminError::Unreachable { address, why: "connection refused".into() });
        dead.measured = MeasurementsResponse::default();
        let view = ClusterView {
            machines: Vec::new(),
            at_ms: 100_000,
            topology: Topology { shards: vec![shard(0), shard(1)], ..Topology::default() },
            nodes: vec![node(1, 0, 1), node(2, 0, 1), dead],
        };
        insta::assert_snapshot!("top", render(&view));
    }

    #[test]
    fn memory_stands_beside_its_limit() {
        let shown = |value: &str| {
            let limit =
                NodeSetting { name: "maxmemory".into(), value: value.into(), is_default: false };
            memory(&StatusResponse {
                memory_bytes: 2048,
                settings: vec![limit],
                ..Default::default()
            })
        };
        assert_eq!([shown("4096"), shown("0")], ["2.0 KiB of 4.0 KiB", "2.0 KiB"]);
    }
}
