//! `KVStoreBackup`: backs up a store once, in a Job.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use super::manifests::{self, Location};
use super::restore::has_condition;
use super::{pods, pods_of, secret_versions};
use crate::act::{FIELD_MANAGER, OperatorError};
use crate::crd::{BackupPhase, KVStore, KVStoreBackup, KVStoreBackupStatus};
use crate::objects::{self, Defaults, STORE_LABEL};
use crate::rollback;
use crate::status::NewCondition;

/// How often a backup that is not over is looked at. Most take seconds.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Delay after a request that failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// What all backups share.
pub struct BackupContext {
    /// The Kubernetes API.
    pub client: Client,
    /// What the operator's installation gives every store.
    pub defaults: Arc<Defaults>,
}

/// Carries out all backups, in this namespace or in all.
pub async fn run(context: BackupContext, namespace: Option<&str>) {
    let client = context.client.clone();
    let backups: Api<KVStoreBackup> = match namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };
    let controller = Controller::new(backups, watcher::Config::default());
    let on_error = |backup: Arc<KVStoreBackup>, error: &OperatorError, _| {
        tracing::warn!(backup = backup.name_any(), "cannot back up: {error}");
        Action::requeue(RETRY_DELAY)
    };
    let rounds = controller.run(reconcile, on_error, Arc::new(context));
    rounds
        .for_each(async |round| {
            if let Err(kube::runtime::controller::Error::QueueError(error)) = round {
                tracing::warn!("cannot watch KVStoreBackups: {error}");
            }
        })
        .await;
}

async fn reconcile(
    backup: Arc<KVStoreBackup>,
    context: Arc<BackupContext>,
) -> Result<Action, OperatorError> {
    let before = backup.status.clone().unwrap_or_default();
    if backup.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let mut after = if is_over(&before) { before } else { advance(&context, &backup).await? };
    after.observed_generation = backup.metadata.generation;
    after.conditions = conditions(&backup, &after, &Time(Timestamp::now()));
    if backup.status.as_ref() != Some(&after) {
        let patch = json!({
            "apiVersion": KVStoreBackup::api_version(&()),
            "kind": KVStoreBackup::kind(&()),
            "status": after,
        });
        let namespace = backup.namespace().unwrap_or_default();
        let backups: Api<KVStoreBackup> = Api::namespaced(context.client.clone(), &namespace);
        let params = PatchParams::apply(FIELD_MANAGER).force();
        backups.patch_status(&backup.name_any(), &params, &Patch::Apply(patch)).await?;
    }
    Ok(if is_over(&after) { Action::await_change() } else { Action::requeue(POLL_INTERVAL) })
}

/// The state as conditions, for `kubectl wait`, Flux and Argo CD.
pub fn conditions(
    backup: &KVStoreBackup,
    status: &KVStoreBackupStatus,
    now: &Time,
) -> Vec<Condition> {
    let reason = match status.state {
        BackupPhase::Pending => "Pending",
        BackupPhase::Running => "Running",
        BackupPhase::Complete => "Complete",
        BackupPhase::Failed => "Failed",
    };
    let before = backup.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let generation = backup.metadata.generation.unwrap_or_default();
    let all = [
        ("Ready", status.state == BackupPhase::Complete),
        ("Reconciling", !is_over(status)),
        ("Stalled", status.state == BackupPhase::Failed),
    ];
    all.map(|(kind, holds)| {
        NewCondition { kind, holds, reason, message: status.message.clone() }
            .since(before, generation, now)
    })
    .into()
}

fn is_over(status: &KVStoreBackupStatus) -> bool {
    matches!(status.state, BackupPhase::Complete | BackupPhase::Failed)
}

/// Starts the Job if there is none yet, and returns how far it is.
pub async fn advance(
    context: &BackupContext,
    backup: &KVStoreBackup,
) -> Result<KVStoreBackupStatus, OperatorError> {
    let client = &context.client;
    let (namespace, name) = (backup.namespace().unwrap_or_default(), manifests::once_name(backup));
    let jobs: Api<Job> = Api::namespaced(client.clone(), &namespace);
    if let Some(job) = jobs.get_opt(&name).await? {
        let is_owner = |uid: &str| Some(uid) == backup.uid().as_deref();
        if !job.owner_references().iter().any(|owner| is_owner(&owner.uid)) {
            // The Job of an earlier KVStoreBackup with the same name is about to be deleted.
            return Ok(pending(format!("Job {name} exists and belongs to something else")));
        }
        return Ok(progress(&job, &pods_of(client, &namespace, &name).await?));
    }
    let stores: Api<KVStore> = Api::namespaced(client.clone(), &namespace);
    let Some(store) = stores.get_opt(&backup.spec.store).await? else {
        return Ok(pending(format!("KVStore {} does not exist", backup.spec.store)));
    };
    if store.spec.hibernated {
        return Ok(pending("the store is hibernated".into()));
    }
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &namespace);
    let set = sets.get_opt(&objects::set_name(&backup.spec.store, 0)).await?;
    let of_store = ListParams::default().labels(&format!("{STORE_LABEL}={}", backup.spec.store));
    let nodes = Api::<Pod>::namespaced(client.clone(), &namespace).list(&of_store).await?;
    let store = rollback::with_image_of_nodes(&store, set.as_ref(), nodes.iter());
    let Some(location) = location(backup, &store) else {
        let message = "set spec.url, or spec.backup of the store".to_owned();
        return Ok(pending(message));
    };
    let secrets = match secret_versions(client, &namespace, location).await? {
        Ok(versions) => versions,
        Err(obstacle) => return Ok(pending(obstacle.message)),
    };
    let job = manifests::once(&store, backup, location, &context.defaults, &secrets);
    let job: Job = match serde_json::from_value(job) {
        Ok(job) => job,
        Err(error) => return Ok(pending(format!("podTemplate is invalid: {error}"))),
    };
    match jobs.create(&PostParams::default(), &job).await {
        // Another operator was faster.
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        Err(kube::Error::Api(status)) if status.code == 422 => {
            return Ok(pending(status.message.clone()));
        }
        created => drop(created?),
    }
    tracing::info!(backup = backup.name_any(), "backing up {}", backup.spec.store);
    Ok(KVStoreBackupStatus { state: BackupPhase::Running, ..KVStoreBackupStatus::default() })
}

fn pending(message: String) -> KVStoreBackupStatus {
    KVStoreBackupStatus { message, ..KVStoreBackupStatus::default() }
}

/// Where the backup goes: to its own address, or to that of the store.
fn location<'a>(backup: &'a KVStoreBackup, store: &'a KVStore) -> Option<Location<'a>> {
    let spec = &backup.spec;
    let (authority, pod_template) =
        (spec.certificate_authority.as_ref(), spec.pod_template.as_ref());
    let Some(url) = &spec.url else {
        let usual = Location::from(store.spec.backup.as_ref()?);
        let (authority, pod_template) =
            (authority.or(usual.authority), pod_template.or(usual.pod_template));
        return Some(Location { authority, pod_template, ..usual });
    };
    let (credentials, key) = (spec.credentials_secret.as_deref(), spec.key_secret.as_ref());
    Some(Location { url, credentials, key, authority, pod_template })
}

/// How far a Job with these pods is.
pub fn progress(job: &Job, pods: &[Pod]) -> KVStoreBackupStatus {
    let error = || pods::newest(pods).and_then(pods::error);
    let running = KVStoreBackupStatus { state: BackupPhase::Running, ..Default::default() };
    if has_condition(job, "Complete") {
        let report = pods.iter().find(|pod| pods::has_succeeded(pod)).and_then(pods::report);
        let (until, bytes) = report.map(|report| (report.until, report.bytes)).unzip();
        let size = bytes.map(readable);
        return KVStoreBackupStatus { state: BackupPhase::Complete, until, size, ..running };
    }
    if has_condition(job, "Failed") {
        let name = job.name_any();
        let message =
            error().unwrap_or_else(|| format!("kubectl describe job {name} says why it failed"));
        return KVStoreBackupStatus { state: BackupPhase::Failed, message, ..running };
    }
    KVStoreBackupStatus { message: error().unwrap_or_default(), ..running }
}

/// A size as a Kubernetes quantity with at most four digits, rounded up.
fn readable(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["", "Ki", "Mi", "Gi", "Ti", "Pi"];
    let (mut number, mut unit) = (bytes, 0);
    while number >= 10_000 && unit + 1 < UNITS.len() {
        (number, unit) = (number.div_ceil(1_024), unit + 1);
    }
    format!("{number}{}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short() {
        let cases = [(0, "0"), (9_999, "9999"), (10_000, "10Ki"), (13 << 20, "13Mi")];
        for (bytes, wanted) in cases {
            assert_eq!(readable(bytes), wanted);
        }
        assert_eq!(readable(u64::MAX), "16384Pi");
    }
}
