//! Backups of a store, and its restoration from one, by pods that run `ringfort admin`:
//!
//! ```text
//! Deployment <store>-backup    stores every write, soon after it was made (`spec.backup`)
//! CronJob <store>-backup       the same at planned times, with a schedule (`schedule`)
//! Job <store>-restore          gives a new store its data (`restore`)
//! Job <store>-recover          gives lost shards their data (`recover`)
//! Job backup-<name>            a KVStoreBackup (`once`)
//! ```
//!
//! The archive itself knows what it has, so a pod can be replaced at any time. These pods do not have
//! the labels of the store's nodes: Services, budgets and `plan` do not see them.

pub mod manifests;
pub mod once;
pub mod pods;
pub mod recover;
pub mod restore;
pub mod schedule;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, PatchParams};
use kube::core::ApiResource;
use kube::{Client, Resource, ResourceExt};
use serde_json::Value;

use self::manifests::{Location, TASK_LABEL};
use self::restore::RestoreState;
use self::schedule::Due;
use crate::act::{FIELD_MANAGER, OperatorError, StepExecutor, check_ownership};
use crate::crd::{CertificateAuthority, KVStore};
use crate::objects::SOURCE_DIGEST;
use crate::observe::ClusterSnapshot;

/// What the object of a [`CertificateAuthority`] has, for messages.
const AUTHORITY: &str = "the certificate of the storage's authority";

/// What is known of a store's backup and restoration, beside its nodes' statuses.
#[derive(Clone, Debug, Default)]
pub struct BackupState {
    /// Why the backup's pods are not what the spec asks for.
    pub obstacle: Option<Obstacle>,
    /// The pods of `spec.backup`.
    pub pods: Vec<Pod>,
    /// With a schedule, the last backup that was due.
    pub due: Option<Due>,
    /// Its objects may exist although the spec has no backup, since Kubernetes did not answer.
    pub is_unknown: bool,
    /// How far the restoration is, if there is one.
    pub restore: Option<RestoreState>,
    /// Why lost shards are not being restored.
    pub recovery_error: Option<String>,
}

/// What the user has to correct first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The condition's reason.
    pub reason: &'static str,
    /// What to do.
    pub message: String,
}

impl Obstacle {
    fn secret(message: String) -> Obstacle {
        Obstacle { reason: "SecretMissing", message }
    }
}

/// Brings the objects in line with `spec.backup` and `spec.restoreFrom`. `is_serving`: the store's nodes
/// serve all slots.
pub async fn reconcile(
    executor: &StepExecutor<'_>,
    is_serving: bool,
) -> Result<BackupState, OperatorError> {
    let store = executor.store;
    let is_deleted = store.metadata.deletion_timestamp.is_some();
    let restore = if is_deleted { None } else { restore::reconcile(executor, is_serving).await? };
    let is_stopped = store.spec.hibernated || is_deleted;
    let Some(backup) = store.spec.backup.as_ref().filter(|_| !is_stopped) else {
        if !store.spec.paused && may_have_objects(store) {
            match sync(executor, None).await {
                // A role from before there were backups does not allow any, so there is none.
                Err(OperatorError::Kubernetes(kube::Error::Api(status))) if status.code == 403 => {}
                synced => synced?,
            }
        }
        return Ok(BackupState { restore, ..BackupState::default() });
    };
    let (client, namespace) = (executor.client, store.namespace().unwrap_or_default());
    let obstacle = match secret_versions(client, &namespace, backup.into()).await? {
        Err(obstacle) => Some(obstacle),
        // Pods that find no cluster would be restarted with growing delays.
        Ok(_) if store.spec.paused || executor.snapshot.topology().is_none() => None,
        Ok(secrets) => {
            let wanted = manifests::backup(store, backup, executor.defaults, &secrets);
            match sync(executor, Some(&wanted)).await {
                Err(OperatorError::Kubernetes(kube::Error::Api(status))) if status.code == 422 => {
                    Some(Obstacle { reason: "InvalidBackup", message: status.message.clone() })
                }
                synced => synced.map(|()| None)?,
            }
        }
    };
    let pods = pods_of(client, &namespace, &manifests::backup_name(store)).await?;
    let due = match backup.schedule {
        Some(_) => schedule::reconcile(executor, &pods).await?,
        None => None,
    };
    Ok(BackupState { obstacle, pods, due, is_unknown: false, restore, recovery_error: None })
}

/// What is known after a request to Kubernetes has failed.
pub fn unknown(store: &KVStore, snapshot: &ClusterSnapshot) -> BackupState {
    let restore = restore::known(store, snapshot);
    BackupState { is_unknown: true, restore, ..BackupState::default() }
}

/// Whether the status does not rule out that there are objects of an earlier spec. Asking Kubernetes in
/// every round would cost two requests for every store.
fn may_have_objects(store: &KVStore) -> bool {
    store.status.as_ref().is_none_or(|status| {
        status.backup.is_some() || Some(status.observed_generation) != store.metadata.generation
    })
}

/// Applies the Deployment or CronJob that is wanted, and deletes the other.
async fn sync(executor: &StepExecutor<'_>, wanted: Option<&Value>) -> Result<(), OperatorError> {
    let store = executor.store;
    let (name, namespace) = (manifests::backup_name(store), store.namespace().unwrap_or_default());
    let kinds = [ApiResource::erase::<Deployment>(&()), ApiResource::erase::<CronJob>(&())];
    for kind in kinds {
        let api: Api<DynamicObject> =
            Api::namespaced_with(executor.client.clone(), &namespace, &kind);
        let existing = api.get_opt(&name).await?;
        match (wanted.filter(|wanted| wanted["kind"] == kind.kind.as_str()), existing) {
            (Some(wanted), existing) => {
                let digest = wanted["metadata"]["annotations"][SOURCE_DIGEST].as_str();
                let there = existing.as_ref().and_then(|one| one.annotations().get(SOURCE_DIGEST));
                if there.map(String::as_str) != digest {
                    executor.apply(wanted, &apply_params()).await?;
                    tracing::info!(store = store.name_any(), "applied {} {name}", kind.kind);
                }
            }
            // An object of that name that belongs to someone else is left alone.
            (None, Some(existing)) if check_ownership(store, &kind.kind, &existing).is_ok() => {
                api.delete_opt(&name, &DeleteParams::background()).await?;
                tracing::info!(store = store.name_any(), "deleted {} {name}", kind.kind);
            }
            (None, _) => {}
        }
    }
    Ok(())
}

fn apply_params() -> PatchParams {
    PatchParams::apply(FIELD_MANAGER).force().validation_strict()
}

/// The pods of one of our objects.
async fn pods_of(client: &Client, namespace: &str, name: &str) -> Result<Vec<Pod>, kube::Error> {
    let of_task = ListParams::default().labels(&format!("{TASK_LABEL}={name}"));
    Ok(namespaced::<Pod>(client, namespace).list(&of_task).await?.items)
}

fn namespaced<K>(client: &Client, namespace: &str) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
{
    Api::namespaced(client.clone(), namespace)
}

/// The versions of the Secrets and ConfigMaps that a location needs, or which one is missing.
async fn secret_versions(
    client: &Client,
    namespace: &str,
    location: Location<'_>,
) -> Result<Result<String, Obstacle>, kube::Error> {
    let secrets: Api<Secret> = namespaced(client, namespace);
    let mut versions = Vec::new();
    let mut needed: Vec<(&str, Option<&str>, &str)> = Vec::new();
    needed.extend(location.credentials.map(|name| (name, None, "the storage's credentials")));
    needed.extend(
        location.key.map(|key| (key.name.as_str(), Some(key.key.as_str()), "the backup's secret")),
    );
    needed.extend(location.authority.and_then(|authority| {
        Some((authority.secret.as_deref()?, Some(authority.key.as_str()), AUTHORITY))
    }));
    for (name, key, content) in needed {
        let Some(secret) = secrets.get_opt(name).await? else {
            let content = key.map_or(content.to_owned(), |key| format!("{content} under {key}"));
            return Ok(Err(Obstacle::secret(format!(
                "Secret {name} does not exist: create it with {content}"
            ))));
        };
        let has = |key: &str| secret.data.as_ref().is_some_and(|data| data.contains_key(key));
        if let Some(key) = key.filter(|key| !has(key)) {
            return Ok(Err(Obstacle::secret(format!("Secret {name} has no key {key}"))));
        }
        versions.push(secret.resource_version().unwrap_or_default());
    }
    if let Some(CertificateAuthority { config_map: Some(name), key, .. }) = location.authority {
        let Some(map) = namespaced::<ConfigMap>(client, namespace).get_opt(name).await? else {
            return Ok(Err(Obstacle::secret(format!(
                "ConfigMap {name} does not exist: create it with {AUTHORITY} under {key}"
            ))));
        };
        if !map.data.as_ref().is_some_and(|data| data.contains_key(key)) {
            return Ok(Err(Obstacle::secret(format!("ConfigMap {name} has no key {key}"))));
        }
        versions.push(map.resource_version().unwrap_or_default());
    }
    Ok(Ok(versions.join(" ")))
}
