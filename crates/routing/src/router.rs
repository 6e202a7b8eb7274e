//! What a node knows of the cluster: who owns a slot, and who leads a shard.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::topology::Topology;
use metrics::Metrics;
use raft::{Group, Identity, NodeId, Peers};
use resp::Reply;
use settings::{Mode, Settings};
use shard::{Ending, Shard, Ticket, uptime_ms};

use crate::any_slots::AnySlots;
use crate::batches::Batches;
use crate::lanes::Lanes;
use crate::last_counts::LastCounts;
use crate::leaders::{Leaders, Presence, distant_replicas};
use crate::links::Links;
use crate::local_clients::{LocalClients, RequestGrouping};
use crate::meta::Meta;
use crate::slow_pops::SlowPops;

/// Retry interval while no leader is known. A change of leadership ends it early.
pub(crate) const LEADER_POLL: Duration = Duration::from_millis(20);

/// A follower learns of a commit within a heartbeat. If it takes longer, the leader is gone.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// One for each node. A standalone node is a cluster of one shard with one replica.
pub struct Router {
    /// This node's replica.
    pub(crate) shard: Arc<Shard>,
    pub(crate) node_id: NodeId,
    /// Set, with the node that said so, once a recovery has given this node up.
    pub(crate) given_up_by: tokio::sync::SetOnce<NodeId>,
    /// Set unless the shard awaits a restore.
    pub(crate) has_data: tokio::sync::SetOnce<()>,
    pub(crate) peers: Peers,
    pub(crate) settings: Arc<Settings>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) meta: Arc<Meta>,
    pub(crate) any_slots: Arc<AnySlots>,
    pub(crate) leaders: Leaders,
    pub(crate) siblings: crate::Siblings,
    pub(crate) links: Links,
    pub(crate) lanes: Lanes,
    /// The requests whose replies shard 0 has got, by process and number. Locked during a handover.
    pub(crate) handed_over: Arc<tokio::sync::Mutex<BTreeSet<(u64, u64)>>>,
    pub(crate) last_counts: LastCounts,
    pub(crate) batches: Batches,
    pub(crate) slow_pops: SlowPops,
    pub(crate) has_logged_slow_pop: AtomicBool,
    /// Set by [`Router::abandon_pops`].
    pub(crate) has_abandoned_pops: AtomicBool,
    /// They own this.
    pub(crate) clients: Weak<dyn LocalClients>,
    /// The last entry with a request of a single Redis' client that the leader has answered.
    pub(crate) answered_index: AtomicU64,
    /// The last result of [`Router::check_left_behind`].
    pub(crate) is_left_behind: AtomicBool,
    /// By [`uptime_ms`].
    pub(crate) started_at_ms: u64,
}

impl Router {
    /// Admits a peer's call for its clients. A node that has left has no address by which its copies could be told.
    pub fn admit_for_clients<T>(
        &self,
        request: &tonic::Request<T>,
    ) -> Result<raft::Caller, tonic::Status> {
        let caller = self.identity().admit(request)?;
        match self.topology().has_removed(caller.node)
            && !self.identity().has_latest_folder(&caller)
        {
            true => {
                Err(tonic::Status::unavailable("the caller is an old copy of a node that has left"))
            }
            false => Ok(caller),
        }
    }

    /// This node's replica.
    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// This node's id in the cluster; 1 standalone.
    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Whether this node serves the clients of a machine that has no replica. Its own shard never has slots.
    pub fn is_gateway(&self) -> bool {
        self.shard.id() == cluster::fleet::GATEWAY_SHARD
    }

    /// What the node is to its clients.
    #[inline]
    pub fn mode(&self) -> Mode {
        self.settings.mode()
    }

    /// Connections to the other nodes.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// How this node identifies itself to them.
    pub fn identity(&self) -> &Identity {
        self.peers.identity()
    }

    /// The topology, and requests to change it.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Whether a command may have keys of any slots.
    pub fn any_slots(&self) -> &AnySlots {
        &self.any_slots
    }

    /// What the other nodes report.
    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// The Raft groups of which this node has a replica: the shard's and, on shard 0, the meta group.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.meta.host().into_iter().map(|host| &host.group).chain([self.shard.group()])
    }

    /// How long the node has run.
    pub fn uptime_ms(&self) -> u64 {
        uptime_ms().saturating_sub(self.started_at_ms)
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
            || topology.replica(self.node_id).is_some_and(|(shard, _)| shard.id == self.shard.id())
    }

    /// The nodes of the topology. In a large fleet, only those of the machines that are close to this one.
    pub fn close_nodes(&self) -> Vec<NodeId> {
        let topology = self.topology();
        let distant = distant_replicas(&topology, self.peers.hub().own_id());
        let replicas = topology.replicas().map(|(shard, replica)| (shard.id, replica.node_id));
        replicas.filter(|replica| !distant.contains(replica)).map(|(_, node)| node).collect()
    }

    /// How many databases clients can use. Every replica of a cluster has room for more.
    pub fn databases(&self) -> u8 {
        let room = self.shard.keyspace().databases();
        if self.mode().is_clustered() { self.topology().databases().min(room) } else { room }
    }

    /// The shard that serves a slot.
    #[inline]
    pub fn owner(&self, slot: u16) -> u32 {
        // Most slots that are asked about are served here, and need no topology.
        match self.shard.gate().serves(slot) && !self.is_left_behind.load(Ordering::Relaxed) {
            true => self.shard.id(),
            false => self.find_owner(slot),
        }
    }

    fn find_owner(&self, slot: u16) -> u32 {
        if self.is_left_behind.load(Ordering::Relaxed) && self.check_left_behind() {
            return self.topology().owner(slot);
        }
        self.shard.owner(&self.topology(), slot)
    }

    /// Whether this replica gets no entries any more, as after its removal. It then misses the moves of slots, and the
    /// topology knows better. Called when a leader says that a slot has moved.
    pub(crate) fn check_left_behind(&self) -> bool {
        let group = self.shard.group();
        let is_left_behind = !group.leads() && !group.hears_leader();
        self.is_left_behind.store(is_left_behind, Ordering::Relaxed);
        is_left_behind
    }

    /// The shards that have slots, or are getting some.
    pub(crate) fn shards_with_slots(&self) -> Vec<u32> {
        let topology = self.topology();
        let has_slots =
            |id: &u32| topology.migration().is_some() || !topology.ranges(*id).is_empty();
        topology.shards().iter().map(|shard| shard.id).filter(has_slots).collect()
    }

    /// A shard for what names no key. One without slots may lack scripts and functions.
    pub fn any_shard(&self) -> u32 {
        if self.shard.gate().serves_any() { self.shard.id() } else { self.owner(0) }
    }

    /// Whether a shard has not been removed.
    pub(crate) fn has_shard(&self, shard: u32) -> bool {
        shard == self.shard.id() || self.topology().shard(shard).is_some()
    }

    /// Who leads a shard, as far as this node knows.
    pub fn leader_of(&self, shard: u32) -> Option<NodeId> {
        self.leaders.of_any(shard, self.shard.group())
    }

    /// Whether this node leads a shard.
    #[inline]
    pub(crate) fn leads(&self, shard: u32) -> bool {
        shard == self.shard.id() && self.shard.group().leads()
    }

    /// How long a command may wait for a leader with a quorum before it is refused.
    pub fn forward_timeout(&self) -> Duration {
        self.settings.forward_timeout(self.peers.health().slack())
    }

    /// [`Group::timeout`].
    pub fn timeout(&self, local: Duration) -> Duration {
        self.shard.group().timeout(local)
    }

    /// Whether a node answers this one, as far as is known.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        // The failure detector is quicker, but does not see a replica stop in a process that lives.
        self.peers.status(node).is_none_or(|status| status.is_reachable)
            && self.leaders.presence(node) == Presence::Reachable
    }

    /// Waits until this shard's leader changes, at most for `wait_max`.
    pub(crate) async fn leader_changed(&self, wait_max: Duration) {
        let mut leader = self.shard.group().watch_leader();
        leader.mark_unchanged();
        // The caller checks again in either case.
        let _ = tokio::time::timeout(wait_max, leader.changed()).await;
    }

    /// The number by which other nodes know a client of this one, or the reverse. No other client has either.
    pub fn alias(&self, client: u64) -> u64 {
        client ^ self.batches.boot
    }

    /// Whether this replica lacks writes that this node has acknowledged to clients of a single Redis.
    pub fn lags_own_clients(&self) -> bool {
        let answered = self.answered_index.load(Ordering::Relaxed);
        answered > 0 && self.shard.group().applied() < answered
    }

    /// Waits until it has applied them, unless that takes long.
    pub async fn catch_up(&self) {
        let applied = self.shard.group().wait_applied(self.answered_index.load(Ordering::Relaxed));
        // Nothing but statistics and the timing of messages depends on it.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, applied).await;
    }

    /// Unblocks a client of this node, here or at the leader.
    pub fn end_wait(&self, ticket: &Ticket, ending: Ending) {
        self.shard.end_wait(ticket, ending);
        self.links.end_wait(ticket, ending);
    }

    /// Called when a client has closed its sending side. Like Redis, executes a command that it sent
    /// before and answers it, but does not let it wait.
    pub fn forbid_blocking(&self, ticket: &Ticket) {
        if self.shard.forbid_blocking(ticket) {
            self.end_wait(ticket, Ending::Gone);
        }
    }

    /// [`LocalClients::redirection`]; `None` also while the node is stopping.
    pub(crate) fn redirection(
        &self,
        client: u64,
        slot: u16,
        shard: u32,
        grouping: RequestGrouping,
    ) -> Option<Reply<'static>> {
        self.clients.upgrade()?.redirection(client, slot, shard, grouping)
    }
}
