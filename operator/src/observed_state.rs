//! Converts a spec and a snapshot into the desired and the observed state that `plan` compares.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Address;
use cluster::admin::{Greeting, proto};
use cluster::load;
use cluster::plan::{Migration, is_spread, owned_slots, weighted};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt;

use crate::crd::{KVStore, WhenDeleted};
use crate::objects::{self, Defaults, SOURCE_DIGEST, TEMPLATE_DIGEST, bytes};
use crate::observe::ClusterSnapshot;
use crate::plan::{
    AnnouncedAddress, DesiredState, ObservedNode, ObservedPod, ObservedReplica, ObservedShard,
    ObservedState, ObservedStatefulSet, ObservedTopology, PodId,
};
use crate::status::container_error;
use crate::{recovery, rollback};

/// A pod that still exists this long after its deletion deadline runs on a machine that does not
/// answer. Chosen by eye: a kubelet needs a second or two, and clocks differ.
const OVERDUE: SignedDuration = SignedDuration::from_secs(30);
/// A pod whose container has not started this long after its creation counts as failing. Kubernetes has
/// tried it three times by then.
const START_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// The state that the store's spec asks for.
pub fn desired(store: &KVStore) -> DesiredState {
    let retention = store.spec.persistent_volume_claim_retention.when_deleted;
    DesiredState {
        shards: store.spec.shards(),
        replicas: store.spec.replicas,
        paused: store.spec.paused,
        hibernated: store.spec.hibernated,
        deleted: store.metadata.deletion_timestamp.is_some(),
        retains_claims: retention == WhenDeleted::Retain,
        exposes_replicas: store.spec.service.per_replica.is_some(),
        consent: recovery::consent(store).ok().flatten(),
    }
}

/// The state that the snapshot shows.
pub fn observed(
    store: &KVStore,
    defaults: &Defaults,
    snapshot: &ClusterSnapshot,
    now: &Time,
) -> ObservedState {
    let name = store.name_any();
    let template = objects::template_digest(store, &defaults.image);
    // The templates of the shards that were rolled back.
    let mut previous_templates = BTreeMap::new();
    let sets = snapshot.sets.iter().filter_map(|set| {
        let shard = set.name_any().strip_prefix(&name)?.strip_prefix("-shard-")?.parse().ok()?;
        let replicas = u32::try_from(set.spec.as_ref()?.replicas.unwrap_or(1)).unwrap_or(0);
        let source_digest = set.annotations().get(SOURCE_DIGEST);
        let has_service = |ordinal| snapshot.services.contains_key(&PodId { shard, ordinal });
        let current = source_digest == Some(&objects::source_digest(store, shard, defaults))
            && snapshot.names.contains(&name)
            && snapshot.names.contains(&set.name_any())
            && snapshot.budgets.contains(&set.name_any())
            && snapshot.policies.contains(&name)
            && (store.spec.service.per_replica.is_none() || (0..replicas).all(has_service));
        let rolled_back = rollback::is_rolled_back(set, &template);
        if rolled_back {
            previous_templates.insert(shard, template_digest(set));
        }
        Some((shard, ObservedStatefulSet { replicas, current, rolled_back }))
    });
    let sets = sets.collect();
    let pods = snapshot.pods.iter().map(|(pod_id, pod)| {
        let previous = previous_templates.get(&pod_id.shard).copied().flatten();
        let outdated = pod.annotations().get(TEMPLATE_DIGEST) != previous.or(Some(&template));
        let end = pod.metadata.deletion_timestamp.as_ref();
        let (terminating, overdue) = (end.is_some(), end.is_some_and(|end| is_overdue(end, now)));
        let (is_ready, node) = (is_ready(pod), node(pod, snapshot.nodes.get(pod_id)));
        let fails = !is_ready && fails(pod, now);
        (*pod_id, ObservedPod { outdated, fails, terminating, overdue, is_ready, node })
    });
    let claims: BTreeSet<PodId> = snapshot.claims.keys().copied().collect();
    let restoring = snapshot.statuses().filter(|(_, status)| status.awaits_restore);
    let observed = ObservedState {
        sets,
        pods: pods.collect(),
        terminating_claims: &claims - &not_terminating(&snapshot.claims),
        claims,
        undersized_claims: undersized_claims(store, snapshot),
        services: not_terminating(&snapshot.services),
        initial_members: snapshot.initial_members.clone(),
        topology: snapshot.topology().map(|topology| observed_topology(store, topology, snapshot)),
        restarts_postponed: false,
        losses: Vec::new(),
        restoring: restoring.map(|(pod_id, _)| pod_id).collect(),
        has_formed: store.status.as_ref().is_some_and(|status| status.shards > 0),
    };
    ObservedState { losses: recovery::losses(store, snapshot, &observed), ..observed }
}

/// The digest of the template that a StatefulSet has.
fn template_digest(set: &StatefulSet) -> Option<&String> {
    set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(TEMPLATE_DIGEST)
}

/// Whether a container of the pod does not start, as far as Kubernetes can tell.
fn fails(pod: &Pod, now: &Time) -> bool {
    let age = pod.metadata.creation_timestamp.as_ref().map(|at| now.0.duration_since(at.0));
    age.is_some_and(|age| age > START_TIMEOUT) && container_error(pod).is_some()
}

/// The deletion timestamp is the time at which a pod will have been killed at the latest.
fn is_overdue(end: &Time, now: &Time) -> bool {
    now.0.duration_since(end.0) > OVERDUE
}

/// The objects that are not being deleted. A finalizer may delay the others, which need no second
/// request.
fn not_terminating<K: ResourceExt>(objects: &BTreeMap<PodId, K>) -> BTreeSet<PodId> {
    let stays = objects.iter().filter(|(_, one)| one.meta().deletion_timestamp.is_none());
    stays.map(|(pod_id, _)| *pod_id).collect()
}

/// Claims that are smaller than the spec asks for. Larger ones stay as they are, since volumes
/// cannot shrink.
fn undersized_claims(store: &KVStore, snapshot: &ClusterSnapshot) -> BTreeSet<PodId> {
    let requested_size = |claim: &PersistentVolumeClaim| -> Option<Quantity> {
        claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage").cloned()
    };
    let is_terminating =
        |claim: &PersistentVolumeClaim| claim.metadata.deletion_timestamp.is_some();
    let required = bytes(&crate::objects::volume_size(&store.spec));
    let small = snapshot.claims.iter().filter(|(_, claim)| {
        !is_terminating(claim)
            && requested_size(claim).is_some_and(|size| bytes(&size.0) < required)
    });
    small.map(|(pod_id, _)| *pod_id).collect()
}

fn node(pod: &Pod, greeting: Option<&Greeting>) -> ObservedNode {
    match greeting {
        Some(Greeting::Placed(status)) => {
            ObservedNode::Assigned { id: status.node_id, ready: status.ready }
        }
        Some(Greeting::Unplaced(answer)) => {
            ObservedNode::Unassigned { volume: answer.volume.clone() }
        }
        None => ObservedNode::Unreachable { pod_ready: is_ready(pod) },
    }
}

/// Whether the pod's condition `Ready` is true.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|one| one.type_ == "Ready" && one.status == "True")
}

fn observed_topology(
    store: &KVStore,
    topology: &proto::Topology,
    snapshot: &ClusterSnapshot,
) -> ObservedTopology {
    let shards = topology.shards.iter().map(|shard| {
        let leader = snapshot.leader(shard.id).map(|(_, status)| status);
        let answers = snapshot.statuses().map(|(_, status)| status);
        ObservedShard {
            replicas: shard
                .replicas
                .iter()
                .map(|one| replica(store, topology, one, snapshot))
                .collect(),
            leader: leader.map(|status| status.node_id),
            voters: leader.map(|it| cluster::survey::voters(it, answers)).unwrap_or_default(),
        }
    });
    let migration = topology.migration.as_ref();
    ObservedTopology {
        epoch: topology.epoch,
        next_node_id: topology.next_node_id,
        shards: shards.collect(),
        migration: migration.map(|one| Migration { shards: one.shards, cancelled: one.cancelled }),
        balanced: is_spread(topology, u32::MAX),
        better_weights: better_weights(topology, snapshot.load.as_deref()),
    }
}

/// Weights that balance the shards by this load, if one has far more than the others. Slots move from
/// [`OVERLOAD_MIN`] on and then until the busiest shard is near the mean, so they do not move back and forth.
fn better_weights(topology: &proto::Topology, load: Option<&[f32]>) -> Option<Vec<u32>> {
    /// Below this, moving slots costs more than it gains.
    const OVERLOAD_MIN: f64 = 1.25;
    /// A slot that is hotter than a whole shard cannot be balanced.
    const GAIN_MIN: f64 = 0.1;
    let balance = load::balance(&weighted(topology, u32::MAX), &owned_slots(topology)?, load?);
    let [now, then] = balance.busiest;
    (now >= OVERLOAD_MIN && now - then >= GAIN_MIN).then_some(balance.weights)
}

fn replica(
    store: &KVStore,
    topology: &proto::Topology,
    replica: &proto::Replica,
    snapshot: &ClusterSnapshot,
) -> ObservedReplica {
    let (id, pod_id) = (replica.node_id, pod_id(&store.name_any(), replica));
    let wanted = pod_id.and_then(|pod_id| snapshot.external_address(store, pod_id));
    let announced = match (&store.spec.service.per_replica, wanted) {
        (Some(_), None) => AnnouncedAddress::Pending,
        (_, wanted) if announced(topology, id) == wanted.as_ref().map(Address::to_string) => {
            AnnouncedAddress::Current
        }
        _ => AnnouncedAddress::Outdated,
    };
    ObservedReplica { id, pod_id, announced }
}

/// The address that clients outside the Kubernetes cluster are given for a node.
pub fn announced(topology: &proto::Topology, node_id: u64) -> Option<String> {
    let announced_address =
        topology.announced.iter().find(|announced| announced.node_id == node_id);
    announced_address.map(|announced| announced.address.clone())
}

/// The pod that a replica runs in, from its peer address.
pub fn pod_id(store: &str, replica: &proto::Replica) -> Option<PodId> {
    objects::pod_id_of_host(store, replica.peer.rsplit_once(':')?.0)
}
