//! What a store's spec adds to its pods.

use std::collections::BTreeMap;

use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{any_object, array_of_any_objects};

/// Additions to the pods.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PodTemplate {
    /// Additional labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Labels that a machine must have to run the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Replaces the default affinity, which spreads the replicas of a shard over machines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub affinity: Option<Value>,
    /// Taints that the pods tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub tolerations: Vec<Value>,
    /// Replaces the default constraints, which spread the replicas of a shard over zones where
    /// possible.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub topology_spread_constraints: Vec<Value>,
    /// The pods' priority class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// The pods' service account. Its token is not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account_name: Option<String>,
    /// Secrets with which the images are pulled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub image_pull_secrets: Vec<Value>,
    /// Replaces the pods' security context, which runs them as user and group 65532, or on OpenShift
    /// as those that the platform chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub security_context: Option<Value>,
    /// Conditions that a pod has to fulfil, beside its own, before it counts as ready. Rolling
    /// restarts wait for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub readiness_gates: Vec<Value>,
    /// Seconds that a terminating pod continues as usual, until load balancers have stopped sending
    /// new clients to it [default: 2].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3600))]
    pub pre_stop_seconds: Option<u32>,
    /// Environment variables of the node's container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub env: Vec<Value>,
    /// Additional containers, such as a tracer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub containers: Vec<Value>,
    /// Additional volumes. The names `data`, `tls` and `ringfort-settings` are taken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub volumes: Vec<Value>,
    /// Where the node's container has additional volumes, for instance with an `aclfile`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub volume_mounts: Vec<Value>,
}

/// Additions to the pods of a backup or a restoration.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct BackupPodTemplate {
    /// Additional labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The pods' service account [default: that of the store's `podTemplate`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account_name: Option<String>,
    /// Environment variables, such as HTTPS_PROXY and NO_PROXY.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub env: Vec<Value>,
    /// Additional volumes. The names `tls`, `key`, `authority` and `spool` are taken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub volumes: Vec<Value>,
    /// Where the container has the additional volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "array_of_any_objects")]
    pub volume_mounts: Vec<Value>,
    /// Replaces the container's requests and limits [default: requests of 50m and 128Mi; for a
    /// restoration, the store's `resources`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub resources: Option<Value>,
}
