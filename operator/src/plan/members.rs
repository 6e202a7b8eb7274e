//! The members and shards of a store's cluster. [`cluster::plan`] decides, with pods as its seats.

use cluster::plan::{self, Change, Occupant, Seat, Situation};

use super::observed::{
    AnnouncedAddress, ObservedNode, ObservedShard, ObservedState, ObservedTopology, PodId,
};
use super::{DesiredState, Step, pods, unassigned_members};

pub(super) fn steps(
    desired: &DesiredState,
    observed: &ObservedState,
    topology: &ObservedTopology,
) -> Vec<Step> {
    // Only members that are still in the topology under their recorded id: others have been replaced since.
    let unassigned = observed.initial_members.iter().flat_map(|members| {
        unassigned_members(members, observed).filter(|pod_id| {
            topology.at(*pod_id).is_some_and(|replica| replica.id == members.id(*pod_id))
        })
    });
    let unassigned: Vec<PodId> = unassigned.collect();
    let situation = situation(desired, observed, topology, &unassigned);
    let mut steps: Vec<Step> = unassigned.into_iter().map(Step::AssignInitialMember).collect();
    steps.extend(pods::removed_pods(desired, observed, topology).map(Step::ResetPod));
    let mut restarts = 0;
    for (number, shard) in (0..).zip(&topology.shards) {
        // Another replica would serve clients.
        if observed.restoring.iter().any(|pod_id| pod_id.shard == number) {
            continue;
        }
        if let Some(step) = situation.member_step(number) {
            steps.push(step.into());
        } else if restarts < pods::rolling_restarts_max(observed)
            && let Some(pod_id) = pods::next_restart(observed, topology, (number, shard))
        {
            restarts += 1;
            steps.push(Step::RestartPod(pod_id));
        }
    }
    steps.extend(situation.shard_step().map(Step::from));
    steps
}

/// `unassigned`: the initial members that are about to get their assignments.
fn situation(
    desired: &DesiredState,
    observed: &ObservedState,
    topology: &ObservedTopology,
    unassigned: &[PodId],
) -> Situation<PodId> {
    let seat = |pod_id: PodId| {
        let occupant = match observed.pods.get(&pod_id).map(|pod| (&pod.node, pod.serves())) {
            Some((ObservedNode::Assigned { id, .. }, is_ready)) => {
                Occupant::Node { id: *id, is_ready }
            }
            Some((ObservedNode::Unassigned { volume }, _)) if !unassigned.contains(&pod_id) => {
                Occupant::Empty(volume.clone())
            }
            _ => Occupant::Silent,
        };
        (
            pod_id,
            Seat { shard: pod_id.shard, is_wanted: pod_id.ordinal < desired.replicas, occupant },
        )
    };
    let wanted = PodId::all(desired.shards.max(topology.shards.len() as u32), desired.replicas);
    let taken = topology
        .shards
        .iter()
        .flat_map(|shard| &shard.replicas)
        .filter_map(|replica| replica.pod_id);
    let cluster = plan::Cluster {
        epoch: topology.epoch,
        next_node_id: topology.next_node_id,
        shards: topology.shards.iter().map(shard).collect(),
        migration: topology.migration,
        is_balanced: topology.balanced,
        better_weights: topology.better_weights.clone(),
    };
    Situation {
        shards: desired.shards,
        replicas: desired.replicas,
        seats: wanted.chain(taken).map(seat).collect(),
        cluster,
    }
}

fn shard(observed: &ObservedShard) -> plan::Shard<PodId> {
    let replicas = observed.replicas.iter().map(|replica| plan::Replica {
        id: replica.id,
        seat: replica.pod_id,
        is_announced: replica.announced == AnnouncedAddress::Current,
    });
    // The operator gives up no shard by itself, not even an empty one.
    plan::Shard {
        replicas: replicas.collect(),
        leader: observed.leader,
        voters: observed.voters.clone(),
        has_slots: true,
    }
}

impl From<plan::Step<PodId>> for Step {
    fn from(step: plan::Step<PodId>) -> Step {
        match step {
            plan::Step::Form { seat, volume, id } => Step::FormShard { pod_id: seat, volume, id },
            plan::Step::Reserve { seat, volume } => Step::ReserveReplica { pod_id: seat, volume },
            plan::Step::Change(Change::Add(id)) => Step::AddReplica(id),
            plan::Step::Change(Change::Remove(id)) => Step::RemoveReplica(id),
            plan::Step::Change(Change::Scale { shards, weights, epoch }) => {
                Step::Scale { shards, weights, epoch }
            }
            plan::Step::Change(Change::CancelScale) => Step::CancelScale,
        }
    }
}
