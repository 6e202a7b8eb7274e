//! The running node: its replica of a shard, its router, and the state that its clients share.
//!
//! Everything that [`Node`] holds lies below this module and does not import it. What needs the whole node lies above.

mod archive_times;
mod drain;
pub(crate) mod health_status;
pub(crate) mod history;
pub(crate) mod host;
pub(crate) mod shared_settings;
pub(crate) mod starting;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use base::unix_ms;
use metrics::Metrics;
use parking_lot::Mutex;
use routing::Router;
use shard::{ClockCheck, Shard};

use self::archive_times::ArchiveTimes;
use self::drain::Drain;
pub(crate) use self::drain::uses_data;
use self::history::History;
pub use self::host::{Host, Simulation};
use self::shared_settings::SharedSettingsState;
use crate::acl::Acl;
use crate::clients::{Clients, Pause};
use crate::config::{Bound, Config};
use crate::process::Tasks;
use crate::pubsub::{Monitors, Notifications, PubSub};
use crate::tracking::Tracking;

/// One replica of one shard, with its ports.
pub struct Node {
    /// Its process.
    pub host: Arc<Host>,
    /// Its replica of its shard.
    pub shard: Arc<Shard>,
    /// Gets requests to the leaders of all shards.
    pub router: Arc<Router>,
    /// Its background tasks.
    pub tasks: Tasks,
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
    /// Until it is open: whether that is because the cluster has not finished its previous upgrade.
    pub awaits_upgrade: AtomicBool,
    /// Whether the node is being taken out of service.
    pub drain: Drain,
    /// Users and their permissions.
    pub acl: Acl,
    /// What it knows of the settings that belong to the cluster.
    pub shared_settings: SharedSettingsState,
    /// Connected clients.
    pub clients: Clients,
    /// Pub/sub subscriptions.
    pub pubsub: Arc<PubSub>,
    /// What subscribers get of the shard's log.
    pub notifications: Arc<Notifications>,
    /// Which clients may have cached which keys.
    pub tracking: Arc<Tracking>,
    /// Clients that run MONITOR.
    pub monitors: Arc<Monitors>,
    /// What it counts and times.
    pub metrics: Arc<Metrics>,
    /// The last checkpoint, and when this node noticed it.
    pub last_save: Mutex<LastCheckpoint>,
    /// Whether the checkpoint of a BGSAVE is running, so that clients cannot start another.
    pub is_saving: AtomicBool,
    /// Throughput of the last second.
    pub throughput: Throughput,
    /// Keys sent by the backup that runs, if one does.
    pub backup: Mutex<Weak<AtomicU64>>,
    /// Until when archives have all writes of the shard, as their backups told this node.
    pub archives: ArchiveTimes,
    /// What it has measured over the last two weeks.
    pub history: History,
    /// Set when the node has to restart as the survivor of its shard.
    pub recovery_requested: tokio::sync::SetOnce<()>,
    /// 40 hexadecimal digits drawn when it started (INFO `run_id`).
    pub run_id: String,
}

impl Node {
    /// A client's buffers have changed, and may exceed `maxmemory-clients`.
    pub(crate) fn note_client_buffers(&self) {
        if self.config.settings.maxmemory_clients_bytes() > 0 {
            self.host.memory.note_pressure();
        }
    }

    /// What it is to its clients.
    #[inline]
    pub fn mode(&self) -> settings::Mode {
        self.config.settings.mode()
    }

    /// Whether it serves a client that knows nothing of shards.
    pub fn serves_any_client(&self) -> bool {
        self.mode().forwards() || self.router.topology().shards().len() == 1
    }

    /// The nodes of its process, with itself first.
    pub fn with_siblings(self: &Arc<Node>) -> Vec<Arc<Node>> {
        let others = self.host.running().into_iter().filter(|other| !Arc::ptr_eq(other, self));
        std::iter::once(self.clone()).chain(others).collect()
    }

    /// What the node keeps on disk besides its data.
    pub fn record(&self) -> &Arc<raft::NodeRecord> {
        self.shard.group().storage().record()
    }

    /// Passes the settings to the components that keep copies of them. Called at the start and after every
    /// change.
    pub fn settings_changed(&self) {
        let settings = &self.config.settings;
        self.metrics.settings_changed(settings);
        self.shard.settings_changed();
    }

    /// What an operator has to repair although the node may be ready, as the rest of a sentence about it.
    pub fn problem(&self) -> Option<String> {
        let foreign = self.shard.group().strangers().first().map(|node| {
            format!("belongs to another cluster of this name than node {node}: one of them is on the wrong data folder")
        });
        foreign.or_else(|| ClockCheck::of(&self.shard).problem())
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
    pub fn blocked_clients(&self) -> u64 {
        self.clients.totals().blocked()
    }

    /// The last checkpoint. The first call after a new one records its time. A background task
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
}

/// A checkpoint as INFO reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastCheckpoint {
    /// The last entry in it.
    pub checkpoint: u64,
    /// Unix time in milliseconds when it was first seen.
    pub at_ms: u64,
    /// The number of changes up to it.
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
