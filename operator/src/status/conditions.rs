//! The store's conditions.

use std::collections::BTreeMap;

use cluster::admin::proto;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt;

use super::{backup, describe, problems, recovery};
use crate::crd::KVStore;
use crate::objects;
use crate::observe::ClusterSnapshot;
use crate::plan::{
    AnnouncedAddress, ObservedPod, ObservedReplica, ObservedShard, ObservedState, PodId, Step,
};

/// Reasons of `Degraded` that may end without a person: machines are added, a pod catches up, a
/// request is repeated.
const MAY_PASS: [&str; 3] = ["Unschedulable", "PodNotReady", "ReconcileFailed"];

/// Reasons that often end by themselves soon: another controller creates a Secret, or a registry answers again.
const MAY_PASS_SOON: [&str; 7] = [
    "CertificateUnavailable",
    "PasswordUnavailable",
    "SecretMissing",
    "UsersNotApplied",
    "CreateContainerConfigError",
    "ErrImagePull",
    "ImagePullBackOff",
];
/// How long that may take. Less than the five minutes of Helm and Flux, so that they can name the reason.
const SOON: SignedDuration = SignedDuration::from_mins(3);

/// The reason of `Progressing` while a store waits for a restart permit (`restart_permits`).
const POSTPONED: &str = "RestartPostponed";
const HIBERNATED: &str = "spec.hibernated is set: no pod runs";

/// All conditions, with the times of their last changes.
pub(super) fn conditions(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
    steps: &[Step],
    errors: &[String],
    now: &Time,
) -> Vec<Condition> {
    let migration = snapshot.topology().and_then(|topology| topology.migration.as_ref());
    let progressing = progressing(store, snapshot, observed, steps);
    let degraded = problems::degraded(store, snapshot, observed, errors, now);
    let before = store.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let since = before.iter().find(|one| one.type_ == degraded.kind && one.status == "True");
    let is_recent = since.is_none_or(|one| now.0.duration_since(one.last_transition_time.0) < SOON);
    let for_deployers = for_deployers(&progressing, &degraded, is_recent);
    let ready = ready_and_restored(store, snapshot, observed);
    let reconciled = reconciled(&ready, &progressing, &degraded);
    let new_conditions =
        [ready, progressing, degraded, slots_assigned(store, observed, migration), reconciled];
    let generation = store.metadata.generation.unwrap_or_default();
    let all = new_conditions.into_iter().chain(for_deployers);
    let all = all.chain(backup::conditions(store, snapshot, now));
    all.map(|one| one.since(before, generation, now)).collect()
}

/// `Reconciled`, the one condition for `kubectl wait`: `Progressing` is also false after a rollback, and `Ready` is
/// true during a change.
fn reconciled(
    ready: &NewCondition,
    progressing: &NewCondition,
    degraded: &NewCondition,
) -> NewCondition {
    let is_done = ["Reconciled", "Hibernated", POSTPONED].contains(&progressing.reason);
    let (holds, cause) = match () {
        () if degraded.holds => (false, degraded),
        () if is_done && !ready.holds && ready.reason != "Hibernated" => (false, ready),
        () => (is_done, progressing),
    };
    NewCondition { kind: "Reconciled", holds, reason: cause.reason, message: cause.message.clone() }
}

/// `Reconciling` and `Stalled`, the conditions by which Flux and others judge any resource
/// ([kstatus]): a store with a problem must not look finished to them.
///
/// [kstatus]: https://github.com/kubernetes-sigs/cli-utils/blob/master/pkg/kstatus/README.md
fn for_deployers(
    progressing: &NewCondition,
    degraded: &NewCondition,
    is_recent: bool,
) -> [NewCondition; 2] {
    let may_pass = MAY_PASS.contains(&degraded.reason)
        || (is_recent && MAY_PASS_SOON.contains(&degraded.reason));
    let stalled = degraded.holds && !may_pass;
    // A store that waits for a restart permit matches its spec, and may wait for hours.
    let is_changing = progressing.holds && progressing.reason != POSTPONED;
    let reconciling = !stalled && (is_changing || degraded.holds);
    let condition = |kind, holds, cause: &NewCondition| {
        let (reason, message) = (cause.reason, cause.message.clone());
        NewCondition { kind, holds, reason, message }
    };
    let cause = if progressing.holds { progressing } else { degraded };
    let cause = if reconciling { cause } else { progressing };
    [condition("Reconciling", reconciling, cause), condition("Stalled", stalled, degraded)]
}

/// A condition without its transition time.
pub(crate) struct NewCondition {
    pub(crate) kind: &'static str,
    pub(crate) holds: bool,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl NewCondition {
    /// Keeps the transition time of the previous condition if the status is the same.
    pub(crate) fn since(self, before: &[Condition], generation: i64, now: &Time) -> Condition {
        let status = if self.holds { "True" } else { "False" };
        let same = before.iter().find(|one| one.type_ == self.kind && one.status == status);
        Condition {
            type_: self.kind.into(),
            status: status.into(),
            reason: self.reason.into(),
            message: self.message,
            observed_generation: Some(generation),
            last_transition_time: same
                .map_or_else(|| now.clone(), |one| one.last_transition_time.clone()),
        }
    }
}

/// `Ready`: all slots are served, with the data that a new store was to begin with.
fn ready_and_restored(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
) -> NewCondition {
    let ready = ready(store, snapshot, observed);
    let restoring = backup::restoring(store, snapshot)
        .filter(|_| ready.holds)
        .or_else(|| recovery::restoring(store, observed));
    match backup::old_volumes(snapshot).or(restoring.map(|message| ("Restoring", message))) {
        Some((reason, message)) => NewCondition { holds: false, reason, message, ..ready },
        None => ready,
    }
}

/// Whether all slots are served. Stays true while the store changes.
pub(super) fn ready(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
) -> NewCondition {
    let condition = |holds, reason, message| NewCondition { kind: "Ready", holds, reason, message };
    if store.spec.hibernated {
        return condition(false, "Hibernated", HIBERNATED.into());
    }
    let Some(topology) = &observed.topology else {
        return condition(false, "ClusterUnavailable", without_topology(observed).into());
    };
    // A new shard without slots has no clients yet.
    let owns = |shard: u32| {
        let shards = snapshot.topology().map_or(&[][..], |topology| &topology.shards);
        shards.iter().any(|one| one.id == shard && !one.slots.is_empty())
    };
    // A terminating leader serves until another takes over.
    let serves = |shard: &ObservedShard| {
        let leader = shard.replicas.iter().find(|replica| Some(replica.id) == shard.leader);
        let pod = leader.and_then(|leader| observed.pods.get(&leader.pod_id?));
        pod.is_some_and(|pod| pod.terminating || pod.serves())
    };
    let numbered = (0..).zip(&topology.shards);
    match numbered.clone().find(|(number, shard)| owns(*number) && !serves(shard)) {
        Some((number, _)) => condition(
            false,
            "ShardWithoutLeader",
            format!("shard {number} has no leader that is ready"),
        ),
        None => condition(true, "AllSlotsServed", "all slots are served".into()),
    }
}

/// `Progressing`: steps are being taken, or something is in progress.
fn progressing(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    observed: &ObservedState,
    steps: &[Step],
) -> NewCondition {
    let condition =
        |holds, reason, message| NewCondition { kind: "Progressing", holds, reason, message };
    if store.spec.paused {
        return condition(
            false,
            "Paused",
            "spec.paused is set: the operator changes nothing".into(),
        );
    }
    if let Some(step) = steps.first() {
        return condition(true, "Reconciling", describe(&store.name_any(), step).1);
    }
    let growing = || growing_volume(snapshot).filter(|_| !store.spec.hibernated);
    let restoring = || backup::restoring(store, snapshot);
    if !observed.losses.is_empty() {
        return condition(true, "Waiting", "volumes are lost: see the condition Stalled".into());
    }
    if let Some(why) = recovery::restoring(store, observed)
        .or_else(|| in_progress(store, observed))
        .or_else(growing)
        .or_else(restoring)
    {
        return condition(true, "Waiting", why);
    }
    if let Some(pod) = observed.pods.iter().find(|(_, pod)| pod.outdated) {
        let pod = objects::pod_name(&store.name_any(), *pod.0);
        let why = format!("pod {pod} has the old template until other stores have restarted");
        return condition(true, POSTPONED, why);
    }
    if store.spec.hibernated {
        return condition(false, "Hibernated", HIBERNATED.into());
    }
    if observed.is_rolled_back() {
        return condition(false, problems::ROLLED_BACK, problems::rolled_back(snapshot));
    }
    condition(false, "Reconciled", "the store matches its spec".into())
}

/// What differs from the spec although no step can be taken now.
fn in_progress(store: &KVStore, observed: &ObservedState) -> Option<String> {
    if store.spec.hibernated {
        return (!observed.pods.is_empty()).then(|| "the pods are stopping".into());
    }
    let Some(topology) = &observed.topology else { return Some(without_topology(observed).into()) };
    if topology.migration.is_some() {
        return Some("slots are moving".into());
    }
    let pod_ids = PodId::all(store.spec.shards(), store.spec.replicas);
    let serves = |pod_id: &PodId| {
        let pod = observed.pods.get(pod_id);
        pod.is_some_and(ObservedPod::is_available) && topology.at(*pod_id).is_some()
    };
    let name = |pod_id| objects::pod_name(&store.name_any(), pod_id);
    if let Some(pod_id) = pod_ids.clone().find(|pod_id| !serves(pod_id)) {
        return Some(format!("pod {} is not ready yet", name(pod_id)));
    }
    let is_outdated = |pod_id: &PodId| observed.pods.get(pod_id).is_some_and(|pod| pod.outdated);
    if let Some(pod_id) = pod_ids.clone().find(is_outdated).filter(|_| !observed.restarts_postponed)
    {
        return Some(format!("pod {} still runs with the old template", name(pod_id)));
    }
    let is_awaited = |replica: &&ObservedReplica| replica.announced == AnnouncedAddress::Pending;
    let mut replicas = topology.shards.iter().flat_map(|shard| &shard.replicas);
    let pod_id = replicas.find(is_awaited)?.pod_id?;
    Some(format!("Service {} has no external address yet", name(pod_id)))
}

fn without_topology(observed: &ObservedState) -> &'static str {
    if observed.has_formed {
        "no node answers that has reached shard 0"
    } else {
        "the cluster is forming"
    }
}

/// A volume that is smaller than what was requested for it.
fn growing_volume(snapshot: &ClusterSnapshot) -> Option<String> {
    let claim = snapshot.claims.values().find(|claim| {
        let requested =
            claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref());
        let size =
            |sizes: Option<&BTreeMap<String, Quantity>>| objects::bytes(&sizes?.get("storage")?.0);
        size(capacity)
            .zip(size(requested))
            .is_some_and(|(capacity, requested)| capacity < requested)
    })?;
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let state: Vec<&str> = conditions.map(|one| one.type_.as_str()).collect();
    let state = if state.is_empty() { String::new() } else { format!(": {}", state.join(", ")) };
    Some(format!("the volume of PersistentVolumeClaim {} grows{state}", claim.name_any()))
}

fn slots_assigned(
    store: &KVStore,
    observed: &ObservedState,
    migration: Option<&proto::Migration>,
) -> NewCondition {
    let condition =
        |holds, reason, message| NewCondition { kind: "SlotsAssigned", holds, reason, message };
    if store.spec.hibernated {
        return condition(false, "Hibernated", HIBERNATED.into());
    }
    match (migration, &observed.topology) {
        (Some(migration), _) => {
            let message =
                format!("{} of {} slots have moved", migration.slots_done, migration.slots);
            condition(false, "MigrationInProgress", message)
        }
        (None, None) => condition(false, "ClusterUnavailable", without_topology(observed).into()),
        (None, Some(topology)) if topology.balanced => {
            condition(true, "Balanced", "all slots are on the shards that should own them".into())
        }
        (None, Some(_)) => condition(
            false,
            "RebalancePending",
            "slots will move once all replicas are ready".into(),
        ),
    }
}
