//! `/metrics` in Prometheus' text format.
//!
//! Labels never contain names of keys or clients, so that the number of series is bounded.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::topology::Migration;
use settings::files;
use shard::ClockCheck;
use shard::MoveProgress;

use crate::node::Node;
use crate::readiness;

/// A metric's Prometheus type.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Only increases, from 0 when the process starts.
    Counter,
    /// Increases and decreases.
    Gauge,
}

/// One metric with its value and metadata.
#[derive(Clone, Copy, Debug)]
pub(super) struct Metric {
    name: &'static str,
    kind: Kind,
    help: &'static str,
    value: f64,
}

/// All metrics of the node at one moment, with its labels.
#[derive(Debug)]
pub(super) struct Sample {
    /// The node's shard and id; `None`: it does not have them yet.
    assignment: Option<(u32, u64)>,
    metrics: Vec<Metric>,
    /// The archives' addresses, and until when each has all writes of the shard, in Unix milliseconds.
    archives: Vec<(String, u64)>,
}

/// Collects all metrics.
pub(super) fn sample(node: &Node) -> Sample {
    let mut metrics = counters(node);
    metrics.extend(gauges(node));
    metrics.extend(accidents(node));
    metrics.extend(disk(node));
    metrics.extend(certificate(node));
    if node.mode().is_clustered() {
        metrics.extend(topology(node));
        metrics.extend(replicas(node));
        metrics.extend(moves(node));
        metrics.extend(comparisons(node));
        metrics.extend(transactions(node));
    }
    let assignment = Some((node.shard.id(), node.router.node_id()));
    Sample { assignment, metrics, archives: node.archives() }
}

/// The metrics of a node that does not serve clients yet.
pub(super) fn sample_starting(assignment: Option<(u32, u64)>) -> Sample {
    let mut metrics = vec![loading(true)];
    if assignment.is_some() {
        // Alerts add up the leaders of a shard, of which all replicas may be loading.
        metrics.push(has_leader(false));
    }
    Sample { assignment, metrics, archives: Vec::new() }
}

/// The metrics of a machine itself.
pub(super) fn sample_machine(is_ready: bool, replicas: usize, stopped: usize) -> Sample {
    let gauge =
        |name, help, value: usize| Metric { name, kind: Kind::Gauge, help, value: value as f64 };
    let metrics = vec![
        gauge(
            "ringfort_machine_ready",
            "Whether this machine's /readyz answers 200.",
            is_ready.into(),
        ),
        gauge("ringfort_machine_replicas", "Replicas that this machine is to run.", replicas),
        gauge(
            "ringfort_machine_replicas_stopped",
            "Replicas of this machine that have failed.",
            stopped,
        ),
    ];
    Sample { assignment: None, metrics, archives: Vec::new() }
}

impl Sample {
    /// Adds the metrics of the process, which a page has once.
    pub(super) fn with_process(mut self) -> Sample {
        self.metrics.extend(process());
        self
    }
}

fn loading(is_loading: bool) -> Metric {
    Metric {
        name: "ringfort_loading",
        kind: Kind::Gauge,
        help: "Whether the node loads its data, or waits for its place in a cluster.",
        value: f64::from(u8::from(is_loading)),
    }
}

fn has_leader(has_leader: bool) -> Metric {
    Metric {
        name: "ringfort_raft_has_leader",
        kind: Kind::Gauge,
        help: "Whether this replica leads with a quorum, or receives heartbeats from a leader.",
        value: f64::from(u8::from(has_leader)),
    }
}

fn counter(name: &'static str, help: &'static str, value: &AtomicU64) -> Metric {
    Metric { name, kind: Kind::Counter, help, value: value.load(Ordering::Relaxed) as f64 }
}

fn counters(node: &Node) -> Vec<Metric> {
    let stats = &node.metrics.stats;
    vec![
        counter("ringfort_connections_total", "Clients accepted.", &stats.connections),
        counter(
            "ringfort_connections_refused_total",
            "Clients refused at maxclients.",
            &stats.connections_refused,
        ),
        counter(
            "ringfort_commands_total",
            "Commands run for clients of this node.",
            &stats.commands,
        ),
        counter(
            "ringfort_client_input_bytes_total",
            "Bytes read from clients.",
            &stats.input_bytes,
        ),
        counter(
            "ringfort_client_output_bytes_total",
            "Bytes written to clients.",
            &stats.output_bytes,
        ),
        Metric {
            name: "ringfort_errors_total",
            kind: Kind::Counter,
            help: "Error replies sent to clients.",
            value: node.metrics.errors.total() as f64,
        },
        counter(
            "ringfort_forwarded_total",
            "Requests forwarded to another node.",
            &stats.forwarded,
        ),
        counter("ringfort_raft_entries_applied_total", "Log entries applied.", &stats.entries),
        counter("ringfort_writes_applied_total", "Commands applied from the log.", &stats.writes),
        counter(
            "ringfort_expired_keys_total",
            "Keys that this node deleted as leader because they had expired.",
            &stats.expired,
        ),
        counter(
            "ringfort_evicted_keys_total",
            "Keys that this node evicted as leader to free memory.",
            &stats.evicted,
        ),
    ]
}

fn gauges(node: &Node) -> Vec<Metric> {
    let group = node.shard.group().status();
    let gauge =
        |name, help, value: u64| Metric { name, kind: Kind::Gauge, help, value: value as f64 };
    let all = |count: &dyn Fn(u8) -> usize| {
        (0..node.shard.keyspace().databases()).map(|db| count(db) as u64).sum()
    };
    let keyspace = node.shard.keyspace();
    let uptime_ms = node.router.uptime_ms();
    let leads = u64::from(group.leader == Some(node.router.node_id()));
    let [index_bytes, unlinked_vectors] = index_gauges(node);
    vec![
        gauge("ringfort_connected_clients", "Clients connected.", node.clients.len() as u64),
        gauge(
            "ringfort_blocked_clients",
            "Clients blocked in BLPOP and similar commands.",
            node.blocked_clients(),
        ),
        gauge("ringfort_keys", "Keys.", all(&|db| keyspace.len(db))),
        gauge(
            "ringfort_keys_with_ttl",
            "Keys with a time to live.",
            all(&|db| keyspace.volatile_len(db)),
        ),
        gauge(
            "ringfort_memory_used_bytes",
            "Bytes of data, as compared with maxmemory.",
            keyspace.data_bytes() as u64,
        ),
        gauge(
            "ringfort_memory_max_bytes",
            "The setting maxmemory; 0 is no limit.",
            node.config.settings.maxmemory_bytes(),
        ),
        gauge(
            "ringfort_once_replies_bytes",
            "Bytes of the replies that ONCE keeps.",
            keyspace.kept_replies_bytes() as u64,
        ),
        gauge(
            "ringfort_standby_replies_bytes",
            "Bytes of the replies that this replica keeps in case they do not reach the client's node.",
            node.shard.witnessed_bytes() as u64,
        ),
        index_bytes,
        unlinked_vectors,
        gauge("ringfort_raft_term", "The current term.", group.term),
        gauge("ringfort_raft_is_leader", "Whether this replica leads.", leads),
        has_leader(readiness::has_working_leader(node.shard.group())),
        gauge("ringfort_raft_last_log_index", "The last entry in the log.", group.last_log),
        gauge(
            "ringfort_raft_committed_index",
            "The last entry known to be committed.",
            group.committed,
        ),
        gauge("ringfort_raft_applied_index", "The last entry applied.", group.applied),
        gauge(
            "ringfort_raft_lag_entries",
            "Entries that the shard has committed and this replica has not applied.",
            node.shard.group().lag(),
        ),
        gauge(
            "ringfort_raft_checkpoint_index",
            "The last entry in the checkpoint.",
            group.checkpoint,
        ),
        gauge("ringfort_raft_purged_index", "The last entry purged from the log.", group.purged),
        gauge("ringfort_uptime_seconds", "Seconds since the start.", uptime_ms / 1000),
        loading(false),
    ]
}

fn index_gauges(node: &Node) -> [Metric; 2] {
    let keyspace = node.shard.keyspace();
    let unlinked: u64 =
        keyspace.live_indexes().iter().map(|it| it.statistics().unlinked_vectors).sum();
    [
        (
            "ringfort_index_bytes",
            "The part of the used memory that search indexes take.",
            keyspace.index_bytes() as f64,
        ),
        (
            "ringfort_index_unlinked_vectors",
            "Vectors that wait for their graph, and that queries compare one by one.",
            unlinked as f64,
        ),
    ]
    .map(|(name, help, value)| Metric { name, kind: Kind::Gauge, help, value })
}

/// What shows an accident: a wrong clock, a disk that hangs, a wrong data folder.
fn accidents(node: &Node) -> [Metric; 4] {
    let gauge = |name, help, value: f64| Metric { name, kind: Kind::Gauge, help, value };
    let (clocks, group) = (ClockCheck::of(&node.shard), node.shard.group());
    [
        gauge(
            "ringfort_clock_offset_seconds",
            "How far this node's clock is ahead of its shard's; 0 within a second.",
            clocks.own_ahead_ms as f64 / 1000.0,
        ),
        gauge(
            "ringfort_log_time_ahead_seconds",
            "How far the time of the log is ahead of the shard's clocks, so that no key expires.",
            clocks.log_ahead_ms as f64 / 1000.0,
        ),
        gauge(
            "ringfort_disk_hangs",
            "Whether the log has waited for the disk for seconds.",
            u8::from(group.disk_hangs()).into(),
        ),
        gauge(
            "ringfort_foreign_nodes",
            "Running nodes that belong to another cluster of this name.",
            group.strangers().len() as f64,
        ),
    ]
}

fn disk(node: &Node) -> [Metric; 4] {
    let gauge =
        |name, help, value: u64| Metric { name, kind: Kind::Gauge, help, value: value as f64 };
    let room = node.shard.group().disk_room();
    [
        gauge(
            "ringfort_disk_free_bytes",
            "Free bytes on the disk of the data folder.",
            room.free_bytes,
        ),
        gauge(
            "ringfort_disk_needed_bytes",
            "Bytes that must be free for the next checkpoints of this process.",
            room.needed_bytes,
        ),
        gauge(
            "ringfort_disk_low",
            "Whether the disk is too small for the data to grow much.",
            room.is_low.into(),
        ),
        gauge("ringfort_disk_full", "Whether less is free than is needed.", room.is_full.into()),
    ]
}

fn certificate(node: &Node) -> Option<Metric> {
    let ends_at_s = node.config.tls.as_ref()?.ends_at_s()?;
    Some(Metric {
        name: "ringfort_certificate_expiry_timestamp_seconds",
        kind: Kind::Gauge,
        help: "When this node's certificate expires, in Unix time.",
        value: ends_at_s as f64,
    })
}

/// Process statistics from the operating system, under the names that Prometheus' client libraries
/// use. Without procfs, most are missing.
fn process() -> impl Iterator<Item = Metric> {
    let resident = Some(base::resident_bytes()).filter(|bytes| *bytes > 0);
    let open = std::fs::read_dir("/proc/self/fd").map(|files| files.count() as u64).ok();
    let gauge = |name, help, value: Option<u64>| {
        value.map(|value| Metric { name, kind: Kind::Gauge, help, value: value as f64 })
    };
    let all = [
        gauge("process_resident_memory_bytes", "Resident memory.", resident),
        gauge("process_open_fds", "Open file descriptors, including client connections.", open),
        gauge("process_max_fds", "Limit of open file descriptors.", files::limit()),
    ];
    all.into_iter().flatten()
}

/// The last topology that this node received, and the progress of the whole migration.
fn topology(node: &Node) -> Vec<Metric> {
    let topology = node.router.topology();
    let (slots, resolved) = topology.migration().map_or((0, 0), Migration::progress);
    let is_confirmed = f64::from(u8::from(node.router.meta().topology.is_confirmed()));
    let leads = node.router.meta().host().is_some_and(|host| host.group.leads());
    let leads = f64::from(u8::from(leads));
    let gauge = |name, help, value: f64| Metric { name, kind: Kind::Gauge, help, value };
    vec![
        gauge(
            "ringfort_topology_epoch",
            "Version of the topology: its number of changes.",
            topology.epoch() as f64,
        ),
        gauge(
            "ringfort_topology_heard",
            "Whether the meta group has confirmed the topology since the start.",
            is_confirmed,
        ),
        gauge("ringfort_meta_is_leader", "Whether this node leads the meta group.", leads),
        gauge("ringfort_shards", "Shards of the cluster.", topology.shards().len() as f64),
        gauge(
            "ringfort_migration_slots",
            "Slots to move in the current migration; 0 without one.",
            slots as f64,
        ),
        gauge(
            "ringfort_migration_slots_done",
            "Slots of the current migration that have moved.",
            resolved as f64,
        ),
    ]
}

/// How many replicas its shard has, and is to have.
fn replicas(node: &Node) -> Vec<Metric> {
    let topology = node.router.topology();
    let replicas = topology.shard(node.shard.id()).map_or(0, |shard| shard.replicas.len());
    let wanted = topology.fleet().map_or(replicas, |fleet| fleet.replicas as usize);
    let machines = topology.fleet().map_or(0, |fleet| fleet.active().count());
    let gauge =
        |name, help, value: usize| Metric { name, kind: Kind::Gauge, help, value: value as f64 };
    vec![
        gauge(
            "ringfort_replicas",
            "Replicas of this node's shard, whether they run or not.",
            replicas,
        ),
        gauge("ringfort_replicas_wanted", "Replicas that this node's shard is to have.", wanted),
        gauge(
            "ringfort_machines",
            "Machines of the cluster; 0 without `ringfort start`.",
            machines,
        ),
    ]
}

/// Slots that this node's shard sends and receives.
fn moves(node: &Node) -> Vec<Metric> {
    let MoveProgress { slots_total, done, flights, totals, .. } = node.shard.status().moves;
    let metric = |kind| move |name, help, value: f64| Metric { name, kind, help, value };
    let (counter, gauge) = (metric(Kind::Counter), metric(Kind::Gauge));
    let seconds = |us: u64| us as f64 / 1e6;
    vec![
        counter("ringfort_moves_total", "Moves of slots to other shards.", totals.moves as f64),
        counter(
            "ringfort_moves_failed_total",
            "Failed attempts to move slots.",
            totals.failed_attempts as f64,
        ),
        counter("ringfort_slots_given_total", "Slots moved to other shards.", totals.slots as f64),
        counter(
            "ringfort_slots_given_keys_total",
            "Keys in slots moved to other shards.",
            totals.keys as f64,
        ),
        counter(
            "ringfort_slots_given_bytes_total",
            "Bytes sent for slots moved to other shards.",
            totals.bytes as f64,
        ),
        counter(
            "ringfort_slot_freezes_total",
            "Times that writes were held back to hand over slots.",
            totals.freezes as f64,
        ),
        counter(
            "ringfort_slot_freeze_seconds_total",
            "Total time that writes were held back.",
            seconds(totals.frozen_us),
        ),
        gauge(
            "ringfort_slot_freeze_seconds_max",
            "Longest time that writes were held back.",
            seconds(totals.frozen_us_max),
        ),
        gauge(
            "ringfort_slots_to_give",
            "Slots still to be moved to other shards.",
            slots_total.saturating_sub(done.slots) as f64,
        ),
        gauge("ringfort_moves_in_flight", "Moves in flight.", flights.len() as f64),
        gauge(
            "ringfort_slots_coming_bytes",
            "Bytes received of slots that this shard does not serve yet.",
            node.shard.status().incoming_bytes as f64,
        ),
        counter(
            "ringfort_slots_foreign_writes_total",
            "Logged writes to slots that the shard did not own; must be 0.",
            node.shard.status().foreign_writes as f64,
        ),
    ]
}

/// Comparisons of this replica's data with the other replicas'.
fn comparisons(node: &Node) -> [Metric; 4] {
    let metric = |kind, name, help, value: u64| Metric { name, kind, help, value: value as f64 };
    let differs = !node.shard.status().difference.is_empty();
    let has_peers = node.shard.group().status().voters.len() > 1;
    [
        metric(
            Kind::Gauge,
            "ringfort_replica_comparison_age_seconds",
            "Seconds since this replica's last comparison, or its start; 0 for a shard's only replica.",
            if has_peers { node.shard.status().comparison_age_ms / 1000 } else { 0 },
        ),
        metric(
            Kind::Gauge,
            "ringfort_replica_differs",
            "Whether this replica's data differs from the other replicas'; must be 0.",
            differs.into(),
        ),
        metric(
            Kind::Counter,
            "ringfort_replica_comparisons_total",
            "Comparisons of this replica's data with the other replicas'.",
            node.shard.status().comparisons,
        ),
        metric(
            Kind::Counter,
            "ringfort_replica_slots_digested_total",
            "Slots digested for comparisons because they had changed.",
            node.shard.status().digested_slots,
        ),
    ]
}

/// Transactions across shards. Their times are among the histograms.
fn transactions(node: &Node) -> Vec<Metric> {
    let stats = &node.metrics.transactions;
    vec![
        counter(
            "ringfort_cross_shard_transactions_total",
            "Commands, scripts and EXECs of this node's clients that were executed on several shards.",
            &stats.executed,
        ),
        counter(
            "ringfort_cross_shard_transactions_failed_total",
            "Transactions across shards that were refused, or whose outcome is unknown.",
            &stats.failed,
        ),
        counter(
            "ringfort_cross_shard_batches_total",
            "Batches in which this node executed transactions across shards.",
            &stats.batches,
        ),
        counter(
            "ringfort_cross_shard_batches_aborted_total",
            "Batches that were aborted; their transactions ran again.",
            &stats.aborted_batches,
        ),
        counter(
            "ringfort_cross_shard_batches_mispredicted_total",
            "Aborted batches in which a leader replied otherwise than a replica had predicted.",
            &stats.mispredicted_batches,
        ),
        counter(
            "ringfort_cross_shard_steps_total",
            "Requests that this node sent to leaders for batches, blocked clients and watches.",
            &stats.steps,
        ),
        counter(
            "ringfort_cross_shard_batches_resolved_total",
            "Prepared batches that this node finished after asking the shard that decides them.",
            &stats.resolved,
        ),
        Metric {
            name: "ringfort_cross_shard_batches_in_doubt",
            kind: Kind::Gauge,
            help: "Prepared batches that have kept their keys locked for more than half a second.",
            value: node.shard.batches_in_doubt().len() as f64,
        },
    ]
}

/// Renders the page.
pub(super) fn page(sample: &Sample) -> String {
    let Sample { assignment, metrics, archives } = sample;
    let labels = assignment.map(|(shard, node)| format!("shard=\"{shard}\",node=\"{node}\""));
    let labels = labels.unwrap_or_default();
    let mut page = String::new();
    let mut line = |text: std::fmt::Arguments<'_>| {
        writeln!(page, "{text}").expect("a String takes everything");
    };
    line(format_args!("# HELP ringfort_build_info The version of this node."));
    line(format_args!("# TYPE ringfort_build_info gauge"));
    let version = env!("CARGO_PKG_VERSION");
    let more = if labels.is_empty() { "" } else { "," };
    line(format_args!("ringfort_build_info{{{labels}{more}version=\"{version}\"}} 1"));
    for Metric { name, kind, help, value } in metrics {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        line(format_args!("# HELP {name} {help}"));
        line(format_args!("# TYPE {name} {kind}"));
        line(format_args!("{name}{{{labels}}} {value}"));
    }
    // One line for each backup, and none without any.
    let name = "ringfort_archived_until_seconds";
    let help = "Unix time until which the backup at this address has all writes of the shard.";
    line(format_args!("# HELP {name} {help}"));
    line(format_args!("# TYPE {name} gauge"));
    for (address, until_ms) in archives {
        let address = address.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        line(format_args!("{name}{{{labels},archive=\"{address}\"}} {}", until_ms / 1_000));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_metric_has_help_type_and_value() {
        let metric = |name, kind, value| Metric { name, kind, help: "Things.", value };
        let metrics =
            vec![metric("a_total", Kind::Counter, 9_000_000_000.0), metric("b", Kind::Gauge, 0.0)];
        // Rust would escape the combining accent.
        let archives = vec![("s3://b/\"e\u{301}\"".to_owned(), 9_999)];
        let page = page(&Sample { assignment: Some((2, 7)), metrics, archives });
        let expected = "# HELP a_total Things.\n# TYPE a_total counter\n\
                        a_total{shard=\"2\",node=\"7\"} 9000000000\n\
                        # HELP b Things.\n# TYPE b gauge\nb{shard=\"2\",node=\"7\"} 0\n\
                        # HELP ringfort_archived_until_seconds Unix time until which the backup at \
                        this address has all writes of the shard.\n\
                        # TYPE ringfort_archived_until_seconds gauge\n\
                        ringfort_archived_until_seconds{shard=\"2\",node=\"7\",\
                        archive=\"s3://b/\\\"e\u{301}\\\"\"} 9\n";
        assert!(page.ends_with(expected), "{page}");
        assert!(page.starts_with("# HELP ringfort_build_info "), "{page}");
    }
}
