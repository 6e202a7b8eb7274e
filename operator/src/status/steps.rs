//! What each step is called in events and in the condition `Progressing`.

use cluster::plan::Change;

use crate::objects;
use crate::plan::{InitialMembers, PodId, Step};
use crate::recovery::ANNOTATION;

/// A step's reason and message, for events and the condition `Progressing`. Both describe an attempt,
/// since failed steps are reported with them too.
pub fn describe(store: &str, step: &Step) -> (&'static str, String) {
    let pod = |pod_id: &PodId| objects::pod_name(store, *pod_id);
    let set = |shard: &u32| format!("StatefulSet {}", objects::set_name(store, *shard));
    match step {
        Step::ApplyStatefulSet { shard, replicas } => {
            ("ApplyingStatefulSet", format!("applying {} with {replicas} pods", set(shard)))
        }
        Step::RollBack(shard) => {
            ("RollingBack", format!("giving {} its previous pod template", set(shard)))
        }
        Step::DeleteStatefulSet(shard) => {
            ("DeletingStatefulSet", format!("deleting {} and its pods", set(shard)))
        }
        Step::DeleteClaim(pod_id) => {
            ("DeletingVolume", format!("deleting the unused volume of {}", pod(pod_id)))
        }
        Step::ExpandClaim(pod_id) => {
            ("ExpandingVolume", format!("expanding the volume of {}", pod(pod_id)))
        }
        Step::DeleteService(pod_id) => {
            ("DeletingService", format!("deleting the unused Service {}", pod(pod_id)))
        }
        Step::Announce(id) => {
            ("UpdatingExternalAddress", format!("updating the external address of node {id}"))
        }
        Step::RecordInitialMembers(InitialMembers { shards, replicas, .. }) => (
            "FormingCluster",
            format!("forming a cluster of {shards} shards with {replicas} replicas each"),
        ),
        Step::AssignInitialMember(pod_id) => {
            ("AssigningNode", format!("assigning {} to the new cluster", pod(pod_id)))
        }
        Step::FormShard { pod_id: first @ PodId { shard, .. }, id, .. } => {
            ("AddingShard", format!("adding shard {shard}, formed by {} as node {id}", pod(first)))
        }
        Step::ReserveReplica { pod_id: new @ PodId { shard, .. }, .. } => {
            ("ReservingReplica", format!("reserving a node id in shard {shard} for {}", pod(new)))
        }
        Step::AddReplica(id) => ("AddingReplica", Change::Add(*id).to_string()),
        Step::RemoveReplica(id) => ("RemovingReplica", Change::Remove(*id).to_string()),
        Step::ResetPod(pod_id) => (
            "ResettingPod",
            format!("recreating {} with an empty volume: its node was removed", pod(pod_id)),
        ),
        Step::RestartPod(pod_id) => {
            ("RestartingPod", format!("restarting {} with the current template", pod(pod_id)))
        }
        Step::DeletePod(pod_id) => ("DeletingPod", format!("deleting {}", pod(pod_id))),
        Step::Scale { weights, .. } if !weights.is_empty() => {
            ("MovingSlots", "moving slots until every shard gets about the same load".into())
        }
        Step::Scale { shards, .. } => {
            ("MovingSlots", format!("moving slots until {shards} shards own all of them"))
        }
        Step::CancelScale => {
            ("CancellingMigration", "cancelling the migration: the remaining slots stay".into())
        }
        Step::RecoverFrom { pod_id: from @ PodId { shard, .. }, .. } => {
            ("Recovering", format!("continuing shard {shard} with the data of {}", pod(from)))
        }
        Step::FormLostShard { pod_id: first @ PodId { shard, .. }, .. } => {
            ("Recovering", format!("forming the lost shard {shard} again, with {}", pod(first)))
        }
        Step::EndRecovery => {
            ("EndingRecovery", format!("every shard has a majority: removing {ANNOTATION}"))
        }
        Step::RemoveFinalizer => {
            ("RemovingFinalizer", "all pods have terminated: removing the finalizer".into())
        }
    }
}
