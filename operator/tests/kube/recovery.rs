//! A store loses two volumes of a shard, all volumes of a shard, and all its volumes, and comes back each time.

use std::path::Path;
use std::time::Instant;

use k8s_openapi::jiff::Timestamp;
use kube::api::DeleteParams;
use kube::{Client, ResourceExt};
use operator::crd::KVStore;
use operator::recovery::ANNOTATION;
use serde_json::json;

use crate::backups::{location, seeds};
use crate::lifecycle::{CLASS, Store, condition, kubectl};
use crate::load;

const NAME: &str = "lossy";
const KEYS_PER_STORY: u64 = 500;

/// The pods whose volumes are lost, by shard and ordinal, and what the status has to say.
const STORIES: [(&str, &str); 5] = [
    ("1-0 1-2", "lossy-shard-1-1 has the most"),
    ("0-0 0-1", "lossy-shard-0-2 has the most"),
    ("1-0 1-1 1-2", "no copy is left; to restore it from file:///backups/lossy"),
    ("0-0 0-1 0-2", "no copy is left; to restore it from file:///backups/lossy"),
    (
        "0-0 0-1 0-2 1-0 1-1 1-2",
        "shard 1 has lost the volumes of lossy-shard-1-0, lossy-shard-1-1, lossy-shard-1-2",
    ),
];

pub(crate) async fn run(client: &Client, dir: &Path, started: Instant) {
    let store = Store::new(client, NAME, started);
    let mut backup = location(dir, NAME);
    backup["interval"] = json!("1s");
    store
        .create(
            json!({ "shards": 2, "storage": { "size": "1Gi", "class": CLASS }, "backup": backup }),
        )
        .await;
    store.until_settled("is ready").await;
    consent();
    store.until("has refused a recovery while it has its majorities", has_no_annotation).await;
    for (keys, (lost, message)) in (1..).map(|story| story * KEYS_PER_STORY).zip(STORIES) {
        load::fill(&seeds(NAME), keys);
        let written = Timestamp::now();
        store
            .until("is backed up", |store| {
                backed_up_until(store).is_some_and(|until| until > written)
            })
            .await;
        for pod in lost.split(' ') {
            store.delete_volume(&format!("{NAME}-shard-{pod}")).await;
        }
        store
            .until(&format!("is stalled without the volumes {lost}"), |store| {
                stalled(store).contains(message)
            })
            .await;
        assert_eq!(condition(&store.now().await, "Ready").0, "False");
        kubectl(&["get", "kvs"]);
        consent();
        store.until("is ready again", |store| condition(store, "Ready").0 == "True").await;
        store.until("has ended its recovery", has_no_annotation).await;
        store.until_settled("has all its replicas again").await;
        assert_eq!(load::missing(&seeds(NAME), keys), 0, "keys are missing");
    }
    store.until("has no problem left", |store| condition(store, "Reconciled").0 == "True").await;
    store.stores.delete(NAME, &DeleteParams::default()).await.expect("it can be deleted");
    store.until_gone().await;
}

fn consent() {
    assert!(kubectl(&["annotate", "kvs/lossy", "ringfort.dev/recover=lose-writes"]));
}

fn has_no_annotation(store: &KVStore) -> bool {
    !store.annotations().contains_key(ANNOTATION)
}

fn backed_up_until(store: &KVStore) -> Option<Timestamp> {
    store.status.as_ref()?.backup.as_ref()?.until.as_ref()?.parse().ok()
}

/// The message of `Stalled`, if that holds.
fn stalled(store: &KVStore) -> &str {
    let mut conditions = store.status.iter().flat_map(|status| &status.conditions);
    conditions
        .find(|one| one.type_ == "Stalled" && one.status == "True")
        .map_or("", |one| &one.message)
}
