//! Which pod restarts next, and which gets an empty volume.

use super::DesiredState;
use super::observed::{
    ObservedNode, ObservedPod, ObservedReplica, ObservedShard, ObservedState, ObservedTopology,
    PodId,
};

/// How many ready pods may restart at once, each in another shard. A new template is tried on one
/// pod first; until that one is ready, no other follows.
pub(super) fn rolling_restarts_max(observed: &ObservedState) -> usize {
    let mut newest = observed.pods.values().filter(|pod| !pod.outdated).peekable();
    if newest.peek().is_none() {
        return usize::from(observed.is_complete());
    }
    if newest.any(ObservedPod::is_available) { usize::MAX } else { 0 }
}

/// Whether the current template has to be taken back: a pod that tries it does not start, while others
/// serve with an older one. A store with a single pod has none of these.
pub(super) fn template_fails(observed: &ObservedState) -> bool {
    let (outdated, mut newest): (Vec<_>, Vec<_>) =
        observed.pods.values().partition(|pod| pod.outdated);
    newest.retain(|pod| !pod.terminating);
    newest.iter().any(|pod| pod.fails)
        && !newest.iter().any(|pod| pod.is_available())
        && outdated.iter().any(|pod| pod.is_available())
}

/// Outdated pods that do not serve anyway: their node is down, or no node of their shard is ready.
/// Restarting them costs nothing and lets a corrected template replace a broken one.
///
/// None while the pods of the current template are all down too, since that template would take
/// down more pods. None whose StatefulSet is outdated itself, since they would come back unchanged.
pub(super) fn stuck_outdated_pods(observed: &ObservedState) -> impl Iterator<Item = PodId> + '_ {
    let is_down = |pod: &ObservedPod| pod.node == ObservedNode::Unreachable { pod_ready: false };
    let mut newest = observed.pods.values().filter(|pod| !pod.outdated).peekable();
    let template_is_broken = newest.peek().is_some() && newest.all(is_down);
    // During an election no node of the shard reports ready, although its pods are healthy.
    let may_serve = |pod: &ObservedPod| pod.serves() || pod.is_ready;
    let is_dead = move |shard: u32| {
        !observed.pods.iter().any(|(pod_id, pod)| pod_id.shard == shard && may_serve(pod))
    };
    let outdated = observed.pods.iter().filter(|(pod_id, pod)| {
        pod.outdated && !pod.terminating && observed.is_current(pod_id.shard)
    });
    let stuck_outdated_pods = outdated.filter(move |(pod_id, pod)| {
        !template_is_broken && (is_down(pod) || is_dead(pod_id.shard))
    });
    stuck_outdated_pods.map(|(pod_id, _)| *pod_id)
}

/// Pods whose node was removed from the cluster, or lost the race to form a new shard, while the
/// spec still wants a pod there. A node id below `next_node_id` that is not in the topology can
/// never join again, however old this topology is.
pub(super) fn removed_pods<'a>(
    desired: &'a DesiredState,
    observed: &'a ObservedState,
    topology: &'a ObservedTopology,
) -> impl Iterator<Item = PodId> + 'a {
    let is_desired =
        |pod_id: PodId| pod_id.shard < desired.shards && pod_id.ordinal < desired.replicas;
    let is_removed = |pod_id: PodId| {
        let is_member = |id| topology.at(pod_id).is_some_and(|replica| replica.id == id);
        observed.node_id(pod_id).is_some_and(|id| id < topology.next_node_id && !is_member(id))
    };
    let pods = observed.pods.iter().filter(|(_, pod)| !pod.terminating).map(|(pod_id, _)| *pod_id);
    pods.filter(move |pod_id| is_desired(*pod_id) && is_removed(*pod_id))
}

/// The next outdated pod of a shard to restart, while all other replicas are available: one that is not, then the
/// followers, then the leader, which hands over its leadership when it is asked to stop.
pub(super) fn next_restart(
    observed: &ObservedState,
    topology: &ObservedTopology,
    (number, shard): (u32, &ObservedShard),
) -> Option<PodId> {
    // If Kubernetes rejects the new StatefulSet, restarted pods would come back unchanged.
    if observed.restarts_postponed || topology.migration.is_some() || !observed.is_current(number) {
        return None;
    }
    let pod = |replica: &ObservedReplica| observed.pods.get(&replica.pod_id?);
    let replicas = shard.replicas.iter();
    let outdated =
        replicas.clone().filter(|one| pod(one).is_some_and(|pod| pod.outdated && !pod.terminating));
    let leads = |replica: &ObservedReplica| shard.leader == Some(replica.id);
    let is_available = |replica: &ObservedReplica| {
        shard.voters.contains(&replica.id)
            && observed.is_ready(replica)
            && pod(replica).is_some_and(ObservedPod::is_available)
    };
    let next = outdated.min_by_key(|one| (is_available(one), leads(one), one.pod_id))?;
    let mut others = replicas.filter(|replica| replica.id != next.id);
    others.all(is_available).then_some(next.pod_id).flatten()
}
