//! Shards that have lost too many volumes: finds them, and carries out the steps of their recovery. Decision 0042.
//!
//! The user consents with the annotation [`ANNOTATION`]. `plan` chooses the steps, and `backup::recover` restores the
//! shards of which nothing was left.
//!
//! Invariant: a replica counts as lost only if its pod answers with another volume. One that is silent may return.

mod act;

use cluster::admin::proto;
use cluster::recovery::{Verdict, judge};
use kube::ResourceExt;

use crate::crd::KVStore;
use crate::observe::ClusterSnapshot;
use crate::observed_state;
use crate::plan::{Consent, Loss, ObservedState, PodId, Remains};

/// The annotation on a store that asks for a recovery.
pub const ANNOTATION: &str = "ringfort.dev/recover";
/// Its values.
pub const LOSE_WRITES: &str = "lose-writes";
/// See [`Consent::StartEmpty`].
pub const START_EMPTY: &str = "start-empty";

/// What the store's annotation says. The error is a value that means nothing.
pub fn consent(store: &KVStore) -> Result<Option<Consent>, &str> {
    match store.annotations().get(ANNOTATION).map(String::as_str) {
        None => Ok(None),
        Some(LOSE_WRITES) => {
            Ok(Some(Consent::LoseWrites { has_backup: store.spec.backup.is_some() }))
        }
        Some(START_EMPTY) => Ok(Some(Consent::StartEmpty)),
        Some(other) => Err(other),
    }
}

/// The shards that cannot go on.
pub(crate) fn losses(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
) -> Vec<Loss> {
    match newest_topology(snapshot) {
        Some((_, topology)) => topology
            .shards
            .iter()
            .filter_map(|shard| loss(store, snapshot, observed, shard))
            .collect(),
        None => total_loss(store, observed),
    }
}

/// Also one that a node has only from its disk: without shard 0, a node that restarts gets no other.
fn newest_topology(snapshot: &ClusterSnapshot) -> Option<(PodId, &proto::Topology)> {
    let known = snapshot
        .statuses()
        .filter_map(|(pod_id, status)| Some((pod_id, status.topology.as_ref()?)));
    known.max_by_key(|(_, topology)| (topology.epoch, topology.confirmed, topology.shards.len()))
}

fn loss(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
    shard: &proto::Shard,
) -> Option<Loss> {
    if snapshot.leader(shard.id).is_some() {
        return None;
    }
    let replicas = shard.replicas.iter();
    let replicas = replicas
        .filter_map(|one| Some((one.node_id, observed_state::pod_id(&store.name_any(), one)?)));
    let is_lost = |(id, pod_id): &(u64, PodId)| {
        has_new_volume(observed, *pod_id)
            || observed.node_id(*pod_id).is_some_and(|other| other != *id)
    };
    let (lost, others): (Vec<_>, Vec<_>) = replicas.partition(is_lost);
    let mut pods: Vec<PodId> = lost.into_iter().map(|(_, pod_id)| pod_id).collect();
    pods.sort_unstable();
    let answer = |id: u64| snapshot.statuses().find(|(_, status)| status.node_id == id);
    let silent = others.into_iter().find(|(id, _)| answer(*id).is_none());
    let remains = match (silent, judge(shard, |id| Some(answer(id)?.1))) {
        _ if pods.is_empty() => return None,
        (Some(_), _) if pods.len() * 2 < shard.replicas.len() => return None,
        (_, Verdict::HasMajority) => return None,
        (Some((_, pod_id)), _) => Remains::Unknown(pod_id),
        (None, Verdict::NoSurvivor) => Remains::Nothing { has_slots: !shard.slots.is_empty() },
        (None, Verdict::Survives(survival)) => Remains::Survivor {
            pod_id: answer(survival.survivor.node_id)?.0,
            last_entry_ms: survival.survivor.last_entry_ms,
            missed_slots: survival.missed_slots.len(),
            given_up: survival.given_up,
        },
    };
    Some(Loss { shard: shard.id, pods, remains })
}

/// No node has a topology. The store is lost if it had one, and all its pods say that they are empty.
fn total_loss(store: &KVStore, observed: &ObservedState) -> Vec<Loss> {
    let wanted = PodId::all(store.spec.shards(), store.spec.replicas);
    let mut all =
        wanted.chain(observed.pods.keys().copied()).chain(observed.claims.iter().copied());
    if !(observed.has_formed || observed.initial_members.is_some())
        || !all.all(|id| has_new_volume(observed, id))
    {
        return Vec::new();
    }
    let loss = |shard| Loss {
        shard,
        pods: (0..store.spec.replicas).map(|ordinal| PodId { shard, ordinal }).collect(),
        remains: Remains::Nothing { has_slots: true },
    };
    (0..store.spec.shards()).map(loss).collect()
}

/// Whether the pod has an empty volume, and is no initial member that waits for its assignment.
fn has_new_volume(observed: &ObservedState, pod_id: PodId) -> bool {
    let initial =
        observed.initial_members.as_ref().and_then(|members| members.volumes.get(&pod_id));
    observed.empty_volume(pod_id).is_some_and(|volume| Some(volume) != initial)
}
