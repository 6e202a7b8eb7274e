//! The observed state of a store: its Kubernetes objects, and what its nodes report.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster::plan::Migration;

use super::Step;
use super::recovery::Loss;

/// Identifies a pod of the store, `<store>-shard-<shard>-<ordinal>`. Unlike a node id it is
/// permanent: a pod that loses its volume runs a new node, with a new node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodId {
    /// The shard's number.
    pub shard: u32,
    /// The pod's ordinal in its StatefulSet.
    pub ordinal: u32,
}

impl PodId {
    /// The pods of a store of this size.
    pub fn all(shards: u32, replicas: u32) -> impl Iterator<Item = PodId> + Clone {
        (0..shards)
            .flat_map(move |shard| (0..replicas).map(move |ordinal| PodId { shard, ordinal }))
    }
}

impl fmt::Display for PodId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard-{}-{}", self.shard, self.ordinal)
    }
}

/// Everything that `plan` compares with the desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedState {
    /// StatefulSets by shard.
    pub sets: BTreeMap<u32, ObservedStatefulSet>,
    /// Pods that exist, terminating ones included.
    pub pods: BTreeMap<PodId, ObservedPod>,
    /// Pods that have a PersistentVolumeClaim.
    pub claims: BTreeSet<PodId>,
    /// Those whose claim is being deleted.
    pub terminating_claims: BTreeSet<PodId>,
    /// Those whose claim is smaller than the spec asks for.
    pub undersized_claims: BTreeSet<PodId>,
    /// Pods that have a Service of their own.
    pub services: BTreeSet<PodId>,
    /// The members that form the cluster, once they are recorded.
    pub initial_members: Option<InitialMembers>,
    /// The newest topology that a node has received from the cluster; `None`: no node has received
    /// any.
    pub topology: Option<ObservedTopology>,
    /// Serving pods do not restart yet, since the store waits for a permit (`restart_permits`).
    pub restarts_postponed: bool,
    /// The shards that cannot go on, since too many of their volumes are lost.
    pub losses: Vec<Loss>,
    /// The pods that have formed a lost shard again, and wait for its data.
    pub restoring: BTreeSet<PodId>,
    /// The store has had a cluster. It never forms another one by itself, which would be empty.
    pub has_formed: bool,
}

impl ObservedState {
    /// Whether the shard's StatefulSet exists and has the current template.
    pub(super) fn is_current(&self, shard: u32) -> bool {
        self.sets.get(&shard).is_some_and(|set| set.current)
    }

    /// Whether a StatefulSet has its previous pod template again.
    pub fn is_rolled_back(&self) -> bool {
        self.sets.values().any(|set| set.rolled_back)
    }

    /// Whether every pod of every StatefulSet exists and is not terminating. One whose termination
    /// is overdue does not count as missing.
    pub(super) fn is_complete(&self) -> bool {
        let mut pod_ids = self.sets.iter().flat_map(|(shard, set)| {
            (0..set.replicas).map(|ordinal| PodId { shard: *shard, ordinal })
        });
        pod_ids
            .all(|pod_id| self.pods.get(&pod_id).is_some_and(|pod| !pod.terminating || pod.overdue))
    }

    /// Steps that delete the claims for which `is_idle` holds, without those that are being deleted
    /// already.
    pub(super) fn idle_claims(
        &self,
        is_idle: impl Fn(&PodId) -> bool,
    ) -> impl Iterator<Item = Step> {
        let existing = self.claims.difference(&self.terminating_claims);
        existing.filter(move |pod_id| is_idle(pod_id)).map(|pod_id| Step::DeleteClaim(*pod_id))
    }

    /// The empty volume of the node in this pod, if it waits for an assignment.
    pub fn empty_volume(&self, pod_id: PodId) -> Option<&String> {
        match &self.pods.get(&pod_id)?.node {
            ObservedNode::Unassigned { volume } => Some(volume),
            _ => None,
        }
    }

    /// The id of the node in this pod, if it has an assignment.
    pub fn node_id(&self, pod_id: PodId) -> Option<u64> {
        match self.pods.get(&pod_id)?.node {
            ObservedNode::Assigned { id, .. } => Some(id),
            _ => None,
        }
    }

    /// Whether this replica runs in the pod that the topology names, and is ready.
    pub fn is_ready(&self, replica: &ObservedReplica) -> bool {
        let pod = replica.pod_id.and_then(|pod_id| self.pods.get(&pod_id));
        pod.is_some_and(|pod| {
            !pod.terminating && pod.node == ObservedNode::Assigned { id: replica.id, ready: true }
        })
    }
}

/// A StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedStatefulSet {
    /// `spec.replicas`.
    pub replicas: u32,
    /// The StatefulSet and its companion objects match what the spec generates now.
    pub current: bool,
    /// It has its previous pod template again, since the current one does not start.
    pub rolled_back: bool,
}

/// A pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedPod {
    /// It was created from another template than its StatefulSet should have.
    pub outdated: bool,
    /// Its container has not started for a while, and Kubernetes says why.
    pub fails: bool,
    /// It is being deleted.
    pub terminating: bool,
    /// It should have terminated long ago: its machine does not answer.
    pub overdue: bool,
    /// The pod's condition `Ready`, which includes other containers and readiness gates. It lags
    /// behind the node by some seconds.
    pub is_ready: bool,
    /// The Ringfort node in it.
    pub node: ObservedNode,
}

impl ObservedPod {
    /// Whether its node reports that it is ready, and the pod is not terminating.
    pub fn serves(&self) -> bool {
        !self.terminating && matches!(self.node, ObservedNode::Assigned { ready: true, .. })
    }

    /// Whether Kubernetes counts it as ready too, so that Services and load balancers lead to it.
    pub fn is_available(&self) -> bool {
        self.serves() && self.is_ready
    }
}

/// What a node reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObservedNode {
    /// It does not answer.
    Unreachable {
        /// Its pod is ready, so the node runs and only the operator cannot reach it.
        pod_ready: bool,
    },
    /// It waits for an assignment.
    Unassigned {
        /// The name of its empty volume.
        volume: String,
    },
    /// It is a member of the cluster.
    Assigned {
        /// Its node id.
        id: u64,
        /// It serves linearizable requests.
        ready: bool,
    },
}

/// The members that form the cluster. Recorded in an immutable ConfigMap before any of them gets
/// its assignment, so that all are told the same even if the operator restarts or another takes
/// over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMembers {
    /// Number of shards.
    pub shards: u32,
    /// Replicas per shard.
    pub replicas: u32,
    /// The empty volume of each member.
    pub volumes: BTreeMap<PodId, String>,
}

impl InitialMembers {
    /// The node id of an initial member.
    pub fn id(&self, pod_id: PodId) -> u64 {
        u64::from(pod_id.shard) * u64::from(self.replicas) + u64::from(pod_id.ordinal) + 1
    }
}

/// The record's text: a line with the numbers of shards and replicas, then `shard ordinal volume`
/// for each member.
impl fmt::Display for InitialMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}", self.shards, self.replicas)?;
        self.volumes.iter().try_for_each(|(PodId { shard, ordinal }, volume)| {
            writeln!(f, "{shard} {ordinal} {volume}")
        })
    }
}

impl InitialMembers {
    /// Parses the record's text; `None`: it is malformed.
    pub fn read(text: &str) -> Option<InitialMembers> {
        let mut lines = text.lines();
        let (shards, replicas) = lines.next()?.split_once(' ')?;
        let volume = |line: &str| {
            let mut words = line.splitn(3, ' ');
            let (shard, ordinal) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some((PodId { shard, ordinal }, words.next()?.to_owned()))
        };
        Some(InitialMembers {
            shards: shards.parse().ok()?,
            replicas: replicas.parse().ok()?,
            volumes: lines.map(volume).collect::<Option<_>>()?,
        })
    }
}

/// The cluster's topology, as its nodes report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTopology {
    /// Increases with every change.
    pub epoch: u64,
    /// The next free node id: no node has ever had it, or a higher one.
    pub next_node_id: u64,
    /// By shard number.
    pub shards: Vec<ObservedShard>,
    /// The migration in progress.
    pub migration: Option<Migration>,
    /// Every slot is owned by the shard that the ring assigns it to.
    pub balanced: bool,
    /// If the spec balances by load and a shard has far more than the others: weights with which it has not.
    pub better_weights: Option<Vec<u32>>,
}

/// A shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedShard {
    /// Its replicas.
    pub replicas: Vec<ObservedReplica>,
    /// The leader's node id, if it answers.
    pub leader: Option<u64>,
    /// See [`cluster::survey::voters`].
    pub voters: BTreeSet<u64>,
}

/// A replica in the topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedReplica {
    /// Its node id.
    pub id: u64,
    /// The pod in its peer address; `None`: it does not run in a pod of this store.
    pub pod_id: Option<PodId>,
    /// The state of the address that clients outside are given.
    pub announced: AnnouncedAddress,
}

/// Compares the address that clients outside the Kubernetes cluster are given for a replica with
/// the one that they should get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnouncedAddress {
    /// The address is right, or there is none and there should be none.
    Current,
    /// The address is wrong or missing.
    Outdated,
    /// Kubernetes has not provided the address yet.
    Pending,
}

impl ObservedTopology {
    /// The replica in this pod.
    pub fn at(&self, pod_id: PodId) -> Option<ObservedReplica> {
        let shard = self.shards.get(pod_id.shard as usize)?;
        shard.replicas.iter().find(|replica| replica.pod_id == Some(pod_id)).copied()
    }
}
