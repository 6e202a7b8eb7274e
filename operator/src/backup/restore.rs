//! The restoration of a new store (`spec.restoreFrom`): a Job that runs until it succeeds, before the
//! store is `Ready`.
//!
//! The record of the cluster's forming says whether the store began with `restoreFrom`: an existing
//! store never does. The ConfigMap `<store>-restored` records that the restoration is over, and only
//! then the store is `Ready`. So whatever is lost in between, a Job is repeated only while the store is
//! not in use.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::{Value, json};

use super::{Obstacle, apply_params, manifests, pods, pods_of, secret_versions};
use crate::act::{OperatorError, StepExecutor, check_ownership};
use crate::crd::{KVStore, RestoreFrom};
use crate::objects::{self, SOURCE_DIGEST};
use crate::observe::ClusterSnapshot;

/// The condition's type.
pub const RESTORED: &str = "Restored";
/// Its reasons when the restoration is over.
pub const DONE: &str = "Restored";
/// See [`DONE`].
pub const CANCELLED: &str = "Cancelled";
/// The reason of [`RestoreState::OldVolumes`].
pub const OLD_VOLUMES: &str = "OldVolumesFound";

/// How far the restoration of a store is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreState {
    /// `restoreFrom` was added to a store that existed already.
    StoreExists,
    /// The store was created with `restoreFrom`, but has adopted the volumes of an earlier one.
    OldVolumes,
    /// The cluster has to form first.
    Waiting,
    /// Something in the spec has to be corrected.
    Blocked(Obstacle),
    /// The Job runs.
    Running,
    /// The Job's last attempt failed, for this reason.
    Failing(String),
    /// It is over: the condition's reason and message.
    Over(&'static str, String),
}

impl RestoreState {
    /// Whether the store is not ready, since its data are still to come.
    pub fn is_pending(&self) -> bool {
        !matches!(
            self,
            RestoreState::StoreExists | RestoreState::OldVolumes | RestoreState::Over(..)
        )
    }
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// Nothing can be done now.
    Wait,
    /// Start the Job.
    Start,
    /// Delete the Job, which was made for another spec, and its pods.
    Stop,
    /// Record that the store has its data.
    RecordDone,
    /// Record that the store keeps what it has, since `restoreFrom` was removed.
    RecordCancelled,
}

/// The Job, as the next step depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedJob {
    /// It restores what the spec asks for now.
    pub is_current: bool,
    /// It has succeeded.
    pub is_complete: bool,
}

/// The next step of a restoration that is not recorded as over. `is_wanted`: the spec still asks for
/// it. `can_run`: the cluster serves all slots.
pub fn next_step(is_wanted: bool, can_run: bool, job: Option<ObservedJob>) -> RestoreStep {
    match job {
        // Its pods must be gone before anything else happens: they still write.
        Some(job) if !is_wanted || !job.is_current => RestoreStep::Stop,
        Some(job) if job.is_complete => RestoreStep::RecordDone,
        Some(_) => RestoreStep::Wait,
        None if !is_wanted => RestoreStep::RecordCancelled,
        None if can_run => RestoreStep::Start,
        None => RestoreStep::Wait,
    }
}

/// Takes the next step. `None`: the store is not restored from anything.
pub(super) async fn reconcile(
    executor: &StepExecutor<'_>,
    is_serving: bool,
) -> Result<Option<RestoreState>, OperatorError> {
    let store = executor.store;
    let known = known(store, executor.snapshot);
    if known != Some(RestoreState::Running) {
        return Ok(known);
    }
    let namespace = store.namespace().unwrap_or_default();
    let records: Api<ConfigMap> = Api::namespaced(executor.client.clone(), &namespace);
    let record = records.get_opt(&record_name(store)).await?;
    if let Some(record) = &record {
        check_ownership(store, "ConfigMap", record)?;
    }
    if let Some(over) = record.as_ref().and_then(|record| recorded(store, record)) {
        // It has done its work, and holds a volume.
        let jobs: Api<Job> = Api::namespaced(executor.client.clone(), &namespace);
        jobs.delete_opt(&manifests::restore_name(store), &DeleteParams::background()).await?;
        return Ok(Some(over));
    }
    advance(executor, &namespace, is_serving).await.map(Some)
}

/// What the snapshot says. A restoration that may be under way counts as running.
pub(super) fn known(store: &KVStore, snapshot: &ClusterSnapshot) -> Option<RestoreState> {
    if snapshot.begins_restored {
        return Some(known_to_be_over(store).unwrap_or(RestoreState::Running));
    }
    let had_cluster = store.status.as_ref().is_some_and(|status| status.shards > 0);
    let mut before = store.status.iter().flat_map(|status| &status.conditions);
    let state = match before.find(|one| one.type_ == RESTORED) {
        Some(before) if before.reason == OLD_VOLUMES => RestoreState::OldVolumes,
        _ if had_cluster => RestoreState::StoreExists,
        _ if snapshot.topology().is_none() => RestoreState::Waiting,
        _ if snapshot.initial_members.is_some() => RestoreState::StoreExists,
        _ => RestoreState::OldVolumes,
    };
    store.spec.restore_from.as_ref().map(|_| state)
}

/// The status says so only after the record does, which therefore need not be read again.
fn known_to_be_over(store: &KVStore) -> Option<RestoreState> {
    let conditions = store.status.iter().flat_map(|status| &status.conditions);
    let is_over = |one: &&Condition| one.type_ == RESTORED && reason(&one.reason).is_some();
    let condition = conditions.into_iter().find(is_over)?;
    Some(RestoreState::Over(reason(&condition.reason)?, condition.message.clone()))
}

fn reason(text: &str) -> Option<&'static str> {
    [DONE, CANCELLED].into_iter().find(|reason| *reason == text)
}

fn record_name(store: &KVStore) -> String {
    format!("{}-restored", store.name_any())
}

/// What the record says; `None`: it is of an earlier store of the same name, and about to be deleted.
fn recorded(store: &KVStore, record: &ConfigMap) -> Option<RestoreState> {
    let is_owner = |uid: &str| Some(uid) == store.uid().as_deref();
    record.owner_references().iter().find(|owner| is_owner(&owner.uid))?;
    let data = record.data.as_ref()?;
    Some(RestoreState::Over(reason(data.get("reason")?)?, data.get("message")?.clone()))
}

async fn advance(
    executor: &StepExecutor<'_>,
    namespace: &str,
    is_serving: bool,
) -> Result<RestoreState, OperatorError> {
    let StepExecutor { client, store, defaults, .. } = *executor;
    let name = manifests::restore_name(store);
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let existing = jobs.get_opt(&name).await?;
    if let Some(existing) = &existing {
        check_ownership(store, "Job", existing)?;
    }
    let is_complete = existing.as_ref().is_some_and(|job| has_condition(job, "Complete"));
    let (from, mut secrets) = (store.spec.restore_from.as_ref(), String::new());
    if let Some(from) = from.filter(|_| !is_complete) {
        secrets = match secret_versions(client, namespace, from.into()).await? {
            Ok(versions) => versions,
            Err(obstacle) => return Ok(RestoreState::Blocked(obstacle)),
        };
    }
    let pods = if existing.is_some() { pods_of(client, namespace, &name).await? } else { vec![] };
    let error = pods::newest(&pods).and_then(pods::error);
    let wanted = from.map(|from| manifests::restore(store, from, defaults, &secrets));
    let job = existing.as_ref().map(|job| {
        let is_current =
            wanted.as_ref().is_some_and(|wanted| is_current(job, wanted, error.is_some()));
        // A hibernated store has no pods.
        let is_current = is_current && (is_complete || !store.spec.hibernated);
        ObservedJob { is_current, is_complete }
    });
    let can_run = is_serving && !store.spec.hibernated;
    match next_step(from.is_some(), can_run, job) {
        RestoreStep::Wait => {}
        _ if store.spec.paused => {}
        RestoreStep::Start => {
            tracing::info!(store = store.name_any(), "restoring the store's data");
            executor.apply(wanted.as_ref().expect("it is wanted"), &apply_params()).await?;
            return Ok(RestoreState::Running);
        }
        // The next Job must not begin while the pods of this one still write.
        RestoreStep::Stop => drop(jobs.delete_opt(&name, &DeleteParams::foreground()).await?),
        RestoreStep::RecordDone => {
            let message = restored_message(from.expect("it is wanted"));
            record(executor, namespace, DONE, &message).await?;
        }
        RestoreStep::RecordCancelled => {
            let message = "spec.restoreFrom was removed, so the store is ready as it is";
            record(executor, namespace, CANCELLED, message).await?;
        }
    }
    Ok(match (existing, error) {
        (None, _) => RestoreState::Waiting,
        (Some(_), None) => RestoreState::Running,
        (Some(_), Some(why)) => RestoreState::Failing(why),
    })
}

/// Whether a Job restores what the spec asks for now. One that fails is also replaced when anything else has
/// changed that it was made from, such as its Secrets, image or memory.
pub(super) fn is_current(job: &Job, wanted: &Value, is_failing: bool) -> bool {
    let is_same = |name: &str| {
        let there = job.annotations().get(name).map(String::as_str);
        there == wanted["metadata"]["annotations"][name].as_str()
    };
    is_same(manifests::REQUEST_DIGEST) && (!is_failing || is_same(SOURCE_DIGEST))
}

fn restored_message(from: &RestoreFrom) -> String {
    match &from.at {
        Some(at) => format!("the store began with the data of {} as of {at}", from.url),
        None => format!("the store began with the last data of {}", from.url),
    }
}

/// Records that it is over. Only the first record counts. The Job is deleted once it is there.
async fn record(
    executor: &StepExecutor<'_>,
    namespace: &str,
    reason: &'static str,
    message: &str,
) -> Result<(), OperatorError> {
    let store = executor.store;
    let name = record_name(store);
    let record = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": objects::metadata(store, &name, None),
        "immutable": true,
        "data": { "reason": reason, "message": message },
    });
    let record: ConfigMap = serde_json::from_value(record).map_err(kube::Error::SerdeError)?;
    let records: Api<ConfigMap> = Api::namespaced(executor.client.clone(), namespace);
    match records.create(&PostParams::default(), &record).await {
        // By another operator, or for an earlier store: the next round reads it.
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        created => drop(created?),
    }
    tracing::info!(store = store.name_any(), "{message}");
    Ok(())
}

/// Whether the Job's controller has set this condition.
pub(super) fn has_condition(job: &Job, kind: &str) -> bool {
    let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|one| one.type_ == kind && one.status == "True")
}
