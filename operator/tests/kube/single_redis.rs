//! A store with `singleRedis`: what plain clients see, the switch on a running store, and the second shard.

use std::time::Instant;

use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams};
use operator::crd::KVStore;
use redis::RedisResult;
use serde_json::{Value, json};

use crate::kubelet::NEXT_IMAGE;
use crate::lifecycle::{Store, connect};

const NAME: &str = "jobs";
const REPLICAS: u32 = 3;

pub(crate) async fn run(client: &Client, started: Instant) {
    let store = Store::new(client, NAME, started);
    // This version's image, also if the default is an older one.
    let retention = json!({ "whenDeleted": "Delete" });
    store
        .create(json!({ "singleRedis": true, "image": NEXT_IMAGE,
        "persistentVolumeClaimRetention": retention }))
        .await;
    store.until_settled("is a single Redis").await;
    let scale = store.stores.get_scale(NAME).await.expect("an autoscaler can read it");
    assert_eq!(scale.spec.and_then(|spec| spec.replicas), Some(1));
    for ordinal in 0..REPLICAS {
        write_two_slots(ordinal).expect("every pod takes keys of any slots");
    }
    assert_eq!(shows_cluster(), [false; 3]);

    store.patch(json!({ "singleRedis": false })).await;
    store.until_settled("is a cluster").await;
    assert_eq!((shows_cluster(), shards(&store).await), ([true; 3], 1));
    store.patch(json!({ "singleRedis": true })).await;
    store.until_settled("is a single Redis again").await;
    assert_eq!(shows_cluster(), [false; 3]);

    second_shard(&store).await;
    store.stores.delete(NAME, &DeleteParams::default()).await.expect("it can be deleted");
    store.until_gone().await;
}

/// Keys of two slots still work together with a second shard.
async fn second_shard(store: &Store<'_>) {
    // Not forced: the default that the operator wrote must not conflict with it.
    apply(store, json!({ "shards": 2 })).await.expect("it is applied");
    store.until_settled("has a second shard").await;
    assert_eq!(shards(store).await, 2);
    write_two_slots(0).expect("clients work as before");
}

/// `kubectl apply --server-side`, by a field manager that owns only these fields.
async fn apply(store: &Store<'_>, spec: Value) -> Result<KVStore, kube::Error> {
    let object = json!({ "apiVersion": "ringfort.dev/v1alpha1", "kind": "KVStore",
        "metadata": { "name": NAME }, "spec": spec });
    store.stores.patch(NAME, &PatchParams::apply("deployer"), &Patch::Apply(object)).await
}

async fn shards(store: &Store<'_>) -> u32 {
    store.now().await.status.expect("it is settled").shards
}

/// Writes keys of two slots together, in the last of 16 databases.
fn write_two_slots(ordinal: u32) -> RedisResult<()> {
    let mut node = connect(NAME, ordinal);
    redis::cmd("SELECT").arg(15).exec(&mut node)?;
    redis::cmd("MSETNX").arg(&["a", "1", "b", "2"]).exec(&mut node)
}

/// For each pod, whether it tells clients that it is part of a cluster.
fn shows_cluster() -> [bool; REPLICAS as usize] {
    std::array::from_fn(|ordinal| {
        let mut node = connect(NAME, ordinal as u32);
        let info: String = redis::cmd("INFO").arg("cluster").query(&mut node).expect("it answers");
        info.contains("cluster_enabled:1")
    })
}
