//! This node's replica of its shard: the state that the components of the shard share, and the queries that
//! they all need.
//!
//! Leaves out: sockets, sessions and users, of which the shard knows only [`LocalClients`].

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::topology::Topology;
use keyspace::command::Flags;
use keyspace::{Keyspace, Spec};
use raft::{Group, Identity, NodeId, Peers, ReadError};
use resp::Reply;

use crate::any_slots::AnySlots;
use crate::base::clock::{shard_ms, uptime_ms};
use crate::base::settings::{ReadConsistency, Settings};
use crate::base::stats::Stats;
use crate::batch::Batcher;
use crate::blocked::{Blocked, Ending, Ticket};
use crate::client_events::TrackingProgress;
use crate::consistency::Consistency;
use crate::eviction::is_full;
use crate::forward::link::Links;
use crate::leaders::Leaders;
use crate::local_clients::{LocalClients, RequestGrouping};
use crate::meta::Meta;
use crate::migration::{MoveTracker, Slots};
use crate::pause::Pause;
use crate::psync::PsyncFeed;
use crate::replica_lag::ReplicaLag;
use crate::watch::Watches;

/// A follower learns of a commit within a heartbeat. If it takes longer, the leader is gone.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// See the module's documentation.
pub struct LocalShard {
    /// This node's id in the cluster; 1 standalone.
    pub node_id: NodeId,
    /// How this node identifies itself to peers.
    pub identity: Identity,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The shard's number.
    pub id: u32,
    /// Whether the shard belongs to a cluster.
    pub clustered: bool,
    /// Whether a command in that cluster may have keys of any slots.
    pub any_slots: Arc<AnySlots>,
    /// The node's settings.
    pub settings: Arc<Settings>,
    /// The topology, and requests to change it.
    pub meta: Arc<Meta>,
    /// The shard's Raft group.
    pub group: Group,
    /// The shard's data.
    pub keyspace: Arc<Keyspace>,
    /// Batches writes into log entries.
    pub batcher: Arc<Batcher>,
    /// Streams to the nodes that lead.
    pub links: Links,
    /// Who leads the other shards.
    pub leaders: Leaders,
    /// Watched keys.
    pub watches: Arc<Watches>,
    /// Clients that are blocked, as by BLPOP, with their segments.
    pub blocked: Arc<Blocked>,
    /// The slots that the shard owns, receives and gives away.
    pub slots: Arc<Slots>,
    /// Results of comparing this replica's data with the others'.
    pub consistency: Arc<Consistency>,
    /// Progress of the slots that the shard gives away.
    pub moving: Arc<MoveTracker>,
    /// The commands for servers that follow by PSYNC.
    pub psync: Arc<PsyncFeed>,
    /// Which entry the clients that cache keys have seen.
    pub tracking: Arc<TrackingProgress>,
    /// How far this replica lags behind.
    pub replica_lag: Arc<ReplicaLag>,
    /// CLIENT PAUSE.
    pub pause: Pause,
    /// Whether expired keys are deleted in the background (DEBUG SET-ACTIVE-EXPIRE).
    pub expires: AtomicBool,
    /// Counters for INFO and metrics.
    pub stats: Arc<Stats>,
    /// Unix time in milliseconds when the process started.
    pub started_at_ms: u64,
    /// [`uptime_ms`] at that time.
    pub started_at_uptime_ms: u64,
    /// The node's clients.
    pub clients: Weak<dyn LocalClients>,
}

impl LocalShard {
    /// The Raft groups of which this node has a replica: the shard's and, on shard 0, the meta group.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.meta.host.iter().map(|host| &host.group).chain([&self.group])
    }

    /// The time by which keys expire, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        shard_ms(&self.group, &self.keyspace)
    }

    /// How long the process has run.
    pub fn uptime_ms(&self) -> u64 {
        uptime_ms().saturating_sub(self.started_at_uptime_ms)
    }

    /// The newest topology that this node has received.
    pub fn topology(&self) -> Arc<Topology> {
        self.meta.topology.now()
    }

    /// Whether the topology lists this node: `false` before its shard has joined, and after the shard or
    /// the node was removed.
    pub fn is_in_cluster(&self) -> bool {
        let topology = self.topology();
        // Assume so until the meta group confirms the topology: a stored or configured one may be outdated.
        !self.meta.topology.is_confirmed()
            || topology.replica(self.node_id).is_some_and(|(shard, _)| shard.id == self.id)
    }

    /// How many databases clients can use. Every replica of a cluster has room for more.
    pub fn databases(&self) -> u8 {
        match self.clustered {
            true => self.topology().databases().min(self.keyspace.databases()),
            false => self.keyspace.databases(),
        }
    }

    /// The shard that serves a slot: [`Slots::owner`] in the newest topology.
    pub fn owner(&self, slot: u16) -> u32 {
        // Most slots that are asked about are served here, and need no topology.
        match self.slots.gate().serves(slot) {
            true => self.id,
            false => self.slots.owner(self.id, &self.topology(), slot),
        }
    }

    /// Who leads a shard, as far as this node knows.
    pub fn leader_of(&self, shard: u32) -> Option<NodeId> {
        self.leaders.of_any(shard, &self.group)
    }

    /// How long a command may wait for a leader with a quorum before it is refused.
    pub fn forward_timeout(&self) -> Duration {
        Duration::from_millis(self.settings.forward_timeout_ms())
    }

    /// Waits until this shard's leader changes, at most for `wait_max`.
    pub async fn leader_changed(&self, wait_max: Duration) {
        let mut leader = self.group.watch_leader();
        leader.mark_unchanged();
        // The caller checks again in either case.
        let _ = tokio::time::timeout(wait_max, leader.changed()).await;
    }

    /// Waits until reads of the keyspace are linearizable. Fails if no quorum answers.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        let lease = self.settings.read_consistency() == ReadConsistency::Lease;
        if lease && self.group.lease_valid() {
            return Ok(());
        }
        self.batcher.quorum().confirm(&self.group).await
    }

    /// The error for a write that is refused because memory is full.
    pub fn refuses_write(&self, spec: &Spec) -> Option<Reply<'static>> {
        let full = spec.flags.has(Flags::DENYOOM) && self.is_out_of_memory();
        // Not `then_some`, which would make and drop a reply for every command.
        if full { Some(keyspace::OUT_OF_MEMORY) } else { None }
    }

    /// Whether writes that take memory are refused.
    pub fn is_out_of_memory(&self) -> bool {
        is_full(&self.settings, &self.keyspace, 0)
    }

    /// Whether this replica lacks writes that this node has acknowledged to clients of a single Redis.
    pub fn lags_own_clients(&self) -> bool {
        let answered = self.batcher.receipts().answered_index();
        answered > 0 && self.group.applied() < answered
    }

    /// Waits until it has applied them, unless that takes long.
    pub async fn catch_up(&self) {
        let applied = self.group.wait_applied(self.batcher.receipts().answered_index());
        // Nothing but statistics and the timing of messages depends on it.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, applied).await;
    }

    /// The last entry that apply has begun here.
    pub fn reached_index(&self) -> u64 {
        self.tracking.reached_index().max(self.group.applied())
    }

    /// Unblocks a client of this node, here or at the leader.
    pub fn end_wait(&self, ticket: &Ticket, ending: Ending) {
        self.blocked.end(ticket, ending);
        self.links.end_wait(ticket, ending);
    }

    /// Called when a client has closed its sending side. Like Redis, executes a command that it sent
    /// before and answers it, but does not let it wait.
    pub fn forbid_blocking(&self, ticket: &Ticket) {
        if self.blocked.forbid_blocking(ticket) {
            self.end_wait(ticket, Ending::Gone);
        }
    }

    /// [`LocalClients::redirection`]; `None` also while the node is stopping.
    pub fn redirection(
        &self,
        client: u64,
        slot: u16,
        shard: u32,
        grouping: RequestGrouping,
    ) -> Option<Reply<'static>> {
        self.clients.upgrade()?.redirection(client, slot, shard, grouping)
    }
}
