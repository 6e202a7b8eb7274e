//! A pod that is paused again and again, as under a CPU limit, hands over its shard without the operator's help.

use std::process::Command;
use std::time::{Duration, Instant};

use kube::Client;
use kube::api::DeleteParams;
use operator::objects;
use operator::plan::PodId;
use serde_json::json;

use crate::kubelet::NEXT_IMAGE;
use crate::lifecycle::{Store, connect, report};
use crate::load::Load;

const NAME: &str = "locks";
const REPLICAS: u32 = 3;
/// For how long the pod is stopped, and then runs. A pause is shorter than the election timeout.
const PAUSES: [Duration; 2] = [Duration::from_millis(300), Duration::from_millis(700)];
/// The pauses after which the pod must have handed over, and those through which it must not lead again.
const PAUSES_UNTIL_HANDOVER: usize = 15;
const PAUSES_WATCHED: usize = 30;

pub(crate) async fn run(client: &Client, started: Instant) {
    let store = Store::new(client, NAME, started);
    // With the default timeouts, on which the margins of the failure detector depend.
    store
        .create_unchanged(json!({ "image": NEXT_IMAGE, "config": { "tls-required": false },
        "persistentVolumeClaimRetention": { "whenDeleted": "Delete" } }))
        .await;
    store.until_settled("is ready, with default timeouts").await;
    tokio::task::spawn_blocking(pause_the_leader).await.expect("no panic");
    report(started, "the degraded pod has handed over");
    store.until_settled("is ready after the pauses").await;
    store.stores.delete(NAME, &DeleteParams::default()).await.expect("it can be deleted");
    store.until_gone().await;
}

fn pause_the_leader() {
    let victim = (0..REPLICAS).find(|ordinal| leads(*ordinal)).expect("a ready store has a leader");
    let (pid, others) = (info(victim, "process_id"), (0..REPLICAS).filter(|it| *it != victim));
    let host = |ordinal| objects::host(NAME, "default", PodId { shard: 0, ordinal });
    let seeds = Vec::from_iter(others.clone().map(|it| format!("redis://{}:6379/", host(it))));
    let load = Load::start(&seeds, 0);
    (0..PAUSES_UNTIL_HANDOVER).for_each(|_| pause(&pid));
    for pauses in PAUSES_UNTIL_HANDOVER..PAUSES_UNTIL_HANDOVER + PAUSES_WATCHED {
        assert!(others.clone().any(leads), "no healthy pod leads after {pauses} pauses");
        pause(&pid);
    }
    let outcome = load.end();
    println!("load beside the degraded pod: {outcome:?}");
    assert!(outcome.commands > 1_000, "there was hardly any load");
    assert_eq!((outcome.failed, outcome.lost), (0, 0));
    assert_eq!(info(victim, "process_id"), pid, "the pod was restarted");
}

fn pause(pid: &str) {
    for (signal, time) in ["STOP", "CONT"].into_iter().zip(PAUSES) {
        let sent = Command::new("sh").args(["-c", &format!("kill -{signal} {pid}")]).status();
        assert!(sent.is_ok_and(|status| status.success()), "the pod's process has ended");
        std::thread::sleep(time);
    }
}

fn leads(ordinal: u32) -> bool {
    info(ordinal, "role") == "master"
}

fn info(ordinal: u32, field: &str) -> String {
    let info: redis::InfoDict =
        redis::cmd("INFO").query(&mut connect(NAME, ordinal)).expect("the pod answers");
    info.get(field).expect("INFO has the field")
}
