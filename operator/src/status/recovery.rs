//! What the status says about lost volumes, and about their recovery.

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::backup::manifests;
use crate::crd::KVStore;
use crate::objects;
use crate::observe::ClusterSnapshot;
use crate::plan::{Loss, ObservedState, PodId, Remains};
use crate::recovery::{self, ANNOTATION, LOSE_WRITES, START_EMPTY};

const VOLUMES_LOST: &str = "VolumesLost";

/// The reason and message of `Degraded`, with the remedy.
pub(super) fn problem(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
) -> Option<(&'static str, String)> {
    if let Err(value) = recovery::consent(store) {
        return Some((
            "InvalidAnnotation",
            format!(
                "{ANNOTATION} is {value:?}: set it to {LOSE_WRITES} or {START_EMPTY}, or remove it"
            ),
        ));
    }
    if !observed.losses.is_empty() {
        let losses: Vec<String> =
            observed.losses.iter().map(|loss| describe(store, loss)).collect();
        return Some((VOLUMES_LOST, super::problems::summary(&losses)));
    }
    if let Some(why) = snapshot.backup.recovery_error.as_ref() {
        let remedy = format!(
            "correct spec.backup or its Secrets, or give up the data: {}",
            annotate(store, START_EMPTY)
        );
        return Some(("RestoreFailed", format!("{why}; {remedy}")));
    }
    // A loss does not end because a pod that shows it restarts.
    let shards = observed.topology.as_ref().map_or(&[][..], |topology| &topology.shards);
    let is_led = !shards.is_empty() && shards.iter().all(|shard| shard.leader.is_some());
    let mut before = store.status.iter().flat_map(|status| &status.conditions);
    let before = before.find(|one| one.type_ == "Degraded" && one.reason == VOLUMES_LOST);
    before.filter(|_| !is_led).map(|before| (VOLUMES_LOST, before.message.clone()))
}

/// What the store waits for while lost shards are restored.
pub(super) fn restoring(store: &KVStore, observed: &ObservedState) -> Option<String> {
    let (shard, job) = (observed.restoring.first()?.shard, manifests::recover_name(store));
    Some(format!("shard {shard} serves once Job {job} has restored it from the backup"))
}

fn describe(store: &KVStore, loss: &Loss) -> String {
    let pod = |pod_id: &PodId| objects::pod_name(&store.name_any(), *pod_id);
    let remedy = match &loss.remains {
        Remains::Unknown(silent) => {
            format!(
                "{} does not answer, and may have the data: let it start, or delete it and its volume if that is \
                 lost too",
                pod(silent)
            )
        }
        Remains::Survivor { pod_id, last_entry_ms, missed_slots, .. } => {
            let until = Timestamp::from_second((last_entry_ms / 1_000).cast_signed())
                .ok()
                .filter(|_| *last_entry_ms > 0);
            let until = until.map(|until| format!(", until {until}")).unwrap_or_default();
            let missed = match missed_slots {
                0 => String::new(),
                count => {
                    format!(", and all keys of {count} slots that have moved to the shard since")
                }
            };
            format!(
                "{} has the most{until}; to continue with that and lose later writes{missed}: {}",
                pod(pod_id),
                annotate(store, LOSE_WRITES)
            )
        }
        Remains::Nothing { has_slots: false } => {
            format!("it had no data; to form it again: {}", annotate(store, LOSE_WRITES))
        }
        Remains::Nothing { .. } => match &store.spec.backup {
            Some(backup) => format!(
                "no copy is left; to restore it from {} and lose later writes: {}",
                backup.url,
                annotate(store, LOSE_WRITES)
            ),
            None => format!(
                "no copy is left: set spec.backup to a backup of this store, or give up the data: {}",
                annotate(store, START_EMPTY)
            ),
        },
    };
    let pods: Vec<String> = loss.pods.iter().map(pod).collect();
    format!("shard {} has lost the volumes of {}, and {remedy}", loss.shard, pods.join(", "))
}

fn annotate(store: &KVStore, value: &str) -> String {
    let (name, namespace) = (store.name_any(), store.namespace().unwrap_or_default());
    format!("kubectl annotate -n {namespace} --overwrite kvs/{name} {ANNOTATION}={value}")
}
