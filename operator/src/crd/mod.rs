//! The custom resource `KVStore`: its spec and status.
//!
//! `ringfort-operator crd` prints the CustomResourceDefinition that is generated from these types;
//! `k8s/crd.yaml` is that output. The validation rules here let the API server itself reject
//! invalid specs.
#![allow(unreachable_pub, reason = "kube's derive repeats the types inside of functions")]

mod backup;
mod pod_template;
mod user;

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, CustomResourceExt, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::backup::{
    Backup, BackupPhase, BackupStatus, CertificateAuthority, KVStoreBackup, KVStoreBackupSpec,
    KVStoreBackupStatus, KeySecret, RestoreFrom,
};
pub use self::pod_template::{BackupPodTemplate, PodTemplate};
pub use self::user::{PasswordSecret, User};

/// A Ringfort cluster: compatible with Redis Cluster, and without loss of acknowledged writes.
/// `spec: {}` is a valid store, with three shards of three replicas.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "ringfort.dev",
    version = "v1alpha1",
    kind = "KVStore",
    plural = "kvstores",
    shortname = "kvs",
    category = "all",
    namespaced,
    status = "KVStoreStatus",
    derive = "PartialEq",
    doc = "A Ringfort cluster: compatible with Redis Cluster, and without loss of acknowledged writes.",
    scale(
        spec_replicas_path = ".spec.shards",
        status_replicas_path = ".status.shards",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Shards", type_ = "integer", json_path = ".status.shards"),
    printcolumn(name = "Replicas", type_ = "string", json_path = ".status.replicas"),
    printcolumn(name = "Progress", type_ = "string", json_path = ".status.progress"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Reconciled\")].reason"
    ),
    printcolumn(
        name = "BackedUp",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"BackedUp\")].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    // Pods carry a label that adds up to 21 characters to the name, and a label has at most 63.
    validation = Rule::new("self.metadata.name.size() <= 42")
        .message("a store's name must have at most 42 characters"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("a store's name must consist of lowercase letters, digits and '-', and begin with a letter"),
    validation = Rule::new("!has(self.spec.disruptionBudget) || self.spec.disruptionBudget.maxUnavailable * 2 < \
        self.spec.replicas")
        .message("disruptionBudget.maxUnavailable must leave more than half of a shard's replicas running")
)]
#[serde(rename_all = "camelCase")]
pub struct KVStoreSpec {
    /// Number of shards, which share the keys among them; each has its own leader. Can change while
    /// clients work, also with `kubectl scale` [default: 3; 1 with `singleRedis`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 256))]
    pub shards: Option<u32>,
    /// The store answers as a single Redis does, for programs that know no cluster: 16 databases, any
    /// keys together in a command, and every pod serves every key.
    /// A change restarts the pods one by one.
    #[serde(default, skip_serializing_if = "is_false")]
    pub single_redis: bool,
    /// Replicas per shard, each in its own pod. A shard works while more than half of its replicas
    /// do: three survive the loss of one, five of two. Can change while clients work.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 7))]
    pub replicas: u32,
    /// The server image [default: the one that the operator was installed with].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Resource requests and limits of each node's container. A memory limit also sets `maxmemory`
    /// to three quarters of it, unless `config` has a `maxmemory`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub resources: Option<Value>,
    /// Each pod's volume. It can be expanded if its storage class allows that. A smaller size only
    /// applies to new volumes.
    #[serde(default)]
    #[x_kube(
        validation = Rule::new("has(self.class) == has(oldSelf.class) && (!has(self.class) || self.class == \
            oldSelf.class)")
            .message("storage.class cannot change: create another store and copy the data"),
    )]
    pub storage: Storage,
    /// Ringfort's settings by name, such as `maxmemory: 1gb`. A change restarts the pods one by
    /// one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "setting_values")]
    pub config: BTreeMap<String, SettingValue>,
    /// The password of the user `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// Users beside `default`. They change without a restart, and are deleted when they are removed
    /// here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub users: Vec<User>,
    /// TLS certificates. Connections between nodes are always encrypted; clients may use TLS or
    /// not, on the same port (`config: {tls-required: yes}` makes it mandatory).
    #[serde(default)]
    pub tls: Tls,
    /// The Service for clients, and access from outside the Kubernetes cluster.
    #[serde(default)]
    #[x_kube(
        validation = Rule::new("has(self.clusterDomain) == has(oldSelf.clusterDomain) && (!has(self.clusterDomain) \
            || self.clusterDomain == oldSelf.clusterDomain)")
            .message("service.clusterDomain cannot change: create another store and copy the data"),
    )]
    pub service: Service,
    /// Additions to the pods.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// How many pods of a shard may be evicted at once when machines are drained [default: one].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disruption_budget: Option<DisruptionBudget>,
    /// What is shared evenly among the shards. With `load`, slots move when a shard gets more than 1.25 times the mean
    /// number of commands, measured over minutes.
    #[serde(default)]
    pub balance: BalanceBy,
    /// Stores every write in object storage, from which any moment can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// The backup with whose data a new store begins, before it is ready. Changes nothing in a store
    /// that exists already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,
    /// Pauses reconciliation: the operator changes nothing.
    #[serde(default)]
    pub paused: bool,
    /// Stops all pods and keeps their volumes; `false` starts them again with their data.
    #[serde(default, skip_serializing_if = "is_false")]
    pub hibernated: bool,
    /// Whether the volumes are retained when the store is deleted. A new store of the same name
    /// adopts retained volumes.
    #[serde(default)]
    pub persistent_volume_claim_retention: Retention,
}

impl KVStoreSpec {
    /// `shards`, or its default.
    pub fn shards(&self) -> u32 {
        self.shards.unwrap_or(if self.single_redis { 1 } else { three() })
    }
}

/// What is shared evenly among the shards.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum BalanceBy {
    /// The number of slots.
    #[default]
    Slots,
    /// The number of commands.
    Load,
}

/// Annotation on the CustomResourceDefinition: the version that it is from.
pub const VERSION: &str = "ringfort.dev/version";

/// The CustomResourceDefinitions of `KVStore` and `KVStoreBackup`.
pub fn definitions() -> [Value; 2] {
    [KVStore::crd(), KVStoreBackup::crd()].map(|definition| {
        let mut definition = serde_json::to_value(definition).expect("our own types are JSON");
        definition["metadata"]["annotations"][VERSION] = env!("CARGO_PKG_VERSION").into();
        remove_unknown_formats(&mut definition);
        // Helm and Flux call an object without a status finished, and wait while it has another generation.
        let fields =
            &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        fields["status"]["default"] = serde_json::json!({ "observedGeneration": -1 });
        definition
    })
}

/// The same as a file for `kubectl apply`.
pub fn definitions_yaml() -> String {
    let texts = definitions()
        .map(|definition| serde_saphyr::to_string(&definition).expect("it has plain values"));
    texts.join("---\n")
}

/// Removes the formats that schemars gives unsigned numbers: Kubernetes does not know them and
/// would warn.
fn remove_unknown_formats(value: &mut Value) {
    if let Value::Object(fields) = value {
        let unknown = |format: &Value| format.as_str().is_some_and(|name| name.starts_with("uint"));
        if fields.get("format").is_some_and(unknown) {
            fields.remove("format");
        }
        fields.values_mut().for_each(remove_unknown_formats);
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(remove_unknown_formats);
    }
}

fn three() -> u32 {
    3
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// Objects that are copied into the manifests; Kubernetes validates them there.
fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

fn array_of_any_objects(_: &mut SchemaGenerator) -> Schema {
    let item = json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    json_schema!({ "type": "array", "items": item })
}

/// Strings, numbers and booleans: YAML reads `yes` as a boolean. No schema of Kubernetes names just
/// these, so this one takes any type and refuses the fields and items of the others.
fn setting_values(_: &mut SchemaGenerator) -> Schema {
    let value = json_schema!({
        "x-kubernetes-preserve-unknown-fields": true,
        "maxProperties": 0,
        "maxItems": 0,
    });
    json_schema!({ "type": "object", "additionalProperties": value })
}

/// The standard schema of conditions.
fn conditions(_: &mut SchemaGenerator) -> Schema {
    let text = json_schema!({ "type": "string" });
    json_schema!({
        "type": "array",
        "items": {
            "type": "object",
            "required": ["type", "status", "reason", "message", "lastTransitionTime"],
            "properties": {
                "type": text,
                "status": { "type": "string", "enum": ["True", "False", "Unknown"] },
                "reason": text,
                "message": text,
                "observedGeneration": { "type": "integer", "format": "int64" },
                "lastTransitionTime": { "type": "string", "format": "date-time" },
            },
        },
    })
}

/// A setting's value. Kubernetes' own `IntOrString` holds 32 bits, too few for a `maxmemory` of 4
/// GiB.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(untagged)]
pub enum SettingValue {
    /// `yes` and `no` without quotes.
    Flag(bool),
    /// Written without quotes.
    Number(i64),
    /// With quotes, or with a unit.
    Text(String),
    /// Fractions. Also `{}` and `[]`, which the schema cannot refuse and the nodes do.
    Other(Value),
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingValue::Flag(flag) => f.write_str(if *flag { "yes" } else { "no" }),
            SettingValue::Number(number) => write!(f, "{number}"),
            SettingValue::Text(text) => f.write_str(text),
            SettingValue::Other(value) => write!(f, "{value}"),
        }
    }
}

/// A pod's volume. It holds the log and up to two checkpoints, so it should be at least four times
/// as large as the data.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The size of the volume [default: four times `maxmemory`, and at least 10Gi].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).isGreaterThan(quantity('512Mi'))")
        .message("storage.size must be a quantity above 512Mi, such as 10Gi"))]
    pub size: Option<String>,
    /// The storage class [default: the Kubernetes cluster's].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
}

/// Where the password is stored.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// A Secret in the store's namespace.
    pub secret_name: String,
    /// The key in the Secret that holds the password.
    #[serde(default = "password")]
    pub key: String,
}

fn password() -> String {
    "password".into()
}

/// Where the certificates are stored.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// A Secret in the store's namespace with tls.crt, tls.key and ca.crt [default: one that the
    /// operator issues and renews].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
}

/// The Service `<store>`, which leads to every pod that is ready.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// ClusterIP, NodePort or LoadBalancer.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,
    /// Every pod serves every key, by forwarding requests. For clients that do not support Redis
    /// Cluster, or reach only one address. With `singleRedis`, pods forward whatever this says.
    #[serde(default)]
    pub forward: bool,
    /// Annotations of the Service, such as those for a load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The domain of the Kubernetes cluster, such as `cluster.local`. Clients inside are then redirected to
    /// the pods' complete names. Some look up no others: those with musl (Alpine) whose pods have an `ndots`
    /// of 3 or less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(
        pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"
    ))]
    pub cluster_domain: Option<String>,
    /// A Service for each replica, so that clients outside the Kubernetes cluster can connect to
    /// the pod that has a key, as those inside do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_replica: Option<PerReplica>,
}

/// The Services `<pod>`, each of which leads to one replica.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("self.type != 'ClusterIP' || has(self.host)")
        .message("perReplica.host is required with type ClusterIP: set it to the host of your gateway")
)]
#[serde(rename_all = "camelCase")]
pub struct PerReplica {
    /// LoadBalancer or NodePort; or ClusterIP if a gateway or ingress of your own forwards TCP to
    /// the Services.
    #[serde(rename = "type")]
    pub kind: ServiceType,
    /// The host that clients are redirected to; {pod} stands for the pod's name [default: the
    /// address of the load balancer, or of the pod's machine].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 190), regex(pattern = r"^([-.:0-9A-Za-z]|\{pod\})+$"))]
    pub host: Option<String>,
    /// The port that clients are redirected to. Replicas that share a host, as with NodePort, count
    /// up from it: by ten for each shard, by one for each replica [default: 6379; with NodePort,
    /// the ports that Kubernetes chooses].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 62_970))]
    pub port: Option<u16>,
    /// Annotations of the Services, such as those for a load balancer or external-dns; {pod} stands
    /// for the pod's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// How many pods may be evicted at once.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct DisruptionBudget {
    /// Pods per shard. With 0, draining a machine blocks until somebody deletes the pod.
    #[schemars(range(min = 0, max = 3))]
    pub max_unavailable: u32,
}

/// A Service's type.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq)]
pub enum ServiceType {
    /// Reachable only inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Also reachable at a port of every machine.
    NodePort,
    /// Also reachable at an address of its own.
    LoadBalancer,
}

/// Whether volumes are retained.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// What happens to the volumes when the store is deleted: Retain or Delete.
    #[serde(default)]
    pub when_deleted: WhenDeleted,
}

/// What happens to the volumes of a deleted store.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq)]
pub enum WhenDeleted {
    /// They stay until somebody deletes them.
    #[default]
    Retain,
    /// They are deleted too.
    Delete,
}

/// The observed state of the store.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct KVStoreStatus {
    /// The generation of the spec that this status describes.
    #[serde(default)]
    pub observed_generation: i64,
    /// Number of shards in the cluster, as a node has last reported it.
    #[serde(default)]
    pub shards: u32,
    /// Ready replicas, of the number that the spec asks for.
    #[serde(default)]
    pub replicas: String,
    /// Progress of a slot migration in percent; empty if no slots are moving.
    #[serde(default)]
    pub progress: String,
    /// Label selector of one pod of each shard, for autoscalers: they expect as many pods as
    /// `shards`.
    #[serde(default)]
    pub selector: String,
    /// Ready, Progressing, Degraded, SlotsAssigned, Reconciled, Reconciling and Stalled; with a backup also
    /// BackedUp, and Restored.
    #[serde(default)]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// The state of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The status of each shard.
    #[serde(default)]
    pub shard_status: Vec<ShardStatus>,
}

/// A shard.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ShardStatus {
    /// The shard's number.
    pub id: u32,
    /// The leader's pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Number of slots that the shard owns, of 16,384.
    pub slots: u32,
    /// Approximate number of keys.
    pub keys: u64,
    /// The shard's replicas.
    pub members: Vec<Member>,
}

/// A replica.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The node id, which is never reused.
    pub node: u64,
    /// The replica's pod.
    pub pod: String,
    /// leader, follower, joining or away.
    pub role: String,
    /// Log entries that the leader has committed and this replica has not applied yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The address that clients outside the Kubernetes cluster are redirected to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}
