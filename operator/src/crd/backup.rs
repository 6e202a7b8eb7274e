//! Backups: what a store's spec and status say about them, and the resource `KVStoreBackup`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::BackupPodTemplate;

/// The rule for a [`CertificateAuthority`].
const ONE_SOURCE: &str = "has(self.configMap) != has(self.secret)";

/// A backup in object storage, from which any moment can be restored.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Where it is: s3://bucket/folder, gs://bucket/folder or az://container/folder. Each store
    /// needs a folder of its own.
    #[schemars(length(max = 1024), regex(pattern = r"^(s3|gs|az|file)://."))]
    pub url: String,
    /// A Secret in the store's namespace whose keys become environment variables, such as
    /// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION [default: the role of the pods'
    /// service account or machine].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret: Option<String>,
    /// The secret with which the backup is encrypted. Keep a copy of it elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_secret: Option<KeySecret>,
    /// Delete what only moments longer ago need, such as 30d [default: delete nothing].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9][0-9]{0,5}(s|m|min|h|d)$"))]
    pub keep: Option<String>,
    /// How old the last copy of all data may be before another one is stored: a restore repeats
    /// what was written after one [default: 1d].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9][0-9]{0,5}(s|m|min|h|d)$"))]
    pub checkpoint_every: Option<String>,
    /// How often writes are stored, if there is no `schedule` [default: 10s].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9][0-9]{0,5}(s|m|min|h|d)$"))]
    pub interval: Option<String>,
    /// When to back up, as cron writes it, such as `0 3 * * *` [default: continuously].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub schedule: Option<String>,
    /// A private certificate authority of the storage, which is trusted beside the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new(ONE_SOURCE).message("name either a configMap or a secret"))]
    pub certificate_authority: Option<CertificateAuthority>,
    /// Additions to the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<BackupPodTemplate>,
}

/// Where the certificates of an authority are stored, in PEM.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct CertificateAuthority {
    /// A ConfigMap in the store's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub config_map: Option<String>,
    /// A Secret in the store's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret: Option<String>,
    /// The key in it that holds the certificates.
    #[serde(default = "authority_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn authority_key() -> String {
    "ca.crt".into()
}

/// Where a backup's key is stored.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct KeySecret {
    /// A Secret in the store's namespace.
    pub name: String,
    /// The key in the Secret that holds at least 32 random characters.
    #[serde(default = "key")]
    pub key: String,
}

fn key() -> String {
    "key".into()
}

/// A backup with whose data a new store begins.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFrom {
    /// Where the backup is.
    #[schemars(length(max = 1024), regex(pattern = r"^(s3|gs|az|file)://."))]
    pub url: String,
    /// The moment to restore, as `ringfort admin restore --at` takes it, such as
    /// 2026-12-22T03:00:00Z [default: the last one in the backup].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub at: Option<String>,
    /// A Secret in the store's namespace whose keys become environment variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret: Option<String>,
    /// The secret with which the backup is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_secret: Option<KeySecret>,
    /// A private certificate authority of the storage, which is trusted beside the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new(ONE_SOURCE).message("name either a configMap or a secret"))]
    pub certificate_authority: Option<CertificateAuthority>,
    /// Additions to the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<BackupPodTemplate>,
}

/// The state of a store's backup.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Where the backup is that `until` is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// All writes until this time are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub until: Option<String>,
}

/// Backs up a store once, now.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "ringfort.dev",
    version = "v1alpha1",
    kind = "KVStoreBackup",
    plural = "kvstorebackups",
    namespaced,
    status = "KVStoreBackupStatus",
    derive = "PartialEq",
    doc = "Backs up a KVStore once, now.",
    printcolumn(name = "Store", type_ = "string", json_path = ".spec.store"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Size", type_ = "string", json_path = ".status.size"),
    printcolumn(name = "Until", type_ = "string", json_path = ".status.until"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    // The Job's pods have its name in a label, which has at most 63 characters.
    validation = Rule::new("self.metadata.name.size() <= 50")
        .message("a backup's name must have at most 50 characters"),
    validation = Rule::new("self.spec == oldSelf.spec")
        .message("a backup is made once: create another one"),
    validation = Rule::new("has(self.spec.url) || !has(self.spec.credentialsSecret) && !has(self.spec.keySecret)")
        .message("credentialsSecret and keySecret belong to a url")
)]
#[serde(rename_all = "camelCase")]
pub struct KVStoreBackupSpec {
    /// The KVStore, in the same namespace.
    #[schemars(length(min = 1, max = 42))]
    pub store: String,
    /// Where the backup goes [default: that of the store's `spec.backup`, with its Secrets, and
    /// with its `certificateAuthority` and `podTemplate` unless they are given here].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024), regex(pattern = r"^(s3|gs|az|file)://."))]
    pub url: Option<String>,
    /// A Secret in the same namespace whose keys become environment variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub credentials_secret: Option<String>,
    /// The secret with which the backup is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_secret: Option<KeySecret>,
    /// A private certificate authority of the storage, which is trusted beside the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new(ONE_SOURCE).message("name either a configMap or a secret"))]
    pub certificate_authority: Option<CertificateAuthority>,
    /// Additions to the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<BackupPodTemplate>,
}

/// The observed state of the backup.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct KVStoreBackupStatus {
    /// The generation of the spec that this status describes.
    // No default: the finished backups of an older operator would look unfinished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Pending, Running, Complete or Failed.
    #[serde(default)]
    pub state: BackupPhase,
    /// What it waits for, or why it failed.
    #[serde(default)]
    pub message: String,
    /// The size of everything at its url, where later backups only add what is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// All writes until this time are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub until: Option<String>,
    /// The state as Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(schema_with = "super::conditions")]
    pub conditions: Vec<Condition>,
}

/// How far a `KVStoreBackup` is.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackupPhase {
    /// It waits for something that the message names.
    #[default]
    Pending,
    /// Its Job runs.
    Running,
    /// Everything that was written before it began is stored.
    Complete,
    /// It is not tried again.
    Failed,
}
