//! Adding shards, and moving slots between them.

use super::observed::{AnnouncedAddress, ObservedShard, ObservedState, ObservedTopology, PodId};
use super::{DesiredState, Step};

pub(super) fn steps(
    desired: &DesiredState,
    observed: &ObservedState,
    topology: &ObservedTopology,
) -> Vec<Step> {
    let known = topology.shards.len() as u32;
    if let Some(migration) = topology.migration {
        // A migration cannot change its target: cancel it. Slots that have moved may move again.
        let has_other_target = migration.shards != desired.shards && !migration.cancelled;
        return if has_other_target { vec![Step::CancelScale] } else { Vec::new() };
    }
    if known < desired.shards {
        let pod_id = next_shard_pod(topology);
        let volume = observed.empty_volume(pod_id).cloned();
        let id = topology.next_node_id;
        return volume.map(|volume| Step::FormShard { pod_id, volume, id }).into_iter().collect();
    }
    let kept = topology.shards.iter().take(desired.shards as usize);
    let full = kept.clone().all(|shard| is_fully_replicated(shard, desired, observed));
    let (shards, epoch) = (desired.shards, topology.epoch);
    if full && (known > desired.shards || !topology.balanced) {
        return vec![Step::Scale { shards, weights: Vec::new(), epoch }];
    }
    match &topology.better_weights {
        Some(weights) if full => {
            vec![Step::Scale { shards, weights: weights.clone(), epoch }]
        }
        _ => Vec::new(),
    }
}

/// Whether all replicas of a shard serve and clients can reach them. Slots move only once this
/// holds for every shard that keeps slots.
fn is_fully_replicated(
    shard: &ObservedShard,
    desired: &DesiredState,
    observed: &ObservedState,
) -> bool {
    let serves = |replica: &&super::ObservedReplica| {
        shard.voters.contains(&replica.id)
            && observed.is_ready(replica)
            && replica.announced == AnnouncedAddress::Current
    };
    shard.replicas.iter().filter(serves).count() >= desired.replicas as usize
}

/// The pod that forms the next shard; the others join it.
fn next_shard_pod(topology: &ObservedTopology) -> PodId {
    PodId { shard: topology.shards.len() as u32, ordinal: 0 }
}

/// Whether the first node of a new shard is about to register the next free node id. No other node
/// may get that id meanwhile.
pub(super) fn needs_next_id(
    desired: &DesiredState,
    observed: &ObservedState,
    topology: &ObservedTopology,
) -> bool {
    let pod_id = next_shard_pod(topology);
    let is_joining = observed.node_id(pod_id).is_some_and(|id| id >= topology.next_node_id);
    let is_allowed = topology.migration.is_none() && pod_id.shard < desired.shards;
    is_allowed && (is_joining || observed.empty_volume(pod_id).is_some())
}
