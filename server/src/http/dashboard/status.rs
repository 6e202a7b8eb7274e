//! `/status.json`: the state of the cluster in numbers, without names of keys.

use cluster::admin::proto;
use cluster::overview::health::ClusterHealth;
use cluster::overview::in_doubt::{InDoubt, locked_keys};
use cluster::overview::keys::{biggest, hottest};
use cluster::overview::progress::Progress;
use cluster::overview::{ClusterView, SeenMachine, SeenNode};
use serde::Serialize;
use settings::Id;

use crate::admin_service::CELL_SLOTS;
use crate::node::Node;

#[derive(Serialize)]
struct Status<'a> {
    now_ms: u64,
    node: u64,
    cluster: Cluster<'a>,
    shards: Vec<Shard<'a>>,
    machines: Vec<Machine<'a>>,
    health: ClusterHealth,
    slots: Slots,
    types: Vec<TypeSize<'a>>,
    hot_keys: HotKeys,
    big_keys: BigKeys,
    backups: Vec<Backup>,
    transactions: Transactions,
    in_doubt: Vec<InDoubt>,
}

#[derive(Serialize)]
struct Cluster<'a> {
    id: &'a str,
    is_standalone: bool,
    epoch: u64,
    feature_level: u32,
    migration: Option<Progress>,
    wanted_replicas: Option<u32>,
}

#[derive(Serialize)]
struct Machine<'a> {
    address: &'a str,
    name: &'a str,
    zone: &'a str,
    state: &'static str,
    shards: Vec<u32>,
    leads: Vec<u32>,
}

#[derive(Serialize)]
struct Shard<'a> {
    id: u32,
    weight: u32,
    slots: u32,
    ranges: Vec<[u32; 2]>,
    leader: Option<u64>,
    keys: u64,
    memory_bytes: u64,
    memory_max_bytes: Option<u64>,
    commands_per_second: f64,
    replicas: Vec<Replica<'a>>,
}

#[derive(Serialize)]
struct Replica<'a> {
    node: u64,
    address: &'a str,
    role: &'static str,
    health: String,
    #[serde(flatten)]
    answer: Option<ReplicaAnswer<'a>>,
}

#[derive(Serialize)]
struct ReplicaAnswer<'a> {
    version: &'a str,
    certificate_warning: Option<&'a str>,
    lag_entries: u64,
    clients: u64,
    uptime_s: u64,
    commands_per_second: f64,
    p50_us: f64,
    p99_us: f64,
}

#[derive(Serialize)]
struct Slots {
    per_cell: usize,
    commands_per_second: Vec<f32>,
}

#[derive(Serialize)]
struct TypeSize<'a> {
    #[serde(rename = "type")]
    name: &'a str,
    keys: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct HotKeys {
    shares: Vec<f64>,
}

#[derive(Serialize)]
struct BigKeys {
    bytes: Vec<u64>,
}

#[derive(Serialize)]
struct Backup {
    shard: u32,
    keys_sent: u64,
    keys: u64,
}

/// Transactions across shards. Rates are sums, and times are those of the slowest node.
#[derive(Serialize)]
struct Transactions {
    per_second: f64,
    share: f64,
    p50_us: f64,
    p99_us: f64,
    lock_waits_per_second: f64,
    lock_wait_p99_us: f64,
}

/// `node` is the one that asked.
pub(super) fn json(node: &Node, view: &ClusterView) -> String {
    let ClusterView { at_ms, topology, nodes, machines } = view;
    let migration = topology.migration.as_ref().map(|moving| Progress::of(moving, *at_ms));
    let status = Status {
        now_ms: *at_ms,
        node: node.router.node_id(),
        cluster: Cluster {
            id: &topology.cluster_id,
            is_standalone: !node.mode().is_clustered(),
            epoch: topology.epoch,
            feature_level: view.answers().map(|answer| answer.level).min().unwrap_or(0),
            migration,
            wanted_replicas: topology.fleet.as_ref().map(|fleet| fleet.replicas),
        },
        machines: machines.iter().map(|seen| machine(seen, view)).collect(),
        shards: topology.shards.iter().map(|shard| of_shard(shard, view)).collect(),
        health: ClusterHealth::of(view.answers()),
        slots: slots(nodes),
        types: types(nodes),
        hot_keys: HotKeys { shares: hottest(view).iter().map(|hot| hot.share).collect() },
        big_keys: BigKeys { bytes: biggest(view).iter().map(|big| big.bytes).collect() },
        backups: backups(nodes),
        transactions: transactions(nodes),
        in_doubt: locked_keys(view.answers()).into_iter().map(|locked| locked.in_doubt).collect(),
    };
    serde_json::to_string(&status).expect("it has only text keys")
}

fn machine<'a>(
    SeenMachine { machine, address, is_alive }: &'a SeenMachine,
    view: &ClusterView,
) -> Machine<'a> {
    let leads = |shard: &u32| {
        let seat = machine.seat_id(*shard).map(|(_, client)| client.to_string());
        view.leader(*shard).is_some_and(|leader| Some(&leader.address) == seat.as_ref())
    };
    Machine {
        address,
        name: &machine.name,
        zone: &machine.zone,
        state: machine.state_in_words(*is_alive),
        shards: machine.seats.keys().copied().collect(),
        leads: machine.seats.keys().copied().filter(leads).collect(),
    }
}

/// A shard with its replicas. Its size is that of its leader, or of any replica if there is none.
fn of_shard<'a>(shard: &'a proto::Shard, view: &'a ClusterView) -> Shard<'a> {
    let (replicas, leader) = (view.replicas(shard.id), view.leader(shard.id));
    let sized = leader.or_else(|| replicas.iter().find(|node| node.status.is_ok()).copied());
    let size = sized.and_then(|node| node.status.as_ref().ok());
    let committed = view.committed(shard.id);
    let rate = |node: &&SeenNode| node.measured.commands_per_second;
    Shard {
        id: shard.id,
        weight: shard.weight,
        slots: shard.slots.iter().map(|range| range.last - range.first + 1).sum(),
        ranges: shard.slots.iter().map(|range| [range.first, range.last]).collect(),
        leader: leader.map(|leader| leader.node_id),
        keys: size.map_or(0, |size| size.keys),
        memory_bytes: size.map_or(0, |size| size.memory_bytes),
        memory_max_bytes: size.and_then(maxmemory),
        commands_per_second: replicas.iter().map(rate).sum(),
        replicas: replicas.iter().map(|node| replica(node, leader, committed)).collect(),
    }
}

/// A node's setting `maxmemory`; `None`: there is no limit, or its version does not report settings.
fn maxmemory(status: &proto::StatusResponse) -> Option<u64> {
    let setting =
        status.settings.iter().find(|setting| setting.name == Id::Maxmemory.row().name)?;
    setting.value.parse().ok().filter(|bytes| *bytes > 0)
}

fn replica<'a>(node: &'a SeenNode, leader: Option<&SeenNode>, committed: u64) -> Replica<'a> {
    let role = match (&node.status, leader) {
        (Err(_), _) => "unreachable",
        (Ok(_), Some(leader)) if leader.node_id == node.node_id => "leader",
        (Ok(_), _) => "follower",
    };
    let answer = node.status.as_ref().ok().map(|status| ReplicaAnswer {
        version: &status.version,
        certificate_warning: Some(&*status.certificate_warning).filter(|text| !text.is_empty()),
        lag_entries: node.lag(committed),
        clients: status.clients,
        uptime_s: status.uptime_ms / 1_000,
        commands_per_second: node.measured.commands_per_second,
        p50_us: node.measured.p50_us,
        p99_us: node.measured.p99_us,
    });
    Replica { node: node.node_id, address: &node.address, role, health: node.health(), answer }
}

fn slots(nodes: &[SeenNode]) -> Slots {
    let mut cells = vec![0.0; usize::from(keyspace::slot::SLOTS) / CELL_SLOTS];
    for node in nodes {
        cells.iter_mut().zip(&node.measured.cells).for_each(|(sum, cell)| *sum += cell);
    }
    Slots { per_cell: CELL_SLOTS, commands_per_second: cells }
}

/// The sizes of all types, each shard's as its leader knows them.
fn types(nodes: &[SeenNode]) -> Vec<TypeSize<'_>> {
    let mut types: Vec<TypeSize<'_>> = Vec::new();
    for size in nodes.iter().filter(|node| node.leads()).flat_map(|node| &node.measured.types) {
        match types.iter_mut().find(|sum| sum.name == size.r#type) {
            Some(sum) => (sum.keys, sum.bytes) = (sum.keys + size.keys, sum.bytes + size.bytes),
            None => {
                types.push(TypeSize { name: &size.r#type, keys: size.keys, bytes: size.bytes });
            }
        }
    }
    types.sort_by_key(|size| std::cmp::Reverse(size.bytes));
    types
}

fn backups(nodes: &[SeenNode]) -> Vec<Backup> {
    let running = nodes.iter().filter_map(|node| Some((node.shard, node.measured.backup?)));
    running
        .map(|(shard, backup)| Backup { shard, keys_sent: backup.keys_sent, keys: backup.keys })
        .collect()
}

fn transactions(nodes: &[SeenNode]) -> Transactions {
    type Field = fn(&proto::TransactionRates) -> f64;
    let all =
        |of: Field| nodes.iter().filter_map(|node| node.measured.transactions.as_ref()).map(of);
    // The sum of no floats is -0.
    let sum = |of: Field| all(of).fold(0.0, |sum, value| sum + value);
    let max = |of: Field| all(of).fold(0.0, f64::max);
    let per_second = sum(|rates| rates.per_second);
    let commands = sum(|rates| rates.client_commands_per_second);
    Transactions {
        per_second,
        share: if commands > 0.0 { (per_second / commands).min(1.0) } else { 0.0 },
        p50_us: max(|rates| rates.p50_us),
        p99_us: max(|rates| rates.p99_us),
        lock_waits_per_second: sum(|rates| rates.lock_waits_per_second),
        lock_wait_p99_us: max(|rates| rates.lock_wait_p99_us),
    }
}
