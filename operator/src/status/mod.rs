//! The store's status: conditions, shards and their members, progress; and the texts of events.

mod backup;
mod conditions;
mod problems;
mod recovery;
mod steps;

use cluster::admin::proto;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

pub(crate) use self::conditions::NewCondition;
pub(crate) use self::problems::{container_error, lacks_pods, last_line, pod_error};
pub use self::steps::describe;
use crate::crd::{KVStore, KVStoreStatus, Member, ShardStatus};
use crate::objects::{self, STORE_LABEL};
use crate::observe::ClusterSnapshot;
use crate::observed_state;
use crate::plan::{ObservedState, Step};

/// The label with which Kubernetes numbers the pods of a StatefulSet.
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// Whether the store's nodes serve all slots.
pub fn serves_all_slots(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
) -> bool {
    conditions::ready(store, snapshot, observed).holds
}

/// The store's status after a round. `errors`: messages of the steps that failed.
pub fn status(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
    steps: &[Step],
    errors: &[String],
    now: &Time,
) -> KVStoreStatus {
    let topology = snapshot.topology();
    let shards = topology.map_or(&[][..], |topology| &topology.shards);
    let wanted = store.spec.shards() * store.spec.replicas;
    let serving = observed.pods.values().filter(|pod| pod.serves()).count();
    let migration = topology.and_then(|topology| topology.migration.as_ref());
    let known_shards = store.status.as_ref().map_or(0, |status| status.shards);
    KVStoreStatus {
        observed_generation: store.metadata.generation.unwrap_or_default(),
        // It stays while no node answers, and so tells a lost cluster from one that has not formed.
        shards: topology.map_or(known_shards, |_| shards.len() as u32),
        replicas: format!("{serving}/{wanted}"),
        progress: migration.map_or_else(String::new, |migration| {
            format!("{}%", migration.slots_done * 100 / migration.slots.max(1))
        }),
        selector: format!("{STORE_LABEL}={},{POD_INDEX_LABEL}=0", store.name_any()),
        conditions: conditions::conditions(store, snapshot, observed, steps, errors, now),
        backup: backup::status(store, snapshot),
        shard_status: shards.iter().map(|shard| shard_status(store, snapshot, shard)).collect(),
    }
}

fn shard_status(store: &KVStore, snapshot: &ClusterSnapshot, shard: &proto::Shard) -> ShardStatus {
    let name = store.name_any();
    let leader = snapshot.leader(shard.id);
    let group = leader.and_then(|(_, status)| status.group.as_ref());
    let member = |replica: &proto::Replica| {
        let pod_id = observed_state::pod_id(&name, replica);
        let mut answers = snapshot.statuses();
        let answer = answers.find(|(_, status)| status.node_id == replica.node_id);
        let committed = group.map(|group| group.committed);
        let lag = answer.and_then(|(_, status)| {
            Some(committed?.saturating_sub(status.group.as_ref()?.applied))
        });
        let votes = group.is_some_and(|group| group.voters.contains(&replica.node_id));
        let leads = leader.is_some_and(|(_, status)| status.node_id == replica.node_id);
        let role = match answer {
            None => "away",
            Some(_) if leads => "leader",
            Some(_) if votes || group.is_none() => "follower",
            Some(_) => "joining",
        };
        let pod =
            pod_id.map_or_else(|| replica.peer.clone(), |pod_id| objects::pod_name(&name, pod_id));
        let address =
            snapshot.topology().and_then(|now| observed_state::announced(now, replica.node_id));
        Member { node: replica.node_id, pod, role: role.into(), lag, address }
    };
    ShardStatus {
        id: shard.id,
        leader: leader.map(|(pod_id, _)| objects::pod_name(&name, pod_id)),
        slots: shard.slots.iter().map(|range| range.last - range.first + 1).sum(),
        keys: leader.map_or(0, |(_, status)| status.keys),
        members: shard.replicas.iter().map(member).collect(),
    }
}
