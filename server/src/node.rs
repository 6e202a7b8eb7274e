//! The running node: what its clients' side shares, beside the replica of a shard.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::Supervisor;
use base::unix_ms;
use futures::FutureExt;
use futures::future::BoxFuture;
use metrics::Metrics;
use metrics::stats::Stats;
use parking_lot::Mutex;
use resp::Reply;
use routing::Router;
use routing::{LocalClients, RequestGrouping};
use shard::ClockCheck;
use shard::Shard;

use crate::acl::Acl;
use crate::archive_times::ArchiveTimes;
use crate::config::Config;
use crate::drain::Drain;
use crate::history::History;
use crate::keyspace_notifications::KeyspaceNotifications;
use crate::listener::Bound;
use crate::monitor::Monitors;
use crate::pause::Pause;
use crate::pubsub::{ClusterBroadcast, Kind, PubSub};
use crate::redirect::redirection;
use crate::session::Clients;
use crate::shared_settings::SharedSettingsState;
use crate::tracking::Tracking;

/// One process: one replica of one shard.
pub struct Node {
    /// Its replica of its shard.
    pub shard: Arc<Shard>,
    /// Gets requests to the leaders of all shards.
    pub router: Arc<Router>,
    /// Its background tasks.
    pub tasks: Supervisor,
    /// CLIENT PAUSE.
    pub pause: Pause,
    /// Unix time in milliseconds when it started.
    pub started_at_ms: u64,
    /// What it was started with; `config.settings` may change at run time.
    pub config: Config,
    /// The addresses it listens on.
    pub bound: Bound,
    /// Whether clients can connect.
    pub is_open: AtomicBool,
    /// Whether the node is being taken out of service.
    pub drain: Drain,
    /// Users and their permissions.
    pub acl: Acl,
    /// Its side of the settings that belong to the cluster.
    pub shared_settings: SharedSettingsState,
    /// Connected clients.
    pub clients: Clients,
    /// Pub/sub subscriptions.
    pub pubsub: Arc<PubSub>,
    /// Keyspace notifications.
    pub notices: Arc<KeyspaceNotifications>,
    /// Which clients may have cached which keys.
    pub tracking: Arc<Tracking>,
    /// Clients that run MONITOR.
    pub monitors: Arc<Monitors>,
    /// Sends published messages to the other nodes.
    pub cluster_broadcast: ClusterBroadcast,
    /// What it counts and times.
    pub metrics: Arc<Metrics>,
    /// The last checkpoint, and when this node noticed it.
    pub last_save: Mutex<LastCheckpoint>,
    /// Throughput of the last second.
    pub throughput: Throughput,
    /// Keys sent by the backup that runs, if one does.
    pub backup: Mutex<Weak<AtomicU64>>,
    /// Until when archives have all writes of the shard, as their backups told this node.
    pub archives: ArchiveTimes,
    /// What it has measured over the last two weeks.
    pub history: History,
    /// 40 hexadecimal digits drawn when the process started (INFO `run_id`).
    pub run_id: String,
}

impl Node {
    /// Passes the settings to the components that keep copies of them. Called at the start and after every
    /// change.
    pub fn settings_changed(&self) {
        let settings = &self.config.settings;
        self.notices.choose(settings.events(), settings.events_of_cluster());
        self.metrics.settings_changed(settings);
        self.shard.settings_changed();
    }

    /// What an operator has to mend although the node may be ready, as the rest of a sentence about it.
    pub fn problem(&self) -> Option<String> {
        let stranger = self.shard.group().strangers().first().map(|node| {
            format!("belongs to another cluster of this name than node {node}: one of them is on the wrong data folder")
        });
        stranger.or_else(|| ClockCheck::of(&self.shard).problem())
    }

    /// Whether protected mode refuses clients from this address.
    pub fn is_protected_from(&self, ip: IpAddr) -> bool {
        self.config.startup.may_protect
            && !ip.to_canonical().is_loopback()
            && self.config.settings.is_protected()
            && self.acl.users().default.is_open()
    }

    /// The addresses of the archives that are known, with the time until which each has all writes of the shard, in
    /// Unix milliseconds. Followers know none: what a backup told them before they lost leadership is old.
    pub fn archives(&self) -> Vec<(String, u64)> {
        if self.shard.group().leads() { self.archives.all() } else { Vec::new() }
    }

    /// Clients of this node that are blocked, as by BLPOP.
    pub fn blocked_clients(&self) -> usize {
        self.clients.all().iter().filter(|client| client.is_blocked()).count()
    }

    /// The last checkpoint. The first call after a new one records its time. [`Node::sample_throughput`]
    /// calls this every second, so that the time is right to a second.
    pub fn saved(&self) -> LastCheckpoint {
        let checkpoint = self.shard.group().status().checkpoint;
        let mut saved = self.last_save.lock();
        if saved.checkpoint != checkpoint {
            let changes = self.metrics.stats.changes_pinned.load(Ordering::Relaxed);
            *saved = LastCheckpoint { checkpoint, at_ms: unix_ms(), changes };
        }
        *saved
    }

    /// Counts the keys of a small store by type every ten seconds, for as long as the node exists. A larger one is
    /// counted by its checkpoints, of which a small one has few.
    pub async fn count_small_store(node: Weak<Node>) {
        /// Takes some ten milliseconds.
        const KEYS_MAX: usize = 100_000;
        let mut ticks = tokio::time::interval(Duration::from_secs(10));
        loop {
            ticks.tick().await;
            let Some(node) = node.upgrade() else { return };
            let keyspace = node.shard.keyspace().clone();
            let keys: usize = (0..keyspace.databases()).map(|db| keyspace.len(db)).sum();
            if keys <= KEYS_MAX {
                let counted = tokio::task::spawn_blocking(move || keyspace.take_census());
                counted.await.expect("a panic ends the process");
            }
        }
    }

    /// Measures the throughput every second, for as long as the node exists.
    pub async fn sample_throughput(node: Weak<Node>) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        let mut before = [0; 3];
        loop {
            ticks.tick().await;
            let Some(node) = node.upgrade() else { return };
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
}

impl LocalClients for Node {
    fn redirection(
        &self,
        client: u64,
        slot: u16,
        shard: u32,
        grouping: RequestGrouping,
    ) -> Option<Reply<'static>> {
        redirection(self, self.clients.get(client).as_deref(), slot, shard, grouping)
    }

    fn publish(&self, to_shard: bool, channel: &[u8], message: &[u8]) {
        let kind = if to_shard { Kind::Shard } else { Kind::Channel };
        self.pubsub.publish(kind, channel, message);
    }

    fn configure(&self, settings: &[&[u8]]) -> Result<(), String> {
        crate::commands::set_for_peer(self, settings)
    }

    fn users_applied(&self, epoch: u64) -> BoxFuture<'_, ()> {
        self.acl.wait_until_applied(epoch).boxed()
    }
}

/// A checkpoint as INFO reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastCheckpoint {
    /// The last entry in it.
    pub checkpoint: u64,
    /// Unix time in milliseconds when it was first seen.
    pub at_ms: u64,
    /// [`Stats::changes`] up to it.
    pub changes: u64,
}

/// Counts of the last full second.
#[derive(Default)]
pub struct Throughput {
    /// Commands.
    pub commands: AtomicU64,
    /// Bytes read from clients.
    pub input_bytes: AtomicU64,
    /// Bytes written to clients.
    pub output_bytes: AtomicU64,
}
