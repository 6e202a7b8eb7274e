//! The conditions of a store with problems.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use operator::crd::{KVStore, KVStoreStatus};
use operator::observe::{ClusterSnapshot, creation_error};
use operator::plan::PodId;
use operator::{observed_state, status};
use serde_json::{Value, json};

use crate::objects::defaults;

/// The first pod.
const FIRST: PodId = PodId { shard: 0, ordinal: 0 };

/// The status of a store whose first pod has this status.
fn status_with_pod(pod_status: Value, errors: &[String]) -> KVStoreStatus {
    let pod = json!({ "metadata": { "name": "shop-shard-0-0" }, "status": pod_status });
    let pod: Pod = serde_json::from_value(pod).expect("types are right");
    let mut snapshot = ClusterSnapshot::default();
    snapshot.pods.insert(FIRST, pod);
    status_of(&snapshot, errors)
}

fn status_of(snapshot: &ClusterSnapshot, errors: &[String]) -> KVStoreStatus {
    status_with_spec(json!({}), snapshot, errors)
}

fn status_with_spec(spec: Value, snapshot: &ClusterSnapshot, errors: &[String]) -> KVStoreStatus {
    let store = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStore",
        "metadata": { "name": "shop", "namespace": "market", "generation": 4 }, "spec": spec });
    let store: KVStore = serde_json::from_value(store).expect("types are right");
    let now = Time(Timestamp::UNIX_EPOCH);
    let observed = observed_state::observed(&store, &defaults(), snapshot, &now);
    status::status(&store, snapshot, &observed, &[], errors, &now)
}

fn condition(status: &KVStoreStatus, kind: &str) -> String {
    let found = status.conditions.iter().find(|one| one.type_ == kind).expect("it is told");
    format!("{} {}: {}", found.status, found.reason, found.message)
}

#[test]
fn degraded_has_the_reason_that_kubernetes_gives_for_a_pod() {
    let waiting = json!({ "reason": "ImagePullBackOff", "message": "Back-off pulling image" });
    let container = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": false,
        "restartCount": 0, "state": { "waiting": waiting } });
    let status = status_with_pod(json!({ "containerStatuses": [container] }), &[]);
    assert_eq!(
        condition(&status, "Degraded"),
        "True ImagePullBackOff: shop-shard-0-0: ImagePullBackOff: Back-off pulling image"
    );

    let unscheduled = json!({ "type": "PodScheduled", "status": "False",
        "reason": "Unschedulable", "message": "0/3 nodes are available" });
    let status = status_with_pod(json!({ "conditions": [unscheduled] }), &[]);
    assert_eq!(
        condition(&status, "Degraded"),
        "True Unschedulable: shop-shard-0-0: 0/3 nodes are available"
    );
}

#[test]
fn a_crashing_node_is_reported_with_its_last_words() {
    let log = "a line\nringfort: command line: there is no setting 'maxmemori'\n\n";
    let container = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": false,
        "restartCount": 5, "lastState": { "terminated": { "exitCode": 1, "message": log } },
        "state": { "waiting": { "reason": "CrashLoopBackOff", "message": "back-off 5m0s" } } });
    let status = status_with_pod(json!({ "containerStatuses": [container] }), &[]);
    assert_eq!(
        condition(&status, "Degraded"),
        "True CrashLoopBackOff: shop-shard-0-0: CrashLoopBackOff: ringfort: command line: there is \
         no setting 'maxmemori'"
    );
}

#[test]
fn a_quota_that_refuses_pods_is_reported_at_once() {
    let set = json!({ "metadata": { "name": "shop-shard-0", "uid": "7" }, "spec": {} });
    let set: StatefulSet = serde_json::from_value(set).expect("types are right");
    let event = |reason: &str, uid: &str, second: u32| -> Event {
        let message = "create Pod shop-shard-0-0 in StatefulSet shop-shard-0 failed error: pods \
             \"shop-shard-0-0\" is forbidden: exceeded quota: small";
        let event = json!({ "metadata": {}, "reason": reason, "message": message,
            "involvedObject": { "uid": uid }, "lastTimestamp": format!("1970-01-01T00:00:{second:02}Z") });
        serde_json::from_value(event).expect("types are right")
    };
    let error = |events: Vec<Event>| creation_error(events, &set);
    let refused = "pods \"shop-shard-0-0\" is forbidden: exceeded quota: small";
    let failed = || event("FailedCreate", "7", 10);
    assert_eq!(error(vec![failed(), event("SuccessfulCreate", "7", 10)]).as_deref(), Some(refused));
    assert_eq!(error(vec![failed(), event("SuccessfulCreate", "7", 11)]), None, "it is resolved");
    assert_eq!(error(vec![event("FailedCreate", "6", 10)]), None, "an earlier StatefulSet");

    let creation_errors = vec![refused.to_owned()];
    let snapshot = ClusterSnapshot { creation_errors, ..ClusterSnapshot::default() };
    let status = status_of(&snapshot, &[]);
    assert_eq!(condition(&status, "Degraded"), format!("True PodCreationFailed: {refused}"));
}

/// Flux, Argo CD and others call a resource healthy if it has neither of these conditions.
#[test]
fn a_store_with_a_problem_does_not_look_finished_to_tools_that_deploy() {
    let conditions = |status: &KVStoreStatus| {
        ["Reconciling", "Stalled"].map(|kind| condition(status, kind)[..4].to_owned())
    };
    let waiting = |reason: &str| {
        let container = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": false,
            "restartCount": 0, "state": { "waiting": { "reason": reason } } });
        conditions(&status_with_pod(json!({ "containerStatuses": [container] }), &[]))
    };
    assert_eq!(waiting("InvalidImageName"), ["Fals", "True"]);
    assert_eq!(waiting("ErrImagePull"), ["True", "Fals"], "the next pull may work");
    assert_eq!(waiting("ContainerCreating"), ["True", "Fals"], "the cluster is forming");
    let unscheduled =
        json!({ "type": "PodScheduled", "status": "False", "reason": "Unschedulable" });
    let status = status_with_pod(json!({ "conditions": [unscheduled] }), &[]);
    assert_eq!(conditions(&status), ["True", "Fals"], "a machine may be added");
}

#[test]
fn a_hibernated_store_has_nothing_left_to_do() {
    let spec = json!({ "hibernated": true });
    let status = status_with_spec(spec, &ClusterSnapshot::default(), &[]);
    for kind in ["Ready", "Progressing", "SlotsAssigned", "Reconciling"] {
        let told = condition(&status, kind);
        assert_eq!(told, "False Hibernated: spec.hibernated is set: no pod runs", "{kind}");
    }
    assert!(condition(&status, "Stalled").starts_with("False"));
}

#[test]
fn autoscalers_count_one_pod_of_each_shard() {
    let selector = status_of(&ClusterSnapshot::default(), &[]).selector;
    assert_eq!(selector, "ringfort.dev/store=shop,apps.kubernetes.io/pod-index=0");
}

#[test]
fn degraded_reports_what_has_been_pending_for_too_long() {
    let unready = |since: &str| {
        let ready = json!({ "type": "Ready", "status": "False", "lastTransitionTime": since });
        condition(&status_with_pod(json!({ "conditions": [ready] }), &[]), "Degraded")
    };
    assert_eq!(unready("1969-12-31T23:59:00Z"), "False AsExpected: no problems detected");
    assert_eq!(
        unready("1969-12-31T23:50:00Z"),
        "True PodNotReady: pod shop-shard-0-0 is still not ready: its node does not answer"
    );

    let claim = json!({ "status": { "phase": "Pending" }, "metadata": {
        "name": "data-shop-shard-0-0", "creationTimestamp": "1969-12-31T23:50:00Z" } });
    let claim: PersistentVolumeClaim = serde_json::from_value(claim).expect("types are right");
    let mut snapshot = ClusterSnapshot::default();
    snapshot.claims.insert(FIRST, claim);
    assert_eq!(
        condition(&status_of(&snapshot, &[]), "Degraded"),
        "True VolumePending: PersistentVolumeClaim data-shop-shard-0-0 is still pending: check its \
         storage class"
    );

    let managed_fields = json!([{ "subresource": "status", "time": "1969-12-31T23:50:00Z" }]);
    let set = json!({ "metadata": { "name": "shop-shard-0", "managedFields": managed_fields },
        "spec": { "replicas": 3 }, "status": { "replicas": 2 } });
    let sets = vec![serde_json::from_value(set).expect("types are right")];
    assert_eq!(
        condition(
            &status_of(&ClusterSnapshot { sets, ..ClusterSnapshot::default() }, &[]),
            "Degraded"
        ),
        "True PodCreationFailed: StatefulSet shop-shard-0 has too few pods: kubectl describe sts \
         shop-shard-0 says why"
    );

    let certificate_error = Some("Secret shop-certificate does not exist".to_owned());
    let status =
        status_of(&ClusterSnapshot { certificate_error, ..ClusterSnapshot::default() }, &[]);
    assert_eq!(
        condition(&status, "Degraded"),
        "True CertificateUnavailable: Secret shop-certificate does not exist"
    );
}

#[test]
fn degraded_says_which_users_differ_from_the_spec() {
    let user_errors = vec!["user a was not changed: why".to_owned()];
    let snapshot = ClusterSnapshot { user_errors, ..ClusterSnapshot::default() };
    let status = status_of(&snapshot, &["a step failed".to_owned()]);
    assert_eq!(condition(&status, "Degraded"), "True UsersNotApplied: user a was not changed: why");
}

#[test]
fn a_missing_secret_stalls_a_store_only_after_some_minutes() {
    let why = || Some("Secret of-another-controller does not exist".to_owned());
    let snapshots = [
        ClusterSnapshot { certificate_error: why(), ..ClusterSnapshot::default() },
        ClusterSnapshot { password_error: why(), ..ClusterSnapshot::default() },
        ClusterSnapshot { user_errors: why().into_iter().collect(), ..ClusterSnapshot::default() },
    ];
    for snapshot in snapshots {
        let store = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStore",
            "metadata": { "name": "shop", "namespace": "market" }, "spec": {} });
        let mut store: KVStore = serde_json::from_value(store).expect("types are right");
        for (second, holds) in [(0, "Reconciling"), (170, "Reconciling"), (190, "Stalled")] {
            let now = Time(Timestamp::from_second(second).expect("it is early"));
            let observed = observed_state::observed(&store, &defaults(), &snapshot, &now);
            let status = status::status(&store, &snapshot, &observed, &[], &[], &now);
            for kind in ["Reconciling", "Stalled"] {
                assert_eq!(condition(&status, kind).starts_with("True"), kind == holds, "{second}");
            }
            store.status = Some(status);
        }
    }
}

#[test]
fn conditions_of_a_store_whose_cluster_has_not_formed() {
    let errors: Vec<String> = (1..=5).map(|number| format!("trouble {number}")).collect();
    let status = status_with_pod(json!({}), &errors);
    assert_eq!((status.observed_generation, status.replicas.as_str()), (4, "0/9"));
    assert!(condition(&status, "Ready").starts_with("False ClusterUnavailable: "));
    assert_eq!(condition(&status, "Progressing"), "True Waiting: the cluster is forming");
    assert_eq!(
        condition(&status, "Degraded"),
        "True ReconcileFailed: trouble 1; trouble 2; trouble 3; and 2 more"
    );
}
