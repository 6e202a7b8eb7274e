//! A pod template that does not start, from the pods to the status.

use std::sync::{Arc, Mutex};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use operator::act::StepExecutor;
use operator::objects::{self, TEMPLATE_DIGEST};
use operator::observe::ClusterSnapshot;
use operator::plan::{PodId, Step};
use operator::{observed_state, rollback, status};
use serde_json::{Value, json};

use crate::api_server::start;
use crate::objects::{defaults, store};

/// A pod of the shard that was created from this template and revision.
fn pod(ordinal: u32, digest: &str, revision: &str, container: &Value) -> (PodId, Pod) {
    let pod = json!({
        "metadata": {
            "name": format!("shop-shard-0-{ordinal}"),
            "annotations": { TEMPLATE_DIGEST: digest },
            "labels": { "controller-revision-hash": revision },
            "creationTimestamp": "1970-01-01T00:00:00Z",
        },
        "status": { "containerStatuses": [container] },
    });
    (PodId { shard: 0, ordinal }, serde_json::from_value(pod).expect("types are right"))
}

fn revision(name: &str, number: i64, digest: &str) -> Value {
    let template = json!({ "$patch": "replace", "spec": { "containers": [{ "name": "ringfort", "image": name }] },
        "metadata": { "creationTimestamp": null, "annotations": { TEMPLATE_DIGEST: digest } } });
    json!({ "metadata": { "name": name }, "revision": number,
        "data": { "spec": { "template": template } } })
}

#[tokio::test]
async fn a_template_that_does_not_start_makes_way_for_that_of_the_other_pods() {
    let (store, defaults) = (store(json!({ "image": "ringfort:3" })), defaults());
    let refused = objects::template_digest(&store, "");
    let crashed = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": false,
        "restartCount": 5, "state": { "waiting": { "reason": "CrashLoopBackOff" } },
        "lastState": { "terminated": { "exitCode": 1, "message": "no disk\n" } } });
    let runs = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": true,
        "restartCount": 0 });
    let set = objects::shard_manifests(&store, 0, 3, &defaults).pop().expect("it is the last");
    let set: StatefulSet = serde_json::from_value(set).expect("types are right");
    let pods = [
        pod(0, &refused, "ringfort:3", &crashed),
        pod(1, "old", "ringfort:1", &runs),
        pod(2, "old", "ringfort:1", &runs),
    ];
    let snapshot =
        ClusterSnapshot { sets: vec![set], pods: pods.into(), ..ClusterSnapshot::default() };

    let applied = Arc::new(Mutex::new(Value::Null));
    let (last, digest) = (Arc::clone(&applied), refused.clone());
    let (client, _) = start(move |request, body| match request.split(' ').next() {
        Some("GET") if request.contains("/controllerrevisions?") => {
            // The second one was never seen to run.
            Ok(json!({ "metadata": {}, "items": [revision("ringfort:1", 1, "old"),
                revision("ringfort:2", 2, "other"), revision("ringfort:3", 3, &digest)] }))
        }
        Some("PATCH") => {
            last.lock().expect("no panic").clone_from(body);
            Ok(body.clone())
        }
        _ => Err(404),
    })
    .await;
    let executor =
        StepExecutor { client: &client, store: &store, defaults: &defaults, snapshot: &snapshot };
    executor.execute(&Step::RollBack(0)).await.expect("the step succeeds");

    let set = applied.lock().expect("no panic").take();
    let template = json!({ "spec": { "containers": [{ "name": "ringfort", "image": "ringfort:1" }] },
        "metadata": { "annotations": { TEMPLATE_DIGEST: "old" } } });
    assert_eq!(set["spec"]["template"], template);
    let set: StatefulSet = serde_json::from_value(set).expect("types are right");
    assert!(rollback::is_rolled_back(&set, &refused));
    let with_image = rollback::with_image_of_nodes(&store, Some(&set), [].iter());
    assert_eq!(with_image.spec.image.as_deref(), Some("ringfort:1"), "its backups continue");

    let snapshot = ClusterSnapshot { sets: vec![set], ..snapshot };
    let now = Time(Timestamp::from_second(120).expect("it is valid"));
    let observed = observed_state::observed(&store, &defaults, &snapshot, &now);
    let outdated: Vec<bool> = observed.pods.values().map(|pod| pod.outdated).collect();
    assert_eq!(outdated, [true, false, false], "only the pod that failed has to restart");
    let snapshot = ClusterSnapshot { sets: snapshot.sets, ..ClusterSnapshot::default() };
    let status = status::status(&store, &snapshot, &observed, &[], &[], &now);
    let degraded =
        status.conditions.iter().find(|one| one.type_ == "Degraded").expect("it is told");
    assert_eq!(degraded.reason, "RolledBack");
    assert!(degraded.message.contains("shop-shard-0-0: CrashLoopBackOff: no disk; correct"));
}

#[test]
fn backups_get_a_new_image_only_when_a_node_is_ready_with_it() {
    let store = store(json!({ "image": "new" }));
    let set = objects::shard_manifests(&store, 0, 2, &defaults()).pop().expect("it is the last");
    let set: StatefulSet = serde_json::from_value(set).expect("types are right");
    let image = |old_is_ready: &str, new_is_ready: &str| {
        let pods = [("new", 9, new_is_ready), ("old", 1, old_is_ready)].map(|(image, second, ready)| -> Pod {
            let pod = json!({ "metadata": { "creationTimestamp": format!("1970-01-01T00:00:0{second}Z") },
                "spec": { "containers": [{ "name": "ringfort", "image": image }] },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
            serde_json::from_value(pod).expect("types are right")
        });
        rollback::with_image_of_nodes(&store, Some(&set), pods.iter())
            .spec
            .image
            .expect("it has one")
    };
    assert_eq!(
        [image("True", "False"), image("False", "False"), image("True", "True")],
        ["old", "old", "new"]
    );
}
