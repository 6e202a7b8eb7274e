//! The pods of a store: their template, and the digest that decides when they restart.

use serde_json::{Value, json};

use super::sizes;
use super::{
    CLIENT_PORT, Defaults, HTTP_PORT, OUTSIDE_PORT, PEER_PORT, SHARD_LABEL, TEMPLATE_DIGEST,
    digest, labels, merged, settings_secret, tls_secret,
};
use crate::crd::KVStore;

/// Increase it when running pods have to restart for a change of the template in this file. Without
/// that, the change waits for the pods' next restart.
const TEMPLATE_REVISION: u32 = 1;

/// The setting that is secret. It comes from a mounted Secret, since every user of a machine can read
/// the command lines of its processes.
pub const PASSWORD_SETTING: &str = "requirepass";
/// The volume of the Secret with the password.
const SETTINGS_VOLUME: &str = "ringfort-settings";
/// The file with the password, in the Secret and in the pod's folder `/settings`.
pub const SETTINGS_FILE: &str = "node.toml";

/// Seconds from SIGTERM to SIGKILL, in addition to the shutdown timeout in which a node disconnects
/// its clients: it also hands over leadership and closes its log.
const GRACE_SECONDS: u64 = 20;
/// Default of the seconds that a terminating pod continues as usual before it gets SIGTERM, until
/// Services have stopped sending new clients to it.
const PRE_STOP_SECONDS: u32 = 2;
/// The default of the setting `shutdown-timeout`.
const SHUTDOWN_TIMEOUT_SECONDS: u64 = 10;
/// Readable by owner and group: 0440.
pub(crate) const SECRET_MODE: u32 = 288;
/// A user and group id that owns no file in the image.
const USER: u32 = 65_532;
/// Requests for what the spec names neither a request nor a limit for: a namespace with a quota
/// refuses pods without them. Small, so that a store still fits on the machines that it runs on.
const DEFAULT_REQUESTS: [(&str, &str); 2] = [("cpu", "50m"), ("memory", "64Mi")];
/// For ever: see [`startup_probe`].
const STARTUP_FAILURES_MAX: i32 = i32::MAX;

/// The pod template of a shard's StatefulSet.
pub(super) fn template(store: &KVStore, shard: u32, defaults: &Defaults) -> Value {
    let mut own = labels(store, Some(shard));
    own[SHARD_LABEL] = json!(shard.to_string());
    let mut template = json!({
        "metadata": {
            "labels": merged(&json!(store.spec.pod_template.labels), &own),
            "annotations": store.spec.pod_template.annotations,
        },
        "spec": pod_spec(store, shard, defaults),
    });
    template["metadata"]["annotations"][TEMPLATE_DIGEST] =
        json!(template_digest(store, &defaults.image));
    template
}

/// The annotation [`TEMPLATE_DIGEST`] of an up-to-date pod. It covers what the user chooses, and not
/// how this version of the operator writes the template: a new version would otherwise restart every
/// pod of every store.
pub fn template_digest(store: &KVStore, image: &str) -> String {
    let spec = &store.spec;
    let visible = spec.config.iter().filter(|(name, _)| *name != PASSWORD_SETTING);
    let mut chosen = json!({
        "revision": TEMPLATE_REVISION,
        "image": spec.image.as_deref().unwrap_or(image),
        "resources": spec.resources,
        "config": visible.map(|(name, value)| (name, value.to_string())).collect::<Vec<_>>(),
        "password": has_password(store),
        "forward": spec.service.forward,
        "tls": tls_secret(store),
        "podTemplate": spec.pod_template,
    });
    // Only if it is set, so that the digests of other stores stay the same.
    if spec.single_redis {
        chosen["singleRedis"] = json!(true);
    }
    digest(&chosen)
}

/// Whether clients need a password.
pub fn has_password(store: &KVStore) -> bool {
    store.spec.auth.is_some() || store.spec.config.contains_key(PASSWORD_SETTING)
}

fn pod_spec(store: &KVStore, shard: u32, defaults: &Defaults) -> Value {
    let over = &store.spec.pod_template;
    let shutdown = store.spec.config.get("shutdown-timeout").map(ToString::to_string);
    let shutdown = shutdown.and_then(|text| text.parse().ok()).unwrap_or(SHUTDOWN_TIMEOUT_SECONDS);
    let grace = shutdown + GRACE_SECONDS + u64::from(pre_stop_seconds(store));
    let of_shard = json!({ "matchLabels": labels(store, Some(shard)) });
    let default_affinity = || {
        // Preferred, not required: the store must also run on fewer machines than replicas.
        let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": of_shard });
        let terms = [json!({ "weight": 100, "podAffinityTerm": term })];
        json!({ "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": terms } })
    };
    let mut containers = vec![container(store, defaults)];
    containers.extend(over.containers.iter().cloned());
    let mut spec = json!({
        "containers": containers,
        "volumes": volumes(store),
        "terminationGracePeriodSeconds": grace,
        "automountServiceAccountToken": false,
        "securityContext": security_context(store, defaults),
        "affinity": over.affinity.clone().unwrap_or_else(default_affinity),
        "topologySpreadConstraints": over.topology_spread_constraints,
    });
    if over.topology_spread_constraints.is_empty() {
        spec["topologySpreadConstraints"] = json!([{
            "maxSkew": 1,
            "topologyKey": "topology.kubernetes.io/zone",
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": of_shard,
        }]);
    }
    let optional = [
        ("nodeSelector", json!(over.node_selector)),
        ("tolerations", json!(over.tolerations)),
        ("priorityClassName", json!(over.priority_class_name)),
        ("serviceAccountName", json!(over.service_account_name)),
        ("imagePullSecrets", json!(over.image_pull_secrets)),
        ("readinessGates", json!(over.readiness_gates)),
    ];
    set_given(&mut spec, optional);
    spec
}

fn pre_stop_seconds(store: &KVStore) -> u32 {
    store.spec.pod_template.pre_stop_seconds.unwrap_or(PRE_STOP_SECONDS)
}

/// Runs the containers as a user that owns nothing, unless the spec says otherwise.
pub(crate) fn security_context(store: &KVStore, defaults: &Defaults) -> Value {
    if let Some(given) = &store.spec.pod_template.security_context {
        return given.clone();
    }
    let mut context = json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    if !defaults.assigns_users {
        for name in ["runAsUser", "runAsGroup", "fsGroup"] {
            context[name] = json!(USER);
        }
    }
    context
}

/// A container's security context without any privileges.
pub(crate) fn restricted() -> Value {
    json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"] },
    })
}

/// Sets the fields that are neither null nor empty.
pub(crate) fn set_given<const N: usize>(object: &mut Value, fields: [(&str, Value); N]) {
    let empty = [Value::Null, json!([]), json!({})];
    for (name, value) in fields.into_iter().filter(|(_, value)| !empty.contains(value)) {
        object[name] = value;
    }
}

fn volumes(store: &KVStore) -> Vec<Value> {
    let secret = |name: &str, secret: String| {
        let source = json!({ "secretName": secret, "defaultMode": SECRET_MODE });
        json!({ "name": name, "secret": source })
    };
    let mut volumes = vec![secret("tls", tls_secret(store))];
    if has_password(store) {
        volumes.push(secret(SETTINGS_VOLUME, settings_secret(store)));
    }
    volumes.extend(store.spec.pod_template.volumes.iter().cloned());
    volumes
}

fn container(store: &KVStore, defaults: &Defaults) -> Value {
    let over = &store.spec.pod_template;
    let mut mounts = vec![
        json!({ "name": "data", "mountPath": "/data" }),
        json!({ "name": "tls", "mountPath": "/tls", "readOnly": true }),
    ];
    if has_password(store) {
        let mount = json!({ "name": SETTINGS_VOLUME, "mountPath": "/settings", "readOnly": true });
        mounts.push(mount);
    }
    mounts.extend(over.volume_mounts.iter().cloned());
    let mut container = json!({
        "name": "ringfort",
        "image": store.spec.image.as_deref().unwrap_or(&defaults.image),
        "args": arguments(store, defaults),
        "ports": [
            { "name": "redis", "containerPort": CLIENT_PORT },
            { "name": "outside", "containerPort": OUTSIDE_PORT },
            { "name": "peer", "containerPort": PEER_PORT },
            { "name": "http", "containerPort": HTTP_PORT },
        ],
        "volumeMounts": mounts,
        "startupProbe": startup_probe(),
        // A node is ready once it has caught up, not as soon as it runs.
        "readinessProbe": {
            "httpGet": { "path": "/readyz", "port": "http" },
            "periodSeconds": 2,
            "timeoutSeconds": 3,
        },
        // Only asks whether the process accepts connections: one that is busy for a minute must not
        // be killed.
        "livenessProbe": {
            "tcpSocket": { "port": "peer" },
            "periodSeconds": 10,
            "failureThreshold": 6,
        },
        // Only a delay: on SIGTERM the node itself hands over leadership and clients.
        "lifecycle": { "preStop": { "sleep": { "seconds": pre_stop_seconds(store) } } },
        // The last lines of a node that ends are in the pod's status, and from there in the store's.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "resources": resources(store),
        "securityContext": restricted(),
    });
    set_given(&mut container, [("env", json!(over.env))]);
    container
}

/// Keeps the liveness probe from starting before the node has been ready once.
///
/// A node of version 0.1.0 accepts no peer connections while it loads its data, which takes minutes for a large store,
/// and serves no HTTP while it waits for its assignment. So no probe can tell a starting node from a hung one, and a
/// node killed while loading would be killed again after each restart. A node that fails to start exits by itself.
fn startup_probe() -> Value {
    json!({
        "httpGet": { "path": "/readyz", "port": "http" },
        "periodSeconds": 1,
        "timeoutSeconds": 3,
        "failureThreshold": STARTUP_FAILURES_MAX,
    })
}

/// The resources of a node's container.
pub(crate) fn resources(store: &KVStore) -> Value {
    let mut resources = store.spec.resources.clone().unwrap_or_else(|| json!({}));
    for (name, request) in DEFAULT_REQUESTS {
        let given = |kind: &str| resources.get(kind).and_then(|all| all.get(name)).is_some();
        if !given("requests") && !given("limits") {
            resources["requests"][name] = json!(request);
        }
    }
    resources
}

/// The command line of a node.
fn arguments(store: &KVStore, defaults: &Defaults) -> Vec<String> {
    let spec = &store.spec;
    // `[::]` accepts IPv4 too, but version 0.1.0 fails with it if the kernel has no IPv6.
    let any = if defaults.has_ipv6 { "[::]" } else { "0.0.0.0" };
    let mut arguments = vec![
        "serve".into(),
        "--await-place".into(),
        format!("--listen={any}:{CLIENT_PORT}"),
        // Always open, so that exposing the replicas later restarts no pod.
        format!("--outside-listen={any}:{OUTSIDE_PORT}"),
        "--data-dir=/data/ringfort".into(),
        "--tls-dir=/tls".into(),
    ];
    if has_password(store) {
        arguments.push(format!("--config=/settings/{SETTINGS_FILE}"));
    }
    let mut set = |name: &str, value: &str| arguments.push(format!("--set={name}={value}"));
    if let Some(bytes) =
        sizes::maxmemory_of_limit(spec).filter(|_| !spec.config.contains_key("maxmemory"))
    {
        set("maxmemory", &bytes.to_string());
    }
    if spec.single_redis && !spec.config.contains_key("single-redis") {
        set("single-redis", "yes");
    }
    if spec.service.forward && !spec.config.contains_key("redirect") {
        set("redirect", "forward");
    }
    for (name, value) in spec.config.iter().filter(|(name, _)| *name != PASSWORD_SETTING) {
        // Kubernetes expands `$(NAME)`; `$$(` is the escape.
        set(name, &value.to_string().replace("$(", "$$("));
    }
    arguments
}
