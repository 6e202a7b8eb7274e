//! The manifests of pods that run `ringfort admin` for a store: pure functions of its spec.

use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use crate::certificates;
use crate::crd::{
    Backup, BackupPodTemplate, CertificateAuthority, KVStore, KVStoreBackup, KeySecret, RestoreFrom,
};
use crate::objects::{
    self, BACKUP_OF_LABEL, Defaults, PEER_PORT, SECRET_MODE, SOURCE_DIGEST, STORE_LABEL,
};
use crate::plan::PodId;

/// Label on the pods: the name of the object that they belong to.
pub const TASK_LABEL: &str = "ringfort.dev/task";
/// Annotation on the Job of a restoration: a digest of what the user asks for.
pub const REQUEST_DIGEST: &str = "ringfort.dev/restores";
/// Annotation on the pods: the versions of the Secrets that they use, so that a changed Secret replaces
/// them.
const SECRETS: &str = "ringfort.dev/secrets";

/// Nodes of the first shard that the pods ask for the others.
const NODES_MAX: u32 = 3;
/// A backup can be interrupted at any time, and continues where the archive ends. Nothing handles
/// SIGTERM, so the pod would take all of a longer period.
const GRACE_SECONDS: u32 = 1;
/// How long a continuous backup tries again before its pod fails. Short failures are normal, and the nodes
/// keep their logs for longer than it may take until the pod is started again.
const FAIL_AFTER: &str = "2m";
/// Requests of a backup, which holds a piece of each shard's log at a time.
const BACKUP_CPU: &str = "50m";
const BACKUP_MEMORY: &str = "128Mi";
/// A restoration that fails is restarted for ever, with growing delays: its cause may end at any time.
const RESTARTS_MAX: i32 = i32::MAX;
/// Attempts of a scheduled backup or a `KVStoreBackup` after the first one. Each repeats what fails
/// for a minute itself.
const RETRIES_MAX: u32 = 2;
/// Seconds for which the Job of a `KVStoreBackup` is kept for its log.
const LOG_KEPT_SECONDS: u32 = 24 * 3_600;
/// Shards whose data fit on a volume of `storage.size`, which is at least four times one shard's.
const SHARDS_PER_VOLUME: u32 = 4;

/// Where a backup is, and what is needed to read and write it.
#[derive(Clone, Copy, Debug)]
pub struct Location<'a> {
    /// Its address.
    pub url: &'a str,
    /// The Secret with environment variables.
    pub credentials: Option<&'a str>,
    /// The Secret with the key.
    pub key: Option<&'a KeySecret>,
    /// The storage's private certificate authority.
    pub authority: Option<&'a CertificateAuthority>,
    /// Additions to the pods.
    pub pod_template: Option<&'a BackupPodTemplate>,
}

impl<'a> From<&'a Backup> for Location<'a> {
    fn from(backup: &'a Backup) -> Location<'a> {
        Location {
            url: &backup.url,
            credentials: backup.credentials_secret.as_deref(),
            key: backup.key_secret.as_ref(),
            authority: backup.certificate_authority.as_ref(),
            pod_template: backup.pod_template.as_ref(),
        }
    }
}

impl<'a> From<&'a RestoreFrom> for Location<'a> {
    fn from(from: &'a RestoreFrom) -> Location<'a> {
        Location {
            url: &from.url,
            credentials: from.credentials_secret.as_deref(),
            key: from.key_secret.as_ref(),
            authority: from.certificate_authority.as_ref(),
            pod_template: from.pod_template.as_ref(),
        }
    }
}

/// The name of the Deployment or CronJob for `spec.backup`.
pub fn backup_name(store: &KVStore) -> String {
    format!("{}-backup", store.name_any())
}

/// The name of the Job for `spec.restoreFrom`.
pub fn restore_name(store: &KVStore) -> String {
    format!("{}-restore", store.name_any())
}

/// The name of the Job that restores lost shards.
pub fn recover_name(store: &KVStore) -> String {
    format!("{}-recover", store.name_any())
}

/// The name of a `KVStoreBackup`'s Job.
pub fn once_name(backup: &KVStoreBackup) -> String {
    format!("backup-{}", backup.name_any())
}

/// The Deployment of a continuous backup, or the CronJob of a scheduled one. `secrets`: the versions
/// of its Secrets.
pub fn backup(store: &KVStore, backup: &Backup, defaults: &Defaults, secrets: &str) -> Value {
    let name = backup_name(store);
    let mut arguments = vec!["backup".to_owned(), backup.url.clone()];
    if backup.schedule.is_none() {
        arguments.push("--follow".into());
        // The pod's status then says why, and from there the store's.
        arguments.push(format!("--fail-after={FAIL_AFTER}"));
    }
    let options = [
        ("interval", backup.interval.as_ref().filter(|_| backup.schedule.is_none())),
        ("checkpoint-every", backup.checkpoint_every.as_ref()),
        ("keep", backup.keep.as_ref()),
    ];
    let given =
        options.iter().filter_map(|(option, value)| Some(format!("--{option}={}", (*value)?)));
    arguments.extend(given);
    let task = Task { name: &name, location: backup.into(), arguments, secrets };
    let mut pod = task.pod(store, defaults);
    let kind = if backup.schedule.is_some() { "CronJob" } else { "Deployment" };
    let spec = match &backup.schedule {
        None => json!({
            "replicas": 1,
            // Two at once would store everything twice.
            "strategy": { "type": "Recreate" },
            "selector": { "matchLabels": { TASK_LABEL: name } },
            "template": pod,
        }),
        Some(schedule) => {
            // The pods of failed attempts stay, and say why.
            pod["spec"]["restartPolicy"] = json!("Never");
            // Tells `schedule` which Jobs are of an earlier spec.
            let metadata = json!({ "annotations": { SOURCE_DIGEST: objects::digest(&pod) } });
            json!({
                "schedule": schedule,
                "concurrencyPolicy": "Forbid",
                "successfulJobsHistoryLimit": 1,
                "failedJobsHistoryLimit": 1,
                "jobTemplate": {
                    "metadata": metadata,
                    "spec": { "backoffLimit": RETRIES_MAX, "template": pod },
                },
            })
        }
    };
    let version = if backup.schedule.is_some() { "batch/v1" } else { "apps/v1" };
    with_digest(json!({
        "apiVersion": version,
        "kind": kind,
        "metadata": objects::metadata(store, &name, None),
        "spec": spec,
    }))
}

/// The Job that restores a new store.
pub fn restore(store: &KVStore, from: &RestoreFrom, defaults: &Defaults, secrets: &str) -> Value {
    let name = restore_name(store);
    let mut arguments =
        ["restore", &from.url, "--replace", "--spool=/spool"].map(String::from).to_vec();
    arguments.extend(from.at.iter().map(|at| format!("--at={at}")));
    let task = Task { name: &name, location: from.into(), arguments, secrets };
    restoring_job(store, &task, defaults, &json!([store.uid(), from]))
}

/// The Job that restores lost shards.
pub fn recover(store: &KVStore, backup: &Backup, defaults: &Defaults, secrets: &str) -> Value {
    let arguments =
        ["restore", &backup.url, "--lost-shards", "--spool=/spool"].map(String::from).to_vec();
    let task = Task { name: &recover_name(store), location: backup.into(), arguments, secrets };
    restoring_job(store, &task, defaults, &json!([store.uid(), backup.url]))
}

/// `request`: what the user asks for.
fn restoring_job(store: &KVStore, task: &Task<'_>, defaults: &Defaults, request: &Value) -> Value {
    let mut pod = task.pod(store, defaults);
    pod["spec"]["restartPolicy"] = json!("OnFailure");
    push(&mut pod["spec"]["volumes"], json!({ "name": "spool", "ephemeral": spool(store) }));
    let container = &mut pod["spec"]["containers"][0];
    push(&mut container["volumeMounts"], json!({ "name": "spool", "mountPath": "/spool" }));
    if task.additions().resources.is_none() {
        // The restore replays one shard at a time in memory, so it needs as much as a node.
        container["resources"] = objects::resources(store);
    }
    let mut job = with_digest(json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": objects::metadata(store, task.name, None),
        "spec": { "backoffLimit": RESTARTS_MAX, "template": pod },
    }));
    job["metadata"]["annotations"][REQUEST_DIGEST] = json!(objects::digest(request));
    job
}

/// The Job of a `KVStoreBackup`.
pub fn once(
    store: &KVStore,
    backup: &KVStoreBackup,
    location: Location<'_>,
    defaults: &Defaults,
    secrets: &str,
) -> Value {
    let name = once_name(backup);
    // Kubernetes shows the content of this file in the pod's status.
    let report = "--report=/dev/termination-log";
    let arguments = ["backup", location.url, report].map(String::from).to_vec();
    let mut pod = Task { name: &name, location, arguments, secrets }.pod(store, defaults);
    // The pods of failed attempts stay, and say why.
    pod["spec"]["restartPolicy"] = json!("Never");
    let mut metadata = objects::metadata(store, &name, None);
    metadata["ownerReferences"] = json!(backup.controller_owner_ref(&()).as_slice());
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata,
        "spec": {
            "backoffLimit": RETRIES_MAX,
            "ttlSecondsAfterFinished": LOG_KEPT_SECONDS,
            "template": pod,
        },
    })
}

/// What a pod does.
struct Task<'a> {
    /// The name of its object.
    name: &'a str,
    location: Location<'a>,
    /// Those of `ringfort admin`.
    arguments: Vec<String>,
    /// The versions of its Secrets.
    secrets: &'a str,
}

impl Task<'_> {
    /// The pod template. Its labels are not those of the store's nodes, which Services lead to.
    fn pod(&self, store: &KVStore, defaults: &Defaults) -> Value {
        let (over, own) = (&store.spec.pod_template, self.additions());
        let account = own.service_account_name.as_ref().or(over.service_account_name.as_ref());
        let mut volumes = vec![volume("tls", &objects::tls_secret(store))];
        volumes.extend(self.location.key.map(|key| volume("key", &key.name)));
        volumes.extend(self.location.authority.map(authority_volume));
        volumes.extend(own.volumes);
        let mut spec = json!({
            "containers": [self.container(store, defaults)],
            "volumes": volumes,
            "terminationGracePeriodSeconds": GRACE_SECONDS,
            "automountServiceAccountToken": false,
            "securityContext": objects::security_context(store, defaults),
        });
        objects::set_given(
            &mut spec,
            [
                ("nodeSelector", json!(over.node_selector)),
                ("tolerations", json!(over.tolerations)),
                ("priorityClassName", json!(over.priority_class_name)),
                ("serviceAccountName", json!(account)),
                ("imagePullSecrets", json!(over.image_pull_secrets)),
            ],
        );
        let labels = json!({
            "app.kubernetes.io/name": "ringfort-backup",
            BACKUP_OF_LABEL: store.name_any(),
            TASK_LABEL: self.name,
        });
        let labels = objects::merged(&json!(own.labels), &labels);
        let annotations =
            objects::merged(&json!(own.annotations), &json!({ SECRETS: self.secrets }));
        json!({ "metadata": { "labels": labels, "annotations": annotations }, "spec": spec })
    }

    fn container(&self, store: &KVStore, defaults: &Defaults) -> Value {
        let mut arguments = vec!["admin".to_owned(), format!("--node={}", nodes(store))];
        if !certificates::is_plain(store) {
            arguments.push("--tls-dir=/tls".into());
        }
        arguments.push("--json".into());
        // Kubernetes expands `$(NAME)`; `$$(` is the escape.
        arguments.extend(self.arguments.iter().map(|text| text.replace("$(", "$$(")));
        let mut mounts = vec![json!({ "name": "tls", "mountPath": "/tls", "readOnly": true })];
        if let Some(key) = self.location.key {
            mounts.push(json!({ "name": "key", "mountPath": "/key", "readOnly": true }));
            arguments.push(format!("--key-file=/key/{}", key.key));
        }
        let (own, mut env) = (self.additions(), Vec::new());
        if self.location.authority.is_some() {
            mounts
                .push(json!({ "name": "authority", "mountPath": "/authority", "readOnly": true }));
            env.push(json!({ "name": "AWS_CA_BUNDLE", "value": "/authority/ca.crt" }));
        }
        // Server-side apply refuses a variable that occurs twice.
        env.retain(|ours| own.env.iter().all(|given| given["name"] != ours["name"]));
        env.extend(own.env);
        mounts.extend(own.volume_mounts);
        let mut container = json!({
            "name": "ringfort",
            "image": store.spec.image.as_deref().unwrap_or(&defaults.image),
            "args": arguments,
            "volumeMounts": mounts,
            // The program's final error message appears in the pod's status.
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "resources": { "requests": { "cpu": BACKUP_CPU, "memory": BACKUP_MEMORY } },
            "securityContext": objects::restricted(),
        });
        if let Some(credentials) = self.location.credentials {
            container["envFrom"] = json!([{ "secretRef": { "name": credentials } }]);
        }
        objects::set_given(
            &mut container,
            [("env", json!(env)), ("resources", json!(own.resources))],
        );
        container
    }

    fn additions(&self) -> BackupPodTemplate {
        self.location.pod_template.cloned().unwrap_or_default()
    }
}

/// The peer addresses through which the cluster is found, whichever single node is down. They are of
/// pods that are there as long as the store, so that scaling it hardly ever changes them.
fn nodes(store: &KVStore) -> String {
    let (name, namespace) = (store.name_any(), store.namespace().unwrap_or_default());
    let first = (0..store.spec.replicas.min(NODES_MAX)).map(|ordinal| PodId { shard: 0, ordinal });
    let has_one = store.spec.replicas == 1 && store.spec.shards() > 1;
    let other = has_one.then_some(PodId { shard: 1, ordinal: 0 });
    let address = |pod_id| format!("{}:{PEER_PORT}", objects::host(&name, &namespace, pod_id));
    first.chain(other).map(address).collect::<Vec<_>>().join(",")
}

fn volume(name: &str, secret: &str) -> Value {
    json!({ "name": name, "secret": { "secretName": secret, "defaultMode": SECRET_MODE } })
}

/// Has only the certificates: an authority's Secret may also have its private key.
fn authority_volume(authority: &CertificateAuthority) -> Value {
    let items = json!([{ "key": authority.key, "path": "ca.crt" }]);
    match &authority.config_map {
        Some(name) => json!({ "name": "authority", "configMap": { "name": name, "items": items } }),
        None => {
            let secret = json!({ "secretName": authority.secret, "items": items });
            json!({ "name": "authority", "secret": secret })
        }
    }
}

/// A volume with room for the data of all shards, which lives as long as the pod.
fn spool(store: &KVStore) -> Value {
    let storage = &store.spec.storage;
    let count = store.spec.shards().div_ceil(SHARDS_PER_VOLUME);
    let size = objects::volume_size(&store.spec);
    let bytes = objects::bytes(&size).map(|bytes| (bytes * u64::from(count)).to_string());
    let mut spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": { "requests": { "storage": bytes.as_ref().unwrap_or(&size) } },
    });
    if let Some(class) = &storage.class {
        spec["storageClassName"] = json!(class);
    }
    // Not the store's own label, by which its volumes are found.
    let metadata = json!({ "labels": { BACKUP_OF_LABEL: store.name_any() } });
    json!({ "volumeClaimTemplate": { "metadata": metadata, "spec": spec } })
}

fn push(list: &mut Value, one: Value) {
    list.as_array_mut().expect("it is a list").push(one);
}

/// Adds the annotation [`SOURCE_DIGEST`], by which a changed object is noticed.
fn with_digest(mut object: Value) -> Value {
    let digest = objects::digest(&object);
    debug_assert!(
        object["metadata"]["labels"][STORE_LABEL].is_string(),
        "it has its owner's label"
    );
    object["metadata"]["annotations"] = json!({ SOURCE_DIGEST: digest });
    object
}
