//! The topology on this node: where it is kept, how it is changed, and how changes reach every node.
//!
//! The meta group, a Raft group on the replicas of shard 0, replicates the topology ([`machine`]). Every node
//! follows those replicas over gRPC (`topology_tasks`) and caches the newest topology in memory and on disk
//! ([`topology_cache`]). Any node can request a change through [`Meta::change`].
//!
//! The cached topology only routes clients and requests. Whether a slot is served is decided by its group's own
//! log, so a node that has missed a change costs a hop, never a wrong answer.

mod machine;
mod topology_cache;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::level;
use cluster::meta::proto;
use cluster::meta::proto::change_response::Outcome;
use cluster::meta::proto::meta_client::MetaClient;
use cluster::topology::Change;
use parking_lot::Mutex;
use raft::{Group, GroupId, NodeId, Peers, ProposeError};
use tokio::time::Instant;

pub use self::machine::MetaMachine;
pub use self::topology_cache::{TopologyCache, machine_name, register_machines};

/// The meta group's id; shards are numbered from 0, far below.
pub const META_GROUP: GroupId = GroupId::MAX;

/// The shard whose replicas host the meta group.
pub const META_SHARD: u32 = 0;

/// The refusal of a change that some node may not understand.
pub const UPGRADE_UNFINISHED: &str = "the upgrade is not finished yet";

/// How long a change may search for a leader that makes it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest wait for one node's answer to a change.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// This node's access to the topology.
pub struct Meta {
    /// The newest topology that this node has received.
    pub topology: Arc<TopologyCache>,
    host: OnceLock<MetaHost>,
    pub(crate) peers: Peers,
    /// The last known leader of the meta group; 0: unknown.
    leader: Mutex<NodeId>,
}

/// A replica of the meta group.
pub struct MetaHost {
    /// The group.
    pub group: Group,
    /// Its state machine.
    pub machine: Arc<MetaMachine>,
    /// Held during a change, since the machine keeps only the last outcome.
    changes: tokio::sync::Mutex<()>,
}

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change is not valid in the present state. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// No leader answered in time: the change may have been made, or may still be made later.
    #[error("the meta group did not answer in time: the change may or may not have been made")]
    Unavailable,
}

/// One node's answer to a change.
pub(crate) enum ChangeAnswer {
    Made(u64),
    Refused(String),
    /// Another node leads. `None`: the leader is unknown, or the change may have been made after all.
    NotLeader(Option<NodeId>),
}

impl MetaHost {
    /// A replica of the meta group, with the state machine that the group applies its entries to.
    pub fn new(group: Group, machine: Arc<MetaMachine>) -> MetaHost {
        MetaHost { group, machine, changes: tokio::sync::Mutex::default() }
    }

    pub(crate) async fn change(&self, change: &Change) -> ChangeAnswer {
        // Releases before 0.3.0 would stop at these, or ignore their weights.
        let is_new = match change {
            Change::SetDatabases { .. } | Change::SetSettings(_) => true,
            Change::Scale { weights, .. } => !weights.is_empty(),
            _ => false,
        };
        if is_new && self.group.level() < level::TRANSACTIONS {
            return ChangeAnswer::Refused(UPGRADE_UNFINISHED.into());
        }
        let _one = self.changes.lock().await;
        let (token, payload) = self.machine.proposal(change);
        match self.group.propose(payload.into()).await {
            Ok(()) => match self.machine.outcome(token) {
                Some(Ok(epoch)) => ChangeAnswer::Made(epoch),
                Some(Err(refused)) => ChangeAnswer::Refused(refused.to_string()),
                // Another leader's entries were applied since and replaced the outcome. A repeated request
                // finds the change made.
                None => ChangeAnswer::NotLeader(None),
            },
            Err(ProposeError::NotLeader { .. }) => {
                ChangeAnswer::NotLeader(self.group.leader().filter(|_| !self.group.leads()))
            }
            Err(_) => ChangeAnswer::NotLeader(None),
        }
    }
}

impl Meta {
    /// Access to the topology, with changes sent through `peers`.
    pub fn new(topology: Arc<TopologyCache>, host: Option<MetaHost>, peers: Peers) -> Meta {
        let host = host.map_or_else(OnceLock::new, OnceLock::from);
        Meta { topology, host, peers, leader: Mutex::new(0) }
    }

    /// On the replicas of shard 0: this node's part of the meta group.
    pub fn host(&self) -> Option<&MetaHost> {
        self.host.get()
    }

    /// A standalone node begins a cluster, and has formed its meta group.
    pub fn set_host(&self, host: MetaHost) {
        assert!(self.host.set(host).is_ok(), "a node has one replica of the meta group");
    }

    /// Makes a change through the meta group's leader and returns the resulting epoch.
    ///
    /// A change whose answer was lost is requested again. That is safe, since a change that was already made
    /// has no effect.
    pub async fn change(&self, change: &Change) -> Result<u64, ChangeError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT + self.peers.health().slack();
        let mut may_be_made = false;
        for attempt in 0.. {
            // A leader without a quorum would never answer.
            let asked = tokio::time::timeout_at(deadline, self.ask(change, attempt)).await;
            match asked.map_err(|_| ChangeError::Unavailable)? {
                ChangeAnswer::Made(epoch) => return Ok(epoch),
                // The first attempt may have succeeded and caused the refusal. Unlike other changes, this one
                // must not be made twice, so report its outcome as unknown.
                ChangeAnswer::Refused(_)
                    if may_be_made && matches!(change, Change::SetUsers { .. }) =>
                {
                    return Err(ChangeError::Unavailable);
                }
                ChangeAnswer::Refused(why) => return Err(ChangeError::Refused(why)),
                ChangeAnswer::NotLeader(leader) => {
                    may_be_made |= leader.is_none();
                    *self.leader.lock() = leader.unwrap_or(0);
                }
            }
            if Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(ChangeError::Unavailable)
    }

    /// Asks this node if it leads, else the last known leader, else each replica of the meta group in turn.
    async fn ask(&self, change: &Change, attempt: usize) -> ChangeAnswer {
        if let Some(host) = self.host().filter(|host| host.group.leads()) {
            return host.change(change).await;
        }
        let own = self.peers.identity().node();
        let topology = self.topology.now();
        let hosts = topology.shard(META_SHARD).map_or(&[][..], |shard| &shard.replicas);
        let hosts: Vec<NodeId> =
            hosts.iter().map(|host| host.node_id).filter(|&node| node != own).collect();
        let named = *self.leader.lock();
        let node = match hosts[..] {
            _ if named != 0 && named != own => named,
            [] => return ChangeAnswer::NotLeader(None),
            _ => hosts[attempt % hosts.len()],
        };
        let said = self.ask_node(node, change).await;
        said.unwrap_or(ChangeAnswer::NotLeader(None))
    }

    async fn ask_node(&self, node: NodeId, change: &Change) -> Option<ChangeAnswer> {
        let mut client = MetaClient::new(self.peers.channel(node)?);
        let request = self.peers.identity().request(node, change.to_message());
        let answer =
            tokio::time::timeout(ASK_TIMEOUT + self.peers.health().slack(), client.change(request))
                .await
                .ok()?;
        match answer {
            Ok(answer) => Some(match answer.into_inner().outcome? {
                Outcome::Epoch(epoch) => ChangeAnswer::Made(epoch),
                Outcome::Refused(why) => ChangeAnswer::Refused(why),
                Outcome::Leader(leader) => ChangeAnswer::NotLeader((leader != 0).then_some(leader)),
            }),
            Err(status) => {
                tracing::debug!(node, "no answer to a change of the topology: {status}");
                None
            }
        }
    }
}

impl From<ChangeAnswer> for proto::ChangeResponse {
    fn from(answer: ChangeAnswer) -> proto::ChangeResponse {
        let outcome = match answer {
            ChangeAnswer::Made(epoch) => Outcome::Epoch(epoch),
            ChangeAnswer::Refused(why) => Outcome::Refused(why),
            ChangeAnswer::NotLeader(leader) => Outcome::Leader(leader.unwrap_or(0)),
        };
        proto::ChangeResponse { outcome: Some(outcome) }
    }
}

/// Limit of an encoded topology, with its slot owners as ranges and a migration's moves: far more than any
/// needs.
pub(crate) const TOPOLOGY_BYTES_MAX: usize = 16 << 20;
