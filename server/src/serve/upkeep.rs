//! The server's periodic tasks. Those of the shard and of the cluster are started by the router.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{tick, unix_ms};
use cluster::topology::Topology;
use metrics::stats::Stats;
use tls::Credentials;
use tokio::task::spawn_blocking;

use crate::node::history::{self, PendingWrite, Record};
use crate::node::{Node, Throughput};
use crate::process::stalls;
use crate::{sentinel, shared_config, tracking};

/// Starts the tasks that every node needs.
pub(super) fn start(node: &Arc<Node>) {
    node.router.start_upkeep(node.tasks.supervisor());
    if let Some(cluster) = &node.config.cluster {
        let contacts = cluster.join.iter().map(|contact| contact.node_id).collect();
        start_for_cluster(node, node.config.topology(node.bound), contacts);
    }
    node.tasks.spawn(close_idle(node.clone()));
    node.tasks.spawn(super::memory_watch::run(node.clone()));
    // A machine follows the certificates that its nodes share.
    if let Some(credentials) = node.config.tls.as_ref().filter(|_| !node.host.is_machine()) {
        node.tasks.spawn(Credentials::follow(Arc::downgrade(credentials)));
    }
    node.tasks.spawn(sample_throughput(node.clone()));
}

/// Starts those of a cluster's node. See [`routing::Router::start_cluster_upkeep`].
pub(super) fn start_for_cluster(node: &Arc<Node>, configured: Topology, contacts: Vec<u64>) {
    node.router.start_cluster_upkeep(configured, contacts, node.tasks.supervisor());
    if node.pubsub.post.has_subscribers() {
        // A standalone node has grown.
        node.pubsub.post.keep_links();
    }
    node.tasks.spawn(shared_config::follow(node.clone()));
    node.tasks.spawn(shared_config::keep_fresh(node.clone()));
    node.tasks.spawn(shared_config::settings::keep_reporting_file(node.clone()));
    node.tasks.spawn(keep_resolved_names(node.clone()));
    node.tasks.spawn(sentinel::announce(node.clone()));
    node.tasks.spawn(tracking::follow_other_shards(node.tracking.clone(), node.router.clone()));
}

/// Starts the tasks that only feed the dashboard. The simulation runs without them.
pub(super) fn start_for_dashboard(node: &Arc<Node>) {
    if !node.router.is_gateway() {
        node.tasks.spawn(count_small_store(node.clone()));
        node.tasks.spawn(record_history(node.clone()));
    }
}

/// Lets the process measure its stalls, once it has peers to be compared with. The simulation has no thread for that.
pub(super) async fn measure_stalls(node: Arc<Node>) {
    let (mut topologies, host) = (node.router.meta().topology.changes(), &node.host);
    if topologies.wait_for(|it| it.replicas().count() > 1).await.is_ok() {
        host.measures_stalls.call_once(|| match host.threads.probes() {
            Ok(thread) => drop(thread.spawn(stalls::measure(host.hub.health().clone()))),
            Err(error) => tracing::warn!("pauses of this process are not measured: {error}"),
        });
    }
}

/// Stores the other nodes' addresses, for a start while DNS is down.
async fn keep_resolved_names(node: Arc<Node>) {
    let resolver = tls::Resolver::current();
    let mut changes = resolver.changes();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let resolved = resolver.remembered();
        if let Err(error) = node.record().save(|state| state.resolved = resolved).await {
            tracing::warn!("the other nodes' addresses are not stored: {error}");
        }
    }
}

/// Closes clients that have been idle for longer than the setting `timeout`.
async fn close_idle(node: Arc<Node>) {
    loop {
        tick(Duration::from_secs(1)).await;
        let seconds = node.config.settings.timeout_seconds();
        if seconds == 0 {
            continue;
        }
        let now_ms = unix_ms();
        for client in node.clients.all() {
            if client.is_in_turn() || client.monitors.load(Ordering::Relaxed) {
                // A client whose request is being served is not idle: its idle time starts after
                // the reply.
                client.last_active_ms.store(now_ms, Ordering::Relaxed);
                continue;
            }
            let idle_ms = now_ms.saturating_sub(client.last_active_ms.load(Ordering::Relaxed));
            // Blocked clients and subscribers are expected to send nothing.
            let expected = client.is_blocked() || client.listens();
            if idle_ms > seconds.saturating_mul(1000) && !expected {
                client.close_after_replies();
            }
        }
    }
}

/// Measures the throughput every second.
async fn sample_throughput(node: Arc<Node>) {
    let mut before = [0; 3];
    loop {
        tick(Duration::from_secs(1)).await;
        node.saved();
        node.metrics.tick();
        let Stats { commands, input_bytes, output_bytes, .. } = &node.metrics.stats;
        let now = [commands, input_bytes, output_bytes].map(|n| n.load(Ordering::Relaxed));
        let Throughput { commands, input_bytes, output_bytes } = &node.throughput;
        for ((throughput, now), before) in
            [commands, input_bytes, output_bytes].into_iter().zip(now).zip(&mut before)
        {
            // Less than before: the counters were reset.
            throughput.store(now.checked_sub(*before).unwrap_or(now), Ordering::Relaxed);
            *before = now;
        }
    }
}

/// Counts the keys of a small store by type every ten seconds. A larger one is counted by its checkpoints, of which a
/// small one has few.
async fn count_small_store(node: Arc<Node>) {
    /// Takes some ten milliseconds.
    const KEYS_MAX: usize = 100_000;
    let mut counted_at = None;
    loop {
        let (keyspace, applied) = (node.shard.keyspace().clone(), node.shard.group().applied());
        let keys: usize = (0..keyspace.databases()).map(|db| keyspace.len(db)).sum();
        if keys <= KEYS_MAX && counted_at.replace(applied) != Some(applied) {
            chore(&node, move || keyspace.take_census()).await;
        }
        tick(Duration::from_secs(10)).await;
    }
}

/// Runs work that blocks, after that of the other nodes of the process.
async fn chore<T: Send + 'static>(node: &Node, work: impl FnOnce() -> T + Send + 'static) -> T {
    let _turn = node.host.chores.lock().await;
    spawn_blocking(work).await.expect("a panic ends the process")
}

/// Records the node's history. Without its files, it is kept in memory.
async fn record_history(node: Arc<Node>) {
    let opening = node.clone();
    let opened = chore(&node, move || opening.history.open(&opening.config.data_dir));
    if let Err(error) = opened.await {
        tracing::warn!("cannot keep the history for the dashboard: {error}");
    }
    let mut is_writable = true;
    loop {
        tick(history::INTERVAL).await;
        let writes = node.history.add(measure(&node));
        // Waits for a slow disk, so that writes never queue up.
        let written = chore(&node, || writes.into_iter().try_for_each(PendingWrite::write)).await;
        if let Err(error) = &written
            && is_writable
        {
            tracing::warn!("cannot write the history for the dashboard: {error}");
        }
        is_writable = written.is_ok();
    }
}

fn measure(node: &Node) -> Record {
    let recent = node.metrics.recent();
    Record {
        at_ms: unix_ms(),
        memory_bytes: node.shard.keyspace().memory_bytes() as u64,
        commands_per_second: recent.rate as f32,
        p99_us: recent.times.percentile(99.0) as f32 / 1_000.0,
        clients: u32::try_from(node.clients.len()).unwrap_or(u32::MAX),
        leads: node.shard.group().leads(),
    }
}
