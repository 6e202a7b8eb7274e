//! A store that is backed up into a folder, and another one that begins with its data.

use std::path::Path;
use std::time::{Duration, Instant};

use kube::Client;
use kube::api::{Api, DeleteParams, PostParams};
use operator::crd::{BackupPhase, KVStore, KVStoreBackup};
use operator::objects;
use operator::plan::PodId;
use serde_json::{Value, json};

use crate::lifecycle::{CLASS, Store, condition, kubectl, report};
use crate::load;
use crate::wait;

const KEYS: u64 = 1_000;
/// Timeout for a backup of a few keys, on busy cores.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn run(client: &Client, dir: &Path, started: Instant) {
    let at = |folder: &str| location(dir, folder);
    let storage = json!({ "size": "1Gi", "class": CLASS });
    let store = Store::new(client, "saved", started);
    let mut backup = at("saved");
    // A folder cannot be created below a file.
    (backup["url"], backup["interval"]) = (json!("file:///ringfort/saved"), json!("1s"));
    let spec = json!({ "shards": 2, "replicas": 1, "storage": storage, "backup": backup });
    store.create(spec).await;
    let fails = |store: &KVStore| condition(store, "BackedUp").1 == "BackupFailed";
    store.until("says why it cannot be backed up", fails).await;
    assert_eq!(condition(&store.now().await, "Stalled"), ("True".into(), "BackupFailed".into()));
    store.patch(json!({ "backup": at("saved") })).await;
    let is_stored = |store: &KVStore| condition(store, "BackedUp").0 == "True";
    store.until("is backed up once that is corrected", is_stored).await;
    load::fill(&seeds("saved"), KEYS);
    back_up_once(client, at("once")).await;
    report(started, "a KVStoreBackup is complete");
    store.stores.delete("saved", &DeleteParams::default()).await.expect("it can be deleted");
    store.until_gone().await;

    let copy = Store::new(client, "copy", started);
    let spec = json!({ "shards": 1, "storage": storage, "restoreFrom": at("once") });
    copy.create(spec.clone()).await;
    copy.until_settled("has its data from the backup").await;
    assert_eq!(condition(&copy.now().await, "Restored").0, "True");
    assert_eq!(load::missing(&seeds("copy"), KEYS), 0, "keys are missing");
    copy.stores.delete("copy", &DeleteParams::default()).await.expect("it can be deleted");
    copy.until_gone().await;

    copy.create(spec).await;
    let is_stalled =
        |store: &KVStore| condition(store, "Stalled") == ("True".into(), "OldVolumesFound".into());
    copy.until("says that it has found old volumes", is_stalled).await;
    assert_eq!(condition(&copy.now().await, "Ready").0, "False");
    copy.patch(json!({ "restoreFrom": null })).await;
    copy.until_settled("keeps them once restoreFrom is removed").await;
    copy.stores.delete("copy", &DeleteParams::default()).await.expect("it can be deleted");
    copy.until_gone().await;
}

/// The fields of a backup in a folder of the machine.
pub(crate) fn location(dir: &Path, folder: &str) -> Value {
    let volumes = json!([{ "name": "backups", "hostPath": { "path": dir.join("backups") } }]);
    let mounts = json!([{ "name": "backups", "mountPath": "/backups" }]);
    json!({ "url": format!("file:///backups/{folder}"), "podTemplate": { "volumes": volumes, "volumeMounts": mounts } })
}

async fn back_up_once(client: &Client, mut spec: Value) {
    spec["store"] = json!("saved");
    let backup = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStoreBackup",
        "metadata": { "name": "once" }, "spec": spec });
    let backup = serde_json::from_value(backup).expect("types are right");
    let backups: Api<KVStoreBackup> = Api::default_namespaced(client.clone());
    backups.create(&PostParams::default(), &backup).await.expect("it is new");
    let status = async || backups.get("once").await.expect("it exists").status.unwrap_or_default();
    let is_complete = async || status().await.state == BackupPhase::Complete;
    wait::until("the backup to be complete", BACKUP_TIMEOUT, is_complete).await;
    let status = status().await;
    assert!(status.size.is_some() && status.until.is_some(), "{status:?}");
    assert!(kubectl(&["wait", "kvstorebackup/once", "--for=condition=Ready", "--timeout=5s"]));
    backups.delete("once", &DeleteParams::default()).await.expect("it can be deleted");
}

pub(crate) fn seeds(store: &str) -> Vec<String> {
    let host = objects::host(store, "default", PodId { shard: 0, ordinal: 0 });
    vec![format!("redis://{host}:6379/")]
}
