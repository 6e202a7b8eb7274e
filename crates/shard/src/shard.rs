//! A running replica, and what its node can ask of it besides executing requests (`execute`).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use cluster::topology::Topology;
use keyspace::command::Flags;
use keyspace::{Keyspace, Needs, Pin, Shortage, Spec};
use memory::Memory;
use metrics::Metrics;
use raft::Group;
use resp::Reply;
use settings::Settings;

use crate::across::Across;
use crate::blocked::Blocked;
use crate::client_events::{ClientNotifier, TrackingProgress};
use crate::clock::{shard_ms, uptime_ms};
use crate::consistency::Consistency;
use crate::eviction::shortage;
use crate::large_writes::{LargeWrites, Stage};
use crate::moving::{MoveProgress, MoveTracker};
use crate::propose::Batcher;
use crate::psync::{PsyncFeed, PsyncPosition};
use crate::reading::Reader;
use crate::receipts::Receipts;
use crate::replica_lag::ReplicaLag;
use crate::replica_memory::ReplicaMemory;
use crate::scripts::{Runner, ScriptServer, Scripts};
use crate::slots::{SlotGate, Slots};
use crate::watch::Watches;
use crate::witness::Witness;

/// This node's replica of one shard.
pub struct Shard {
    pub(crate) id: u32,
    pub(crate) group: Group,
    pub(crate) keyspace: Arc<Keyspace>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) memory: Arc<Memory>,
    /// The budget counts the data for as long as this lives.
    pub(crate) _tenant: Arc<ReplicaMemory>,
    pub(crate) large_writes: LargeWrites,
    pub(crate) stage: Arc<Stage>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) receipts: Arc<Receipts>,
    pub(crate) scripts: Arc<OnceLock<Scripts>>,
    pub(crate) across: Arc<Across>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) watches: Arc<Watches>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) blocked: Arc<Blocked>,
    pub(crate) slots: Arc<Slots>,
    pub(crate) consistency: Arc<Consistency>,
    pub(crate) moving: Arc<MoveTracker>,
    pub(crate) psync: Arc<PsyncFeed>,
    pub(crate) tracking: Arc<TrackingProgress>,
    pub(crate) notifier: Arc<dyn ClientNotifier>,
    pub(crate) replica_lag: Arc<ReplicaLag>,
    /// DEBUG SET-ACTIVE-EXPIRE.
    pub(crate) has_active_expiry: AtomicBool,
    /// By [`uptime_ms`].
    pub(crate) expiry_paused_until_ms: AtomicU64,
}

/// A replica's state, for INFO, metrics and `admin status`.
#[derive(Clone, Debug)]
pub struct ShardStatus {
    /// The slots that it gives away.
    pub moves: MoveProgress,
    /// Memory of the slots that it is receiving.
    pub incoming_bytes: usize,
    /// Writes in the log that it refused, since their slots were another shard's.
    pub foreign_writes: u64,
    /// How its data differ from the other replicas', as the end of a sentence; empty: no known difference.
    pub difference: String,
    /// Comparisons with the other replicas that it took part in.
    pub comparisons: u64,
    /// The time since the last one, or since the start.
    pub comparison_age_ms: u64,
    /// Slots that it digested for them.
    pub digested_slots: u64,
    /// Memory of the Lua states for scripts and for functions.
    pub script_memory_bytes: [u64; 2],
}

/// Its parts and its state.
impl Shard {
    /// The shard's number.
    #[inline]
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The shard's Raft group.
    #[inline]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The data as of the last applied entry. Only apply may change them.
    #[inline]
    pub fn keyspace(&self) -> &Arc<Keyspace> {
        &self.keyspace
    }

    /// The time by which keys expire, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        shard_ms(&self.group, &self.keyspace)
    }

    /// The last entry that apply has begun.
    pub fn reached_index(&self) -> u64 {
        self.tracking.reached_index().max(self.group.applied())
    }

    /// The last entry that all reads from now on will see.
    pub fn visible_index(&self) -> u64 {
        self.tracking.applied().max(self.group.applied())
    }

    /// Whether a client of this node caches keys.
    pub fn is_tracked(&self) -> bool {
        self.tracking.is_on()
    }

    /// Whether a client of any node is known to be subscribed to anything.
    pub fn has_subscribers(&self) -> bool {
        self.notifier.has_subscribers()
    }

    /// Whether such a client may get keyspace notifications.
    pub fn has_event_subscribers(&self) -> bool {
        self.settings.events().published().0 != 0 && self.has_subscribers()
    }

    /// Whether this replica lags no more than reads after READONLY allow.
    pub fn allows_replica_reads(&self) -> bool {
        self.replica_lag.allows_reads()
    }

    /// Whether it leads, but no quorum has answered for longer than a command may wait.
    pub fn has_lost_quorum(&self) -> bool {
        self.batcher.quorum().is_lost()
    }

    /// Whether a snapshot is replacing the data.
    pub fn is_restoring(&self) -> bool {
        self.slots.is_restoring()
    }

    /// What only operators look at.
    pub fn status(&self) -> ShardStatus {
        ShardStatus {
            moves: self.moving.progress(),
            incoming_bytes: self.slots.staging_bytes(),
            foreign_writes: self.slots.refused(),
            difference: self.consistency.difference(),
            comparisons: self.consistency.compared(),
            comparison_age_ms: self.consistency.age_ms(),
            digested_slots: self.consistency.digested(),
            script_memory_bytes: self.scripts.get().map_or([0; 2], Scripts::memory_bytes),
        }
    }

    /// What scripts use of the server; `None`: the node is still starting.
    pub fn script_server(&self) -> Option<&dyn ScriptServer> {
        self.scripts.get().map(Scripts::server)
    }

    /// Starts a thread for requests across shards; `None`: the node is still starting, or has no more threads.
    pub fn start_runner(&self) -> Option<Runner> {
        self.scripts.get()?.start_runner(self.metrics.clone()).ok()
    }

    /// Lets no time pass while scripts run, so that a simulation does not depend on the scheduler.
    #[cfg(feature = "sim")]
    pub fn run_scripts_in_lockstep(&self) {
        self.scripts.get().expect("the node has started").run_in_lockstep();
    }

    /// The commands for servers that follow by PSYNC.
    pub fn psync(&self) -> &PsyncFeed {
        &self.psync
    }

    /// A snapshot for such a server, and its position in the stream. If there is no stream, one with `new_id` begins.
    pub async fn psync_snapshot(
        &self,
        client: u64,
        can: Needs,
        new_id: String,
    ) -> (Pin, PsyncPosition) {
        self.psync.snapshot(&self.keyspace, &self.tracking, (client, can, new_id)).await
    }
}

/// Slots.
impl Shard {
    /// Which slots it serves.
    #[inline]
    pub fn gate(&self) -> &SlotGate {
        self.slots.gate()
    }

    /// The shard that serves a slot. This replica's log knows better than the topology about its own slots.
    pub fn owner(&self, topology: &Topology, slot: u16) -> u32 {
        self.slots.owner(self.id, topology, slot)
    }

    /// Whether slots are moving to or from it.
    pub fn is_moving(&self) -> bool {
        self.slots.is_moving()
    }

    /// Whether its log says which slots it began with.
    pub fn has_claimed_slots(&self) -> bool {
        self.slots.look(|group| group.is_claimed())
    }
}

/// Memory and expiry.
impl Shard {
    /// The memory of its process.
    #[inline]
    pub fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// The error for a write that is refused because memory or disk is full.
    #[inline]
    pub fn refuses_write(&self, spec: &Spec) -> Option<Reply<'static>> {
        if !(spec.flags.has(Flags::DENYOOM) || spec.flags.has(Flags::GROWS)) {
            return None;
        }
        self.shortage().filter(|shortage| shortage.refuses(spec.flags)).map(Shortage::reply)
    }

    /// Why writes that add data are refused, if they are. Only the leader knows of a full disk.
    #[inline]
    pub fn shortage(&self) -> Option<Shortage> {
        shortage(&self.settings, &self.keyspace)
    }

    /// Passes the settings to the parts that keep copies of them.
    pub fn settings_changed(&self) {
        let order = self.settings.eviction().map(|eviction| eviction.order);
        self.keyspace.set_lfu(order == Some(keyspace::Order::LeastFrequentlyUsed));
        self.keyspace.set_notification_classes(self.settings.events());
        self.psync
            .set_bytes_max(self.settings.output_limit(settings::OutputClass::Replica).hard_bytes);
        self.memory.measure();
        // A lower `maxmemory` may require evictions.
        self.batcher.wake();
    }

    /// Sets whether expired keys are deleted in the background.
    pub fn set_active_expiry(&self, is_active: bool) {
        self.has_active_expiry.store(is_active, Ordering::Relaxed);
    }

    /// Expires and evicts no keys in the background before this time, by [`uptime_ms`], as during CLIENT PAUSE.
    pub fn pause_expiry(&self, until_ms: u64) {
        self.expiry_paused_until_ms.store(until_ms, Ordering::Relaxed);
    }

    pub(crate) fn deletes_expired(&self) -> bool {
        self.has_active_expiry.load(Ordering::Relaxed) && !self.is_expiry_paused()
    }

    pub(crate) fn is_expiry_paused(&self) -> bool {
        uptime_ms() < self.expiry_paused_until_ms.load(Ordering::Relaxed)
    }
}
