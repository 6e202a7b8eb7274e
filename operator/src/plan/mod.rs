//! Decides the next steps for a store: a pure function of its desired and observed state.
//!
//! Level-triggered: every round plans from what is observed then, whichever steps of the last plan
//! were executed, by this operator or another. So no step depends on an earlier one, and a step
//! that was executed twice or in part only leaves another state to plan from. The steps of one plan
//! may run in any order or concurrently: each shard gets at most one that changes its Raft group.
//!
//! How a pod becomes a replica: its node starts with an empty volume and waits for its assignment
//! (`serve --await-place`): a node id and a shard. The nodes of a new store form the cluster
//! together, as [`InitialMembers`] records first. Later nodes get a new id from the cluster, join
//! their shard's group and become voters. A node on a new, empty volume always counts as a later
//! one, whichever node ran in its pod before.
//!
//! Invariants: data are given up only with the user's consent (`recovery`). No node id is given to two volumes within a
//! group, since the second would have forgotten the votes of the first.
//! A volume or pod is deleted only if its node is not in the topology, or if the other replicas of its shard are a
//! quorum without it.
//!
//! Leaves out: the Kubernetes manifests (`objects`) and the store's status (`status`).

mod members;
mod observed;
mod pods;
mod recovery;

pub use self::observed::{
    AnnouncedAddress, InitialMembers, ObservedNode, ObservedPod, ObservedReplica, ObservedShard,
    ObservedState, ObservedStatefulSet, ObservedTopology, PodId,
};

pub use self::recovery::{Consent, Loss, Remains};

/// The desired state of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredState {
    /// Number of shards that own slots.
    pub shards: u32,
    /// Replicas per shard.
    pub replicas: u32,
    /// `spec.paused`: change nothing.
    pub paused: bool,
    /// `spec.hibernated`: run no pods.
    pub hibernated: bool,
    /// The store is being deleted.
    pub deleted: bool,
    /// Keep the volumes when the store is deleted.
    pub retains_claims: bool,
    /// Give clients outside the Kubernetes cluster an address for each replica.
    pub exposes_replicas: bool,
    /// What the user accepts to lose, so that shards with lost volumes serve again.
    pub consent: Option<Consent>,
}

/// An action that moves the observed state towards the desired one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Apply the shard's StatefulSet and the objects that belong to it.
    ApplyStatefulSet {
        /// The shard.
        shard: u32,
        /// Number of pods.
        replicas: u32,
    },
    /// Give the shard's StatefulSet its previous pod template, since the current one does not start.
    RollBack(u32),
    /// Delete the shard's StatefulSet and its pods.
    DeleteStatefulSet(u32),
    /// Delete an unused volume.
    DeleteClaim(PodId),
    /// Expand a volume to the size in the spec.
    ExpandClaim(PodId),
    /// Delete an unused per-replica Service.
    DeleteService(PodId),
    /// Update the address that clients outside are given for a node, or remove it.
    Announce(u64),
    /// Record the members that form the cluster. Only the first record counts.
    RecordInitialMembers(InitialMembers),
    /// Give an initial member its assignment, as recorded.
    AssignInitialMember(PodId),
    /// Let a node form a new shard, as its only replica at first.
    FormShard {
        /// The node's pod.
        pod_id: PodId,
        /// Its empty volume.
        volume: String,
        /// Its node id: the next free one.
        id: u64,
    },
    /// Reserve a new node id in an existing shard and assign it to a node.
    ReserveReplica {
        /// The node's pod.
        pod_id: PodId,
        /// Its empty volume.
        volume: String,
    },
    /// Add a reserved replica to its Raft groups, as a voter in the end.
    AddReplica(u64),
    /// Remove a replica from its Raft groups and from the topology.
    RemoveReplica(u64),
    /// Recreate a pod with an empty volume, since its node was removed from the cluster.
    ResetPod(PodId),
    /// Delete a pod, so that its StatefulSet recreates it from the current template.
    RestartPod(PodId),
    /// Delete a pod that no StatefulSet recreates, since the store is being deleted.
    DeletePod(PodId),
    /// Start moving slots until the first `shards` shards own all of them.
    Scale {
        /// Number of shards.
        shards: u32,
        /// Their new weights, to balance them by load; none: they keep theirs.
        weights: Vec<u32>,
        /// The epoch of the topology that this was planned from.
        epoch: u64,
    },
    /// Cancel the migration: slots that have not moved yet stay.
    CancelScale,
    /// Continue a shard that has lost its majority with the replica in this pod.
    RecoverFrom {
        /// The survivor's pod.
        pod_id: PodId,
        /// The replicas that leave for good.
        given_up: Vec<u64>,
    },
    /// Let an empty node form a shard again of which nothing is left.
    FormLostShard {
        /// The node's pod.
        pod_id: PodId,
        /// Its empty volume.
        volume: String,
        /// It serves only once it has its data from the backup.
        awaits_restore: bool,
    },
    /// Remove the annotation that asks for a recovery, so that it does not count for a later loss.
    EndRecovery,
    /// Remove the finalizer, so that Kubernetes deletes the store.
    RemoveFinalizer,
}

/// The steps that can be taken now. Empty if the store matches its spec, or if something is in
/// progress.
pub fn plan(desired: &DesiredState, observed: &ObservedState) -> Vec<Step> {
    if desired.deleted {
        return deletion_steps(desired, observed);
    }
    if desired.paused {
        return Vec::new();
    }
    let mut steps = stateful_set_steps(desired, observed);
    if desired.hibernated {
        return steps;
    }
    steps.extend(observed.undersized_claims.iter().map(|pod_id| Step::ExpandClaim(*pod_id)));
    steps.extend(pods::stuck_outdated_pods(observed).map(Step::RestartPod));
    steps.extend(recovery::steps(desired, observed));
    match &observed.topology {
        None => steps.extend(bootstrap(desired, observed)),
        Some(topology) => {
            steps.extend(members::steps(desired, observed, topology));
            steps.extend(unused_claims(desired, observed, topology));
            steps.extend(announcements(desired, observed, topology));
        }
    }
    steps
}

/// Steps of a deletion: first the pods, each of which hands over its leadership, then the volumes
/// unless they are retained.
fn deletion_steps(desired: &DesiredState, observed: &ObservedState) -> Vec<Step> {
    if !observed.sets.is_empty() {
        return observed.sets.keys().map(|shard| Step::DeleteStatefulSet(*shard)).collect();
    }
    if !observed.pods.is_empty() {
        // Recreating a StatefulSet orphans its pods for a moment; these have to be deleted one by
        // one.
        let remaining = observed.pods.iter().filter(|(_, pod)| !pod.terminating);
        return remaining.map(|(pod_id, _)| Step::DeletePod(*pod_id)).collect();
    }
    if !desired.retains_claims && !observed.claims.is_empty() {
        // Keep the finalizer until the last claim is gone: a new store of the same name would adopt
        // it.
        return observed.idle_claims(|_| true).collect();
    }
    vec![Step::RemoveFinalizer]
}

/// Number of pods that a shard needs: as many as the spec asks for, and more while the topology has
/// replicas in higher pods.
fn pods_needed(shard: u32, desired: &DesiredState, observed: &ObservedState) -> u32 {
    if desired.hibernated {
        return 0;
    }
    let initial = observed.initial_members.as_ref().map_or(0, |members| members.replicas);
    let Some(topology) = &observed.topology else {
        // Without a topology it is unknown which pods hold replicas, so keep them all. Those of a
        // store that is started again have left their volumes.
        let existing = observed.sets.get(&shard).map_or(0, |set| set.replicas);
        let volumes = observed.claims.iter().filter(|pod_id| pod_id.shard == shard);
        let volumes = volumes.map(|pod_id| pod_id.ordinal + 1).max().filter(|_| existing == 0);
        return desired.replicas.max(existing).max(initial).max(volumes.unwrap_or(0));
    };
    let pod_ids = topology.shards.get(shard as usize).into_iter().flat_map(|shard| &shard.replicas);
    let highest =
        pod_ids.filter_map(|replica| replica.pod_id).map(|pod_id| pod_id.ordinal + 1).max();
    desired.replicas.max(highest.unwrap_or(0))
}

/// Number of shards that need pods.
fn shards_needed(desired: &DesiredState, observed: &ObservedState) -> u32 {
    let known = match &observed.topology {
        Some(topology) => topology.shards.len() as u32,
        None => {
            let initial = observed.initial_members.as_ref().map_or(0, |members| members.shards);
            // A store that is created again has only its volumes.
            let volumes = observed.claims.iter().next_back().filter(|_| observed.sets.is_empty());
            let last = observed.sets.keys().next_back().copied();
            last.max(volumes.map(|pod_id| pod_id.shard)).map_or(0, |last| last + 1).max(initial)
        }
    };
    desired.shards.max(known)
}

fn stateful_set_steps(desired: &DesiredState, observed: &ObservedState) -> Vec<Step> {
    let count = shards_needed(desired, observed);
    let rolls_back = observed.is_rolled_back() || pods::template_fails(observed);
    let apply = (0..count).filter_map(|shard| {
        let replicas = pods_needed(shard, desired, observed);
        match observed.sets.get(&shard) {
            Some(set) if set.current && set.replicas == replicas => {
                (rolls_back && !set.rolled_back).then_some(Step::RollBack(shard))
            }
            // A new shard has no previous template, and waits for one that starts.
            None if rolls_back && !exists(shard, observed) => None,
            _ => Some(Step::ApplyStatefulSet { shard, replicas }),
        }
    });
    let gone =
        observed.sets.keys().filter(|shard| **shard >= count).map(|s| Step::DeleteStatefulSet(*s));
    apply.chain(gone).collect()
}

/// Whether the cluster has this shard.
fn exists(shard: u32, observed: &ObservedState) -> bool {
    observed.topology.as_ref().is_none_or(|topology| (shard as usize) < topology.shards.len())
}

/// Forms the cluster once all its nodes wait with empty volumes. If any node has an assignment
/// already, a cluster exists: wait for its nodes instead.
fn bootstrap(desired: &DesiredState, observed: &ObservedState) -> Vec<Step> {
    if let Some(members) = &observed.initial_members {
        return unassigned_members(members, observed).map(Step::AssignInitialMember).collect();
    }
    let pod_ids = PodId::all(desired.shards, desired.replicas);
    let volumes: Option<_> =
        pod_ids.map(|pod_id| Some((pod_id, observed.empty_volume(pod_id)?.clone()))).collect();
    let is_assigned = |pod: &ObservedPod| matches!(pod.node, ObservedNode::Assigned { .. });
    match volumes {
        Some(volumes) if !observed.has_formed && !observed.pods.values().any(is_assigned) => {
            let (shards, replicas) = (desired.shards, desired.replicas);
            vec![Step::RecordInitialMembers(InitialMembers { shards, replicas, volumes })]
        }
        _ => Vec::new(),
    }
}

/// Initial members that still wait for their assignment. A node on another volume than the recorded
/// one is not an initial member.
fn unassigned_members<'a>(
    members: &'a InitialMembers,
    observed: &'a ObservedState,
) -> impl Iterator<Item = PodId> + 'a {
    let waits = |(pod_id, volume): (&PodId, &String)| {
        (observed.empty_volume(*pod_id) == Some(volume)).then_some(*pod_id)
    };
    members.volumes.iter().filter_map(waits)
}

fn is_needed(pod_id: &PodId, desired: &DesiredState, observed: &ObservedState) -> bool {
    pod_id.shard < shards_needed(desired, observed)
        && pod_id.ordinal < pods_needed(pod_id.shard, desired, observed)
}

/// Deletes volumes that no pod uses and no replica needs. Their data have moved to other shards or
/// replicas.
fn unused_claims(
    desired: &DesiredState,
    observed: &ObservedState,
    topology: &ObservedTopology,
) -> Vec<Step> {
    let used = |pod_id: &PodId| {
        let set = observed.sets.get(&pod_id.shard);
        observed.pods.contains_key(pod_id)
            || set.is_some_and(|set| pod_id.ordinal < set.replicas)
            || topology.at(*pod_id).is_some()
    };
    observed.idle_claims(|pod_id| !is_needed(pod_id, desired, observed) && !used(pod_id)).collect()
}

/// Updates the addresses that clients outside are given, and deletes per-replica Services that are
/// no longer announced.
fn announcements(
    desired: &DesiredState,
    observed: &ObservedState,
    topology: &ObservedTopology,
) -> Vec<Step> {
    let replicas = topology.shards.iter().flat_map(|shard| &shard.replicas);
    let outdated = replicas.filter(|replica| replica.announced == AnnouncedAddress::Outdated);
    let idle = |pod_id: &&PodId| match topology.at(**pod_id) {
        Some(replica) => {
            !desired.exposes_replicas && replica.announced == AnnouncedAddress::Current
        }
        None => !desired.exposes_replicas || !is_needed(pod_id, desired, observed),
    };
    let services = observed.services.iter().filter(idle);
    outdated
        .map(|replica| Step::Announce(replica.id))
        .chain(services.map(|pod_id| Step::DeleteService(*pod_id)))
        .collect()
}
