//! Backups of a store: the manifests, the conditions, and a restoration in which anything may fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use cluster::admin::{Greeting, proto};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use operator::act::StepExecutor;
use operator::backup::restore::{ObservedJob, RestoreState, RestoreStep, next_step};
use operator::backup::schedule::Due;
use operator::backup::{self, BackupState, manifests, once};
use operator::crd::{BackupPhase, KVStore, KVStoreBackup, KVStoreStatus};
use operator::observe::ClusterSnapshot;
use operator::plan::PodId;
use operator::{observed_state, status};
use serde_json::{Value, json};

use crate::api_server::{Answer, start};
use crate::objects::{defaults, store, yaml};

/// The time at which the conditions are judged.
const NOW: i64 = 1_000_000;

fn continuous() -> Value {
    json!({
        "url": "s3://backups/shop",
        "credentialsSecret": "storage",
        "keySecret": { "name": "backup-key" },
        "keep": "30d",
        "interval": "5s",
    })
}

#[test]
fn manifests_of_backups() {
    let mut scheduled = continuous();
    scheduled["schedule"] = json!("0 3 * * *");
    let from = json!({ "url": "s3://backups/old", "at": "2026-12-22T03:00:00Z" });
    let store = store(json!({ "shards": 6, "backup": scheduled, "restoreFrom": from,
        "resources": { "limits": { "memory": "4Gi" } }, "podTemplate": {
            "nodeSelector": { "a": "b" } } }));
    let mut plain = store.clone();
    plain.spec.backup = serde_json::from_value(continuous()).expect("types are right");
    let spec = |store: &KVStore| store.spec.backup.clone().expect("it has one");
    let one: KVStoreBackup = serde_json::from_value(json!({
        "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStoreBackup",
        "metadata": { "name": "before-sale", "namespace": "market", "uid": "5678" },
        "spec": { "store": "shop" },
    }))
    .expect("types are right");
    let (defaults, secrets) = (defaults(), "7 8");
    let from = store.spec.restore_from.as_ref().expect("it has one");
    let objects = [
        manifests::backup(&plain, &spec(&plain), &defaults, secrets),
        manifests::backup(&store, &spec(&store), &defaults, secrets),
        manifests::restore(&store, from, &defaults, secrets),
        manifests::once(&store, &one, (&spec(&store)).into(), &defaults, secrets),
    ];
    insta::assert_snapshot!("of_backups", yaml(&objects));
}

#[test]
fn pods_get_an_authority_and_the_additions_of_their_own_template() {
    let proxy = json!({ "name": "HTTPS_PROXY", "value": "http://proxy:3128" });
    let (volume, mount) =
        (json!({ "name": "token" }), json!({ "name": "token", "mountPath": "/t" }));
    let limits = json!({ "limits": { "memory": "1Gi" } });
    let template = json!({
        "labels": { "identity": "true", "ringfort.dev/task": "other" },
        "annotations": { "sidecar": "false" },
        "serviceAccountName": "backups",
        "env": [proxy], "volumes": [volume], "volumeMounts": [mount], "resources": limits,
    });
    let with = |ca: Value| json!({ "url": "s3://b/x", "certificateAuthority": ca, "podTemplate": template });
    let store = store(json!({
        "backup": with(json!({ "configMap": "private" })),
        "restoreFrom": with(json!({ "secret": "private", "key": "all.pem" })),
        "podTemplate": { "labels": { "node": "true" }, "serviceAccountName": "nodes" },
    }));
    let backup = manifests::backup(&store, store.spec.backup.as_ref().unwrap(), &defaults(), "");
    let from = store.spec.restore_from.as_ref().unwrap();
    let restore = manifests::restore(&store, from, &defaults(), "");
    for (object, source, key) in [(backup, "configMap", "ca.crt"), (restore, "secret", "all.pem")] {
        let pod = &object["spec"]["template"];
        let (labels, container) = (&pod["metadata"]["labels"], &pod["spec"]["containers"][0]);
        assert_eq!((&labels["identity"], &labels["node"]), (&json!("true"), &Value::Null));
        assert_eq!(labels["ringfort.dev/task"], object["metadata"]["name"]);
        assert_eq!(pod["metadata"]["annotations"]["sidecar"], "false");
        assert_eq!(pod["spec"]["serviceAccountName"], "backups");
        let items = &pod["spec"]["volumes"][1][source]["items"];
        assert_eq!(items, &json!([{ "key": key, "path": "ca.crt" }]));
        assert_eq!((&pod["spec"]["volumes"][2], &container["volumeMounts"][2]), (&volume, &mount));
        let bundle = json!({ "name": "AWS_CA_BUNDLE", "value": "/authority/ca.crt" });
        assert_eq!(
            (&container["env"], &container["resources"]),
            (&json!([bundle, proxy]), &limits)
        );
    }
}

#[test]
fn a_backup_finds_the_cluster_whichever_node_is_down() {
    let nodes = |spec: Value| {
        let store = store(spec);
        let spec = store.spec.backup.as_ref().expect("it has one");
        let object = manifests::backup(&store, spec, &defaults(), "");
        let container = &object["spec"]["template"]["spec"]["containers"][0];
        container["args"][1].as_str().expect("it is a text").matches(":16379").count()
    };
    assert_eq!(nodes(json!({ "backup": continuous() })), 3);
    assert_eq!(nodes(json!({ "replicas": 1, "backup": continuous() })), 2);
    assert_eq!(nodes(json!({ "replicas": 1, "shards": 1, "backup": continuous() })), 1);
}

/// A pod of a backup whose last attempt ended with this log; none: it has not ended yet.
fn pod(exit_code: i32, log: Option<&str>) -> Pod {
    let ended = log.map(|log| {
        let finished_at = Timestamp::from_second(NOW - 60).expect("it is valid").to_string();
        let end = json!({ "exitCode": exit_code, "message": log, "finishedAt": finished_at });
        json!({ "terminated": end })
    });
    let (ended, is_over) = (ended.unwrap_or_else(|| json!({})), log.is_some() && exit_code == 0);
    let phase = if is_over { "Succeeded" } else { "Running" };
    let container = json!({ "name": "ringfort", "image": "", "imageID": "", "ready": true,
        "restartCount": 0, "state": ended });
    let pod = json!({ "metadata": { "name": "shop-backup-x" },
        "status": { "phase": phase, "containerStatuses": [container] } });
    serde_json::from_value(pod).expect("types are right")
}

/// A snapshot in which the store's backup has the only shard's writes until this time; 0: nothing is known.
fn archived(until: i64) -> ClusterSnapshot {
    let all = [("s3://backups/shop", until)];
    archived_at(&all[..usize::from(until > 0)])
}

/// The same for backups at these addresses.
fn archived_at(archives: &[(&str, i64)]) -> ClusterSnapshot {
    let replica =
        proto::Replica { node_id: 1, peer: "shop-shard-0-0:16379".into(), ..Default::default() };
    let shard = proto::Shard { weight: 1, replicas: vec![replica], ..Default::default() };
    let topology = proto::Topology { confirmed: true, shards: vec![shard], ..Default::default() };
    let archive = |(address, until): &(&str, i64)| proto::ArchiveProgress {
        address: (*address).to_owned(),
        until_ms: u64::try_from(until * 1_000).expect("it is after 1970"),
    };
    let status = proto::StatusResponse {
        node_id: 1,
        topology: Some(topology),
        group: Some(proto::Group { leader: Some(1), ..Default::default() }),
        archives: archives.iter().map(archive).collect(),
        ..Default::default()
    };
    let nodes =
        BTreeMap::from([(PodId { shard: 0, ordinal: 0 }, Greeting::Placed(Box::new(status)))]);
    ClusterSnapshot { nodes, ..ClusterSnapshot::default() }
}

fn status_of(store: &KVStore, snapshot: &ClusterSnapshot) -> KVStoreStatus {
    let now = Time(Timestamp::from_second(NOW).expect("it is valid"));
    let observed = observed_state::observed(store, &defaults(), snapshot, &now);
    status::status(store, snapshot, &observed, &[], &[], &now)
}

fn condition<'a>(status: &'a KVStoreStatus, kind: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|one| one.type_ == kind)
}

fn told(status: &KVStoreStatus, kind: &str) -> String {
    let found = condition(status, kind).expect("it is told");
    format!("{} {}: {}", found.status, found.reason, found.message)
}

#[test]
fn a_backup_that_fails_says_why_in_the_words_of_its_program() {
    let store = store(json!({ "backup": continuous() }));
    let with = |pod: Pod, until: i64| {
        let backup = BackupState { pods: vec![pod], ..BackupState::default() };
        status_of(&store, &ClusterSnapshot { backup, ..archived(until) })
    };
    let denied = "{\"until\":\"x\"}\nringfort: s3://backups/shop: access was denied\n\n";
    let failed = with(pod(1, Some(denied)), 0);
    let wanted = "False BackupFailed: s3://backups/shop: access was denied; it is tried again";
    assert_eq!(told(&failed, "BackedUp"), wanted);
    assert!(told(&failed, "Stalled").starts_with("True BackupFailed"));
    assert!(told(&failed, "Reconciled").starts_with("False BackupFailed"));
    let continued = with(pod(1, Some(denied)), NOW - 10);
    assert_eq!(told(&continued, "BackedUp"), "True Continuous: every write is stored soon");
    let until = continued.backup.expect("it has a backup").until;
    assert_eq!(until.as_deref(), Some("1970-01-12T13:46:30Z"));

    let old = "error: unexpected argument '--follow' found\n\nUsage: ringfort admin backup <DIR>\n";
    let old = told(&with(pod(2, Some(old)), 0), "BackedUp");
    assert!(old.contains("set spec.image to version 0.2.0 or newer"), "{old}");
}

#[test]
fn writes_that_are_not_stored_for_ten_minutes_degrade_the_store() {
    let mut store = store(json!({ "backup": continuous() }));
    assert!(told(&status_of(&store, &archived(NOW - 590)), "Degraded").starts_with("False"));
    let late = status_of(&store, &archived(NOW - 620));
    assert_eq!(
        told(&late, "Degraded"),
        "True BackupLate: writes since 1970-01-12T13:36:20Z are not stored: \
         kubectl logs deploy/shop-backup says why"
    );
    // A leader that has just started does not know how far the backup is.
    store.status = Some(late);
    let after = status_of(&store, &archived(0));
    assert_eq!(after.backup, store.status.as_ref().and_then(|status| status.backup.clone()));

    let plain = status_of(&crate::objects::store(json!({})), &archived(NOW - 9_000));
    assert!(told(&plain, "Degraded").starts_with("False"), "nobody asked for a backup");
    assert_eq!((condition(&plain, "BackedUp"), &plain.backup), (None, &None));
}

#[test]
fn a_backup_to_another_address_does_not_make_that_of_the_store_look_newer() {
    let mut store = store(json!({ "backup": continuous() }));
    let until = |status: &KVStoreStatus| status.backup.clone().expect("it has one").until;
    let both = [("s3://backups/once", NOW - 1), ("s3://backups/shop", NOW - 900)];
    let late = status_of(&store, &archived_at(&both));
    assert_eq!(until(&late).as_deref(), Some("1970-01-12T13:31:40Z"));
    assert!(told(&late, "Degraded").starts_with("True BackupLate"));

    // What the old address had is not at the new one.
    store.status = Some(late);
    store.spec.backup.as_mut().expect("it has one").url = "s3://backups/new".into();
    let moved = status_of(&store, &archived_at(&both));
    assert_eq!(until(&moved), None);
    assert!(told(&moved, "BackedUp").starts_with("False Starting"));
}

#[test]
fn a_scheduled_backup_counts_only_when_the_nodes_report_it() {
    let mut store =
        store(json!({ "backup": { "url": "s3://backups/shop", "schedule": "@daily" } }));
    let with = |store: &KVStore, is_active: bool, until: i64| {
        let due = Some(Due { at: Timestamp::from_second(NOW - 100).unwrap(), is_active });
        let backup = BackupState { pods: vec![pod(0, Some(""))], due, ..BackupState::default() };
        status_of(store, &ClusterSnapshot { backup, ..archived(until) })
    };
    let says = |status: KVStoreStatus, wanted: &str| {
        assert!(told(&status, "BackedUp").starts_with(wanted), "{}", told(&status, "BackedUp"));
    };
    let yesterday = NOW - 86_400;
    says(with(&store, false, 0), "False BackupFailed: the backup that was due at");
    says(with(&store, true, 0), "False Scheduled");
    says(with(&store, true, yesterday), "True Scheduled");
    store.status = Some(with(&store, false, yesterday));
    says(with(&store, true, yesterday), "False BackupFailed");
    says(with(&store, false, NOW - 90), "True Scheduled");
}

/// Whether the operator deletes a scheduled Job of this age, whose container is in this state; null: it has no pod.
async fn is_deleted(is_outdated: bool, age_minutes: i64, state: &Value) -> bool {
    let store = store(json!({ "backup": { "url": "s3://backups/shop", "schedule": "@daily" } }));
    let mut cron =
        manifests::backup(&store, store.spec.backup.as_ref().expect("it has one"), &defaults(), "");
    cron["status"] = json!({ "active": [{ "name": "due" }] });
    let created = Timestamp::from_second(Timestamp::now().as_second() - age_minutes * 60)
        .expect("it is valid");
    let mut job =
        json!({ "metadata": { "name": "due", "creationTimestamp": created.to_string() } });
    if !is_outdated {
        job["metadata"]["annotations"] =
            cron["spec"]["jobTemplate"]["metadata"]["annotations"].clone();
    }
    let mut pod = json!(pod(0, None));
    pod["metadata"]["ownerReferences"] =
        json!([{ "apiVersion": "batch/v1", "kind": "Job", "name": "due", "uid": "1" }]);
    pod["status"]["containerStatuses"][0]["state"] = state.clone();
    let pods = if state.is_null() { json!([]) } else { json!([pod]) };
    let (client, requests) = start(move |request: &str, _: &Value| match request {
        _ if request.contains("/pods") => Ok(json!({ "items": pods, "metadata": {} })),
        _ if request.contains("/cronjobs/") => Ok(cron.clone()),
        _ if request.contains("/jobs/due") => Ok(job.clone()),
        _ => Err(404),
    })
    .await;
    let (defaults, snapshot) = (defaults(), archived(0));
    let executor =
        StepExecutor { client: &client, store: &store, defaults: &defaults, snapshot: &snapshot };
    backup::reconcile(&executor, true).await.expect("every request is answered");
    let requests = requests.lock().expect("no panic");
    requests.iter().any(|(request, _)| request.starts_with("DELETE") && request.contains("/jobs/"))
}

#[tokio::test]
async fn a_scheduled_backup_that_is_stuck_does_not_block_later_ones() {
    let waits = |reason: &str| json!({ "waiting": { "reason": reason } });
    let ended = |code: i32| json!({ "terminated": { "exitCode": code } });
    // Whether the spec has changed since, minutes, the container's state, whether it is deleted.
    let cases = [
        (false, 2, waits("ImagePullBackOff"), false),
        (false, 20, waits("ImagePullBackOff"), true),
        (true, 0, waits("ImagePullBackOff"), true),
        (true, 0, waits("ContainerCreating"), false),
        (true, 2, waits("ContainerCreating"), true),
        (true, 0, ended(1), true),
        // A sidecar keeps the pod alive.
        (false, 20, ended(0), true),
        // A quota refuses the pod.
        (false, 20, Value::Null, true),
        (false, 600, json!({ "running": {} }), false),
        (true, 600, json!({ "running": {} }), false),
    ];
    for (is_outdated, minutes, state, wanted) in cases {
        let found = is_deleted(is_outdated, minutes, &state).await;
        assert_eq!(found, wanted, "outdated: {is_outdated}, {minutes} minutes, {state}");
    }
}

#[test]
fn a_kvstorebackup_shows_its_size_and_end() {
    let job = |kind: &str| -> Job {
        let conditions = json!([{ "type": kind, "status": "True" }]);
        let job =
            json!({ "metadata": { "name": "backup-x" }, "status": { "conditions": conditions } });
        serde_json::from_value(job).expect("types are right")
    };
    let report = "{\"until\":\"2026-12-22T03:00:00Z\",\"stored_bytes\":5,\"bytes\":13631488}\n";
    let done = once::progress(&job("Complete"), &[pod(0, Some(report))]);
    assert_eq!((done.state, done.size.as_deref()), (BackupPhase::Complete, Some("13Mi")));
    assert_eq!(done.until.as_deref(), Some("2026-12-22T03:00:00Z"));
    let why = pod(1, Some("ringfort: s3://b/x: there is no such bucket"));
    let failed = once::progress(&job("Failed"), &[why]);
    assert_eq!(
        (failed.state, failed.message.as_str()),
        (BackupPhase::Failed, "s3://b/x: there is no such bucket")
    );
}

#[test]
fn a_job_that_still_writes_is_gone_before_another_one_starts() {
    let job = |is_current, is_complete| Some(ObservedJob { is_current, is_complete });
    assert_eq!(next_step(true, true, None), RestoreStep::Start);
    assert_eq!(next_step(true, false, None), RestoreStep::Wait, "the cluster forms");
    assert_eq!(next_step(true, true, job(false, false)), RestoreStep::Stop);
    assert_eq!(next_step(false, true, job(true, false)), RestoreStep::Stop);
    assert_eq!(next_step(false, true, None), RestoreStep::RecordCancelled);
    assert_eq!(next_step(true, true, job(true, true)), RestoreStep::RecordDone);
}

/// Objects by path, as an API server keeps them. One request fails, before or after it was carried out.
#[derive(Default)]
struct World {
    objects: BTreeMap<String, Value>,
    requests: u32,
    failing: Option<(u32, bool)>,
    jobs_started: u32,
}

impl World {
    fn answer(&mut self, request: &str, body: &Value) -> Answer {
        self.requests += 1;
        let fails = self.failing.filter(|(number, _)| *number == self.requests);
        if fails.is_some_and(|(_, is_after)| !is_after) {
            return Err(500);
        }
        let answer = self.carry_out(request, body);
        if fails.is_some() { Err(500) } else { answer }
    }

    fn carry_out(&mut self, request: &str, body: &Value) -> Answer {
        let (method, path) = request.split_once(' ').expect("it has a method");
        let path = path.split('?').next().unwrap_or_default().to_owned();
        match method {
            "GET" if path.ends_with("/pods") => Ok(json!({ "items": [], "metadata": {} })),
            "GET" => self.objects.get(&path).cloned().ok_or(404),
            "DELETE" => self.objects.remove(&path).ok_or(404),
            "POST" => {
                let name = body["metadata"]["name"].as_str().expect("it has a name");
                let path = format!("{path}/{name}");
                if self.objects.contains_key(&path) {
                    return Err(409);
                }
                self.objects.insert(path, body.clone());
                Ok(body.clone())
            }
            _ => {
                if !self.objects.contains_key(&path) && body["kind"] == "Job" {
                    self.jobs_started += 1;
                }
                self.objects.insert(path, body.clone());
                Ok(body.clone())
            }
        }
    }

    /// The Job succeeds.
    fn finish_job(&mut self) {
        for object in self.objects.values_mut().filter(|object| object["kind"] == "Job") {
            object["status"] = json!({ "conditions": [{ "type": "Complete", "status": "True" }] });
        }
    }
}

#[tokio::test]
async fn a_store_is_restored_once_whichever_request_fails() {
    for failing in (1..=16).flat_map(|number| [(number, false), (number, true)]) {
        let world = Arc::new(Mutex::new(World { failing: Some(failing), ..World::default() }));
        let served = Arc::clone(&world);
        let answer = move |request: &str, body: &Value| {
            served.lock().expect("no panic").answer(request, body)
        };
        let (client, _) = start(answer).await;
        let from = json!({ "url": "s3://backups/shop" });
        let mut store = store(json!({ "restoreFrom": from }));
        let defaults = defaults();
        let mut was_ready = false;
        for round in 0..14 {
            let mut snapshot = ClusterSnapshot { begins_restored: true, ..archived(0) };
            let executor = StepExecutor {
                client: &client,
                store: &store,
                defaults: &defaults,
                snapshot: &snapshot,
            };
            let state = backup::reconcile(&executor, true).await;
            snapshot.backup = state.unwrap_or_else(|_| backup::unknown(&store, &snapshot));
            was_ready |= matches!(snapshot.backup.restore, Some(RestoreState::Over(..)));
            store.status = Some(status_of(&store, &snapshot));
            if round >= 2 {
                world.lock().expect("no panic").finish_job();
            }
            if was_ready {
                // Neither another wish nor a lost status changes anything then.
                store.spec.restore_from.as_mut().expect("it has one").at = Some("@5".into());
                store.status = store.status.take().filter(|_| round % 2 == 0);
            }
        }
        let world = world.lock().expect("no panic");
        assert!(was_ready, "{failing:?}: it is not restored");
        assert_eq!(world.jobs_started, 1, "{failing:?}");
        assert!(!world.objects.values().any(|object| object["kind"] == "Job"), "{failing:?}");
    }
}

#[test]
fn a_store_that_is_being_restored_is_not_ready() {
    let from = json!({ "url": "s3://backups/shop" });
    let told_with = |restore: RestoreState, kind: &str| {
        let backup = BackupState { restore: Some(restore), ..BackupState::default() };
        let snapshot = ClusterSnapshot { backup, ..archived(0) };
        told(&status_of(&store(json!({ "restoreFrom": from.clone() })), &snapshot), kind)
    };
    assert_eq!(
        told_with(RestoreState::Running, "Ready"),
        "False Restoring: the backup is being restored"
    );
    assert!(told_with(RestoreState::StoreExists, "Ready").starts_with("True"));
    assert!(told_with(RestoreState::OldVolumes, "Ready").starts_with("False OldVolumesFound"));
    assert!(told_with(RestoreState::OldVolumes, "Stalled").starts_with("True OldVolumesFound"));
    let failing = RestoreState::Failing("s3://backups/shop has no backup".into());
    let told = told_with(failing, "Degraded");
    assert!(told.starts_with("True RestoreFailed: s3://backups/shop has no backup; "), "{told}");
}
