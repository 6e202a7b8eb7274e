//! The Kubernetes manifests of a store: pure functions of its spec.
//!
//! ```text
//! for the store        Service <store> (clients), NetworkPolicy <store>
//! for each shard       StatefulSet, headless Service and PodDisruptionBudget <store>-shard-<shard>
//! for each replica     Service <store>-shard-<shard>-<replica>, if clients outside need it (`outside`)
//! once                 ConfigMap <store>-founding: the members that formed the cluster
//! ```
//!
//! All settings but the password (`password`) are in the pod's command line, so that a changed
//! setting changes the pod template. Only the node's assignment to the cluster comes later, over the
//! network (`plan`).

mod pod;
mod sizes;

use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};

pub use self::pod::{PASSWORD_SETTING, SETTINGS_FILE, has_password, template_digest};
pub(crate) use self::pod::{SECRET_MODE, resources, restricted, security_context, set_given};
pub use self::sizes::volume_size;
use crate::crd::KVStore;
use crate::outside;
use crate::plan::PodId;

/// The port for clients: Redis' own.
pub const CLIENT_PORT: u16 = 6379;
/// The port for clients outside the Kubernetes cluster, which are redirected to external addresses.
pub const OUTSIDE_PORT: u16 = CLIENT_PORT + 1;
/// The port for other nodes and the operator.
pub const PEER_PORT: u16 = CLIENT_PORT + 10_000;
/// The port for metrics and probes.
pub const HTTP_PORT: u16 = CLIENT_PORT + 20_000;

/// Label on every object: the store that it belongs to.
pub const STORE_LABEL: &str = "ringfort.dev/store";
/// Label on every object of a shard but its volumes: the shard's number.
pub const SHARD_LABEL: &str = "ringfort.dev/shard";
/// The same as `shard-<number>`, for selectors: those of a StatefulSet cannot change, and neither can
/// its volumes' labels.
pub const GROUP_LABEL: &str = "group";
/// Label on the pods of backups and restorations: the store. They reach its nodes' peer port, and do
/// not have [`STORE_LABEL`], by which Services and affinities find the nodes.
pub const BACKUP_OF_LABEL: &str = "ringfort.dev/backup-of";
/// Annotation on a StatefulSet: a digest of what it and its companion objects were generated from.
pub const SOURCE_DIGEST: &str = "ringfort.dev/made-from";
/// Annotation on a pod: a digest of its template.
pub const TEMPLATE_DIGEST: &str = "ringfort.dev/template";

/// Default of `maxUnavailable`. Also used for shards that cannot spare a pod: with 0, no machine
/// could be drained.
const MAX_UNAVAILABLE: u32 = 1;

/// What the operator's installation gives every store.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// The server image of stores that do not set `spec.image`.
    pub image: String,
    /// Whether the first address of this Kubernetes cluster's pods, or their only one, is IPv6.
    pub has_ipv6: bool,
    /// Whether the platform chooses the user of each pod, and refuses pods that name one, as OpenShift does.
    pub assigns_users: bool,
}

/// Whether this is OpenShift, or another platform with its security context constraints.
pub async fn assigns_users(client: &Client) -> Result<bool, kube::Error> {
    let groups = client.list_api_groups().await?.groups;
    Ok(groups.iter().any(|group| group.name == "security.openshift.io"))
}

/// The name of a shard's StatefulSet, headless Service and PodDisruptionBudget.
pub fn set_name(store: &str, shard: u32) -> String {
    format!("{store}-shard-{shard}")
}

/// The name of a pod.
pub fn pod_name(store: &str, pod_id: PodId) -> String {
    format!("{}-{}", set_name(store, pod_id.shard), pod_id.ordinal)
}

/// The name of the Secret with the certificates.
pub fn tls_secret(store: &KVStore) -> String {
    let own = || format!("{}-tls", store.name_any());
    store.spec.tls.secret_name.clone().unwrap_or_else(own)
}

/// The name of the Secret with the settings that are secret.
pub fn settings_secret(store: &KVStore) -> String {
    format!("{}-node-settings", store.name_any())
}

/// The name of the ConfigMap that records the initial members.
pub fn initial_members_name(store: &str) -> String {
    format!("{store}-founding")
}

/// Parses a pod's name.
pub fn pod_id_of(store: &str, pod: &str) -> Option<PodId> {
    let (shard, ordinal) = pod.strip_prefix(store)?.strip_prefix("-shard-")?.split_once('-')?;
    Some(PodId { shard: shard.parse().ok()?, ordinal: ordinal.parse().ok()? })
}

/// Parses the name of a PersistentVolumeClaim.
pub fn pod_id_of_claim(store: &str, claim: &str) -> Option<PodId> {
    pod_id_of(store, claim.strip_prefix("data-")?)
}

/// The DNS name at which nodes and clients inside the Kubernetes cluster reach a pod, on whichever
/// machine it runs.
pub fn host(store: &str, namespace: &str, pod_id: PodId) -> String {
    format!("{}.{}.{namespace}.svc", pod_name(store, pod_id), set_name(store, pod_id.shard))
}

/// The DNS name to which clients inside the Kubernetes cluster are redirected.
pub fn client_host(store: &KVStore, pod_id: PodId) -> String {
    let host = host(&store.name_any(), &store.namespace().unwrap_or_default(), pod_id);
    match &store.spec.service.cluster_domain {
        Some(domain) => format!("{host}.{domain}"),
        None => host,
    }
}

/// Parses a pod's DNS name.
pub fn pod_id_of_host(store: &str, host: &str) -> Option<PodId> {
    pod_id_of(store, host.split('.').next()?)
}

/// A shard's objects in the order in which they are to be applied, the StatefulSet last. Those that
/// the whole store shares come with shard 0.
pub fn shard_manifests(
    store: &KVStore,
    shard: u32,
    replicas: u32,
    defaults: &Defaults,
) -> Vec<Value> {
    let mut objects = Vec::new();
    if shard == 0 {
        objects.extend([client_service(store), network_policy(store)]);
    }
    let name = set_name(&store.name_any(), shard);
    objects.push(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(store, &name, Some(shard)),
        "spec": {
            "clusterIP": "None",
            // Nodes have to find each other before they can become ready.
            "publishNotReadyAddresses": true,
            "selector": labels(store, Some(shard)),
            "ports": ports(&[("redis", CLIENT_PORT), ("peer", PEER_PORT), ("http", HTTP_PORT)]),
        },
    }));
    let budget = store.spec.disruption_budget.as_ref();
    objects.push(json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(store, &name, Some(shard)),
        "spec": {
            "maxUnavailable": budget.map_or(MAX_UNAVAILABLE, |budget| budget.max_unavailable),
            "selector": { "matchLabels": labels(store, Some(shard)) },
        },
    }));
    let mut set = stateful_set(store, shard, defaults);
    let from = json!([objects, set, store.spec.service.per_replica]);
    set["metadata"]["annotations"] = json!({ SOURCE_DIGEST: digest(&from) });
    set["spec"]["replicas"] = json!(replicas);
    let pod_ids = (0..replicas).map(|ordinal| PodId { shard, ordinal });
    objects.extend(pod_ids.filter_map(|pod_id| outside::service(store, pod_id)));
    objects.push(set);
    objects
}

/// The annotation [`SOURCE_DIGEST`] of an up-to-date StatefulSet.
pub fn source_digest(store: &KVStore, shard: u32, defaults: &Defaults) -> String {
    let objects = shard_manifests(store, shard, 0, defaults);
    let set = objects.last().expect("the StatefulSet comes last");
    set["metadata"]["annotations"][SOURCE_DIGEST].as_str().unwrap_or_default().to_owned()
}

/// The key in [`initial_members_config_map`] with the address of the backup that the new store gets its
/// data from.
pub const RESTORES_FROM: &str = "restores-from";

/// The immutable ConfigMap that records the initial members.
pub fn initial_members_config_map(store: &KVStore, text: &str) -> Value {
    let mut record = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(store, &initial_members_name(&store.name_any()), None),
        "immutable": true,
        "data": { "founding": text },
    });
    if let Some(from) = &store.spec.restore_from {
        record["data"][RESTORES_FROM] = json!(from.url);
    }
    record
}

fn client_service(store: &KVStore) -> Value {
    let service = &store.spec.service;
    let mut metadata = metadata(store, &store.name_any(), None);
    metadata["annotations"] = json!(service.annotations);
    let mut open = vec![("redis", CLIENT_PORT)];
    if service.per_replica.is_some() {
        // A first address for clients outside, which learn the replicas' addresses from there.
        open.push(("outside", OUTSIDE_PORT));
    }
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "spec": {
            "type": service.kind,
            "selector": labels(store, None),
            "ports": ports(&open),
        },
    })
}

/// Clients and scrapers may connect from anywhere; only the store's nodes and backups and the operator
/// may use the peer port.
fn network_policy(store: &KVStore) -> Value {
    let operator = json!({ "app.kubernetes.io/name": "ringfort-operator" });
    let open = [CLIENT_PORT, OUTSIDE_PORT, HTTP_PORT].map(|port| json!({ "port": port }));
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(store, &store.name_any(), None),
        "spec": {
            "podSelector": { "matchLabels": labels(store, None) },
            "policyTypes": ["Ingress"],
            "ingress": [
                { "ports": open },
                {
                    "ports": [{ "port": PEER_PORT }],
                    "from": [
                        { "podSelector": { "matchLabels": labels(store, None) } },
                        { "podSelector": { "matchLabels": { BACKUP_OF_LABEL: store.name_any() } } },
                        {
                            "namespaceSelector": {},
                            "podSelector": { "matchLabels": operator },
                        },
                    ],
                },
            ],
        },
    })
}

fn stateful_set(store: &KVStore, shard: u32, defaults: &Defaults) -> Value {
    let name = set_name(&store.name_any(), shard);
    let storage = &store.spec.storage;
    let mut claim = json!({
        "metadata": { "name": "data", "labels": labels(store, Some(shard)) },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": volume_size(&store.spec) } },
        },
    });
    if let Some(class) = &storage.class {
        claim["spec"]["storageClassName"] = json!(class);
    }
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata(store, &name, Some(shard)),
        "spec": {
            "serviceName": name,
            "selector": { "matchLabels": labels(store, Some(shard)) },
            // Start all pods at once: a shard's first nodes need each other to become ready.
            "podManagementPolicy": "Parallel",
            // The operator restarts the pods itself, since the order depends on which one leads.
            "updateStrategy": { "type": "OnDelete" },
            "template": pod::template(store, shard, defaults),
            "volumeClaimTemplates": [claim],
        },
    })
}

/// Parses a Kubernetes quantity into bytes; `None`: it is malformed.
pub fn bytes(quantity: &str) -> Option<u64> {
    let number = quantity.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &quantity[number.len()..] {
        "m" => 1e-3,
        "" => 1.0,
        "k" => 1e3,
        "M" => 1e6,
        "G" => 1e9,
        "T" => 1e12,
        "P" => 1e15,
        "E" => 1e18,
        "Ki" => 2_f64.powi(10),
        "Mi" => 2_f64.powi(20),
        "Gi" => 2_f64.powi(30),
        "Ti" => 2_f64.powi(40),
        "Pi" => 2_f64.powi(50),
        "Ei" => 2_f64.powi(60),
        _ => return None,
    };
    let bytes = (number.parse::<f64>().ok()? * unit).round();
    (0.0..u64::MAX as f64).contains(&bytes).then_some(bytes as u64)
}

pub(crate) fn metadata(store: &KVStore, name: &str, shard: Option<u32>) -> Value {
    let mut labels = labels(store, shard);
    labels["app.kubernetes.io/managed-by"] = json!("ringfort-operator");
    if let Some(shard) = shard {
        labels[SHARD_LABEL] = json!(shard.to_string());
    }
    json!({
        "name": name,
        "namespace": store.namespace(),
        "labels": labels,
        "ownerReferences": store.controller_owner_ref(&()).map(|owner| [owner]),
    })
}

/// The labels that select the pods of the store, or of one shard.
fn labels(store: &KVStore, shard: Option<u32>) -> Value {
    let mut labels = json!({ "app.kubernetes.io/name": "ringfort", STORE_LABEL: store.name_any() });
    if let Some(shard) = shard {
        labels[GROUP_LABEL] = json!(format!("shard-{shard}"));
    }
    labels
}

/// Merges two objects; the second one's fields win.
pub(crate) fn merged(first: &Value, second: &Value) -> Value {
    let fields = [first, second].into_iter().filter_map(Value::as_object).flatten();
    Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn ports(ports: &[(&str, u16)]) -> Value {
    let port = |(name, port): &(&str, u16)| json!({ "name": name, "port": port });
    ports.iter().map(port).collect()
}

/// FNV-1a over the object's JSON, whose fields are sorted.
pub(crate) fn digest(object: &Value) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    format!("{:016x}", object.to_string().bytes().fold(0xcbf2_9ce4_8422_2325, step))
}
