//! The generated manifests, as snapshots for review.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use operator::backup::manifests;
use operator::crd::KVStore;
use operator::objects::Defaults;
use operator::observe::ClusterSnapshot;
use operator::plan::PodId;
use operator::{objects, observed_state};
use serde_json::{Value, json};

pub(crate) fn store(spec: Value) -> KVStore {
    let store = json!({
        "apiVersion": "ringfort.dev/v1alpha1",
        "kind": "KVStore",
        "metadata": { "name": "shop", "namespace": "market", "uid": "1234" },
        "spec": spec,
    });
    serde_json::from_value(store).expect("the spec is valid")
}

pub(crate) fn defaults() -> Defaults {
    Defaults { image: "ringfort:1".into(), has_ipv6: false, assigns_users: false }
}

/// The StatefulSet of the first shard.
fn stateful_set(spec: Value) -> Value {
    let mut objects = objects::shard_manifests(&store(spec), 0, 3, &defaults());
    objects.pop().expect("the StatefulSet comes last")
}

/// The spec of the first shard's pods.
fn pod(spec: Value) -> Value {
    stateful_set(spec)["spec"]["template"]["spec"].take()
}

pub(crate) fn yaml(objects: &[Value]) -> String {
    let texts = objects.iter().map(|object| serde_saphyr::to_string(object).expect("is JSON"));
    texts.collect::<Vec<_>>().join("---\n")
}

#[test]
fn manifests_of_an_empty_spec() {
    let objects = objects::shard_manifests(&store(json!({})), 0, 3, &defaults());
    insta::assert_snapshot!("of_an_empty_spec", yaml(&objects));
}

#[test]
fn a_volume_is_sized_by_the_memory_unless_it_has_a_size() {
    let limit = json!({ "limits": { "memory": "16Gi" } });
    for (spec, size) in [
        (json!({ "resources": { "limits": { "memory": "1Gi" } } }), "10Gi"),
        (json!({ "resources": limit }), "48Gi"),
        (json!({ "resources": limit, "config": { "maxmemory": "5GB" } }), "20Gi"),
        (json!({ "resources": limit, "config": { "maxmemory": 0 } }), "48Gi"),
        (json!({ "config": { "maxmemory": 8_000_000_000_u64 } }), "30Gi"),
        (json!({ "resources": limit, "storage": { "size": "2Gi" } }), "2Gi"),
    ] {
        let set = stateful_set(spec);
        assert_eq!(
            set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"],
            size
        );
    }
}

#[test]
fn manifests_of_a_full_spec() {
    let spec = json!({
        "image": "registry/ringfort:2",
        "resources": { "limits": { "memory": "4Gi" } },
        "storage": { "size": "50Gi", "class": "fast" },
        "config": { "maxclients": 50, "shutdown-timeout": 30, "notify": "$(HOME)" },
        "auth": { "secretName": "secret" },
        "service": { "type": "LoadBalancer", "forward": true, "annotations": { "a": "b" } },
        "podTemplate": {
            "labels": { "team": "shop", "group": "mine" },
            "annotations": { "note": "hello" },
            "nodeSelector": { "disk": "fast" },
            "tolerations": [{ "key": "dedicated" }],
            "priorityClassName": "high",
            "serviceAccountName": "shop",
            "imagePullSecrets": [{ "name": "registry" }],
            "readinessGates": [{ "conditionType": "example.com/registered" }],
            "env": [{ "name": "RUST_LOG", "value": "debug" }],
            "volumes": [{ "name": "users", "secret": { "secretName": "users" } }],
            "volumeMounts": [{ "name": "users", "mountPath": "/users" }],
        },
    });
    let objects = objects::shard_manifests(&store(spec), 1, 3, &defaults());
    insta::assert_snapshot!("of_a_full_spec", yaml(&objects[2..]));
}

#[test]
fn settings_may_be_large_numbers_and_booleans() {
    // YAML reads `yes` without quotes as a boolean.
    let config = json!({ "maxmemory": 4_294_967_296_u64, "tls-required": true, "x": 1.5 });
    let arguments = pod(json!({ "config": config }))["containers"][0]["args"].take();
    for wanted in ["--set=maxmemory=4294967296", "--set=tls-required=yes", "--set=x=1.5"] {
        assert!(arguments.as_array().unwrap().contains(&json!(wanted)), "{arguments}");
    }
}

#[test]
fn single_redis_alone_gives_one_shard_of_three_replicas_with_the_setting() {
    let spec = json!({ "singleRedis": true });
    let size = |spec: Value| {
        let desired = observed_state::desired(&store(spec));
        (desired.shards, desired.replicas)
    };
    assert_eq!((size(spec.clone()), size(json!({}))), ((1, 3), (3, 3)));
    assert_eq!(size(json!({ "singleRedis": true, "shards": 4 })), (4, 3));
    let mut arguments = pod(json!({}))["containers"][0]["args"].take();
    arguments.as_array_mut().unwrap().push(json!("--set=single-redis=yes"));
    assert_eq!(pod(spec)["containers"][0]["args"], arguments);
}

#[test]
fn single_redis_restarts_the_pods() {
    let digest = |spec: Value| objects::template_digest(&store(spec), "ringfort:1");
    assert_ne!(digest(json!({ "singleRedis": true })), digest(json!({})));
    assert_eq!(digest(json!({ "singleRedis": false })), digest(json!({})));
}

#[test]
fn the_password_is_not_on_the_command_line() {
    for spec in [
        json!({ "auth": { "secretName": "users", "key": "hunter2" } }),
        json!({ "config": { "requirepass": "hunter2" } }),
    ] {
        let pod = pod(spec);
        assert!(!pod.to_string().contains("hunter2") && !pod.to_string().contains("requirepass"));
        let arguments = pod["containers"][0]["args"].as_array().unwrap();
        assert!(arguments.contains(&json!("--config=/settings/node.toml")), "{arguments:?}");
        assert_eq!(pod["volumes"][1]["secret"]["secretName"], "shop-node-settings");
    }
}

#[test]
fn nodes_of_an_ipv6_cluster_listen_on_ipv6() {
    let defaults = Defaults { has_ipv6: true, ..defaults() };
    let set = objects::shard_manifests(&store(json!({})), 0, 3, &defaults).pop().unwrap();
    let arguments = &set["spec"]["template"]["spec"]["containers"][0]["args"];
    assert_eq!(arguments[2], "--listen=[::]:6379");
    assert_eq!(arguments[3], "--outside-listen=[::]:6380");
}

#[test]
fn pods_have_requests_so_that_a_quota_accepts_them() {
    let requests = |resources: Value| {
        let pod = pod(json!({ "resources": resources }));
        pod["containers"][0]["resources"]["requests"].clone()
    };
    assert_eq!(requests(json!({})), json!({ "cpu": "50m", "memory": "64Mi" }));
    // A limit is the request, too, if there is no other.
    assert_eq!(requests(json!({ "limits": { "memory": "1Gi" } })), json!({ "cpu": "50m" }));
    let given = json!({ "cpu": "2", "memory": "8Gi" });
    assert_eq!(requests(json!({ "requests": given })), given);
}

#[test]
fn the_platform_may_choose_the_user_id() {
    let spec = json!({ "podTemplate": { "securityContext": {} } });
    assert_eq!(pod(spec)["securityContext"], json!({}));
    assert_eq!(pod(json!({}))["securityContext"]["runAsUser"], 65_532);
}

/// The rules of OpenShift's `restricted-v2`, which every service account may use.
fn check_restricted_v2(pod: &Value) {
    let context = &pod["securityContext"];
    for field in ["runAsUser", "runAsGroup", "fsGroup", "supplementalGroups", "seLinuxOptions"] {
        assert!(context[field].is_null(), "the platform chooses {field}");
    }
    assert_eq!(context["seccompProfile"]["type"], "RuntimeDefault");
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        assert!(pod[field].is_null(), "{field}");
    }
    for volume in pod["volumes"].as_array().into_iter().flatten() {
        let kinds = ["secret", "ephemeral", "emptyDir", "configMap", "persistentVolumeClaim"];
        assert!(kinds.iter().any(|kind| volume[*kind].is_object()), "{volume}");
    }
    for container in pod["containers"].as_array().expect("it has containers") {
        let context = json!({ "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] } });
        assert_eq!(container["securityContext"], context);
        let ports = container["ports"].as_array().into_iter().flatten();
        assert!(ports.into_iter().all(|port| port["hostPort"].is_null()));
    }
}

#[test]
fn openshift_admits_all_pods() {
    let defaults = Defaults { assigns_users: true, ..defaults() };
    let backup = json!({ "url": "s3://backups/shop", "keySecret": { "name": "key" } });
    let store = store(json!({ "backup": backup, "restoreFrom": { "url": "s3://backups/old" } }));
    let set = objects::shard_manifests(&store, 0, 3, &defaults).pop().expect("it is the last");
    let backup = store.spec.backup.as_ref().expect("it has one");
    let from = store.spec.restore_from.as_ref().expect("it has one");
    let operator = std::fs::read_to_string("../k8s/operator.yaml").expect("it is there");
    let operator = operator.split("\n---\n").last().expect("the Deployment comes last");
    for object in [
        set,
        manifests::backup(&store, backup, &defaults, ""),
        manifests::restore(&store, from, &defaults, ""),
        serde_saphyr::from_str(operator).expect("it is YAML"),
    ] {
        check_restricted_v2(&object["spec"]["template"]["spec"]);
    }
}

/// Kubernetes refuses to change these fields, so a store of version 0.1.0 could not be updated.
#[test]
fn immutable_fields_of_a_statefulset_are_those_of_the_first_release() {
    let labels = json!({ "app.kubernetes.io/name": "ringfort", "group": "shard-0",
        "ringfort.dev/store": "shop" });
    let set = stateful_set(json!({}));
    assert_eq!(set["spec"]["selector"], json!({ "matchLabels": labels }));
    assert_eq!(set["spec"]["serviceName"], "shop-shard-0");
    assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
    let claim = json!({
        "metadata": { "name": "data", "labels": labels },
        "spec": { "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "10Gi" } } },
    });
    assert_eq!(set["spec"]["volumeClaimTemplates"], json!([claim]));
}

/// If this fails, every pod of every store restarts when the operator is upgraded. Is that worth it?
#[test]
fn an_upgraded_operator_does_not_restart_pods_without_need() {
    let spec = json!({ "image": "ringfort:1", "config": { "maxclients": 5 },
        "podTemplate": { "labels": { "team": "shop" } } });
    let digest = objects::template_digest(&store(spec.clone()), "ringfort:2");
    assert_eq!(digest, "ca802b0cd9701863");
    assert_eq!(
        digest,
        objects::template_digest(&store(spec), "ringfort:3"),
        "it has its own image"
    );
}

#[test]
fn a_deleted_companion_object_makes_the_statefulset_outdated() {
    let store = store(json!({}));
    let set = objects::shard_manifests(&store, 0, 3, &defaults())
        .pop()
        .expect("the StatefulSet comes last");
    let whole = || {
        let names = || BTreeSet::from(["shop".to_owned(), "shop-shard-0".to_owned()]);
        let sets = vec![serde_json::from_value(set.clone()).expect("types are right")];
        let (names, budgets, policies) = (names(), names(), names());
        ClusterSnapshot { sets, names, budgets, policies, ..ClusterSnapshot::default() }
    };
    let is_current = |snapshot: &ClusterSnapshot| {
        let now = Time(Timestamp::UNIX_EPOCH);
        observed_state::observed(&store, &defaults(), snapshot, &now).sets[&0].current
    };
    assert!(is_current(&whole()));
    let none = BTreeSet::new;
    assert!(!is_current(&ClusterSnapshot { names: none(), ..whole() }), "the Services");
    assert!(
        !is_current(&ClusterSnapshot { budgets: none(), ..whole() }),
        "the PodDisruptionBudget"
    );
    assert!(!is_current(&ClusterSnapshot { policies: none(), ..whole() }), "the NetworkPolicy");
}

#[test]
fn additional_containers_and_volumes_follow_our_own() {
    let more = json!({ "containers": [{ "name": "trace" }], "volumes": [{ "name": "cgroup" }] });
    let objects =
        objects::shard_manifests(&store(json!({ "podTemplate": more.clone() })), 0, 3, &defaults());
    let set = objects.iter().find(|object| object["kind"] == "StatefulSet").unwrap();
    let pod = &set["spec"]["template"]["spec"];
    assert_eq!(
        (&pod["containers"][1], &pod["volumes"][1]),
        (&more["containers"][0], &more["volumes"][0])
    );
    assert_eq!(
        (&pod["containers"][0]["name"], &pod["volumes"][0]["name"]),
        (&json!("ringfort"), &json!("tls"))
    );
}

#[test]
fn scaling_restarts_no_pod() {
    let (small, large) = (store(json!({})), store(json!({ "shards": 9, "replicas": 5 })));
    let template = |store: &KVStore| objects::template_digest(store, "ringfort:1");
    let source = |store: &KVStore| objects::source_digest(store, 0, &defaults());
    assert_eq!((template(&small), source(&small)), (template(&large), source(&large)));
    let other = store(json!({ "config": { "maxclients": 5 } }));
    assert_ne!(template(&small), template(&other));
}

#[test]
fn names_are_parsed_back_to_pod_ids() {
    let pod_id = PodId { shard: 12, ordinal: 3 };
    assert_eq!(objects::pod_name("my-shard-1", pod_id), "my-shard-1-shard-12-3");
    assert_eq!(objects::pod_id_of("my-shard-1", "my-shard-1-shard-12-3"), Some(pod_id));
    assert_eq!(objects::pod_id_of("data-x", "data-x-shard-12-3"), Some(pod_id));
    let claim = "data-data-x-shard-12-3";
    assert_eq!(objects::pod_id_of_claim("data-x", claim), Some(pod_id));
    let host = objects::host("shop", "market", pod_id);
    assert_eq!(host, "shop-shard-12-3.shop-shard-12.market.svc");
    assert_eq!(objects::pod_id_of_host("shop", &host), Some(pod_id));
    for other in ["shop-shard-x-1", "shop2-shard-1-1", "shop-shard-1", ""] {
        assert_eq!(objects::pod_id_of("shop", other), None, "{other}");
    }
}
