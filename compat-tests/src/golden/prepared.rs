//! The data folders of two shards that were killed while one had prepared a transaction, and waited for the other.
//!
//! No release can be stopped at that step on request. So the coordinator is killed under load, until the surviving
//! shard reports locked keys. The answers are those of the release itself, after it has started on the folders again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use super::folders::{CLUSTER_SETTINGS, pack, save, unpack};
use super::{Release, answers};
use crate::cluster::{Cluster, Site};
use crate::wait;

/// The names of the archives and their answers: the home shard had not decided, or had committed.
pub const STAGES: [&str; 2] = ["prepared-undecided", "prepared-committed"];
/// The ports are in the data, so the cluster needs a loopback interface of its own.
const PORT: u16 = 7_000;
/// Each stage is a good part of a transaction's time, so a few kills find both.
const KILLS_MAX: usize = 200;
/// Transactions that finish before the kill.
const FINISHED_MIN: u64 = 20;
/// A shard reports locks after half a second.
const REPORT_LIMIT: Duration = Duration::from_millis(1_500);
const WRITE_LIMIT: Duration = Duration::from_secs(60);

/// Lets the release under test write the folders of the stages that are missing.
pub fn make(release: &Release) {
    let is_recorded = |stage: &str| release.file(&format!("{stage}.txt")).exists();
    for kill in 0..KILLS_MAX {
        if STAGES.into_iter().all(is_recorded) {
            return;
        }
        let dir = tempfile::tempdir().expect("a temporary folder");
        let mut cluster = start(&dir);
        let tags = cluster.tags();
        let Some(number) = interrupt(&mut cluster, &tags, kill % 2) else { continue };
        if STAGES.into_iter().any(is_recorded) {
            // So one stage is in a log, and one in a checkpoint. This fails for the node that is down.
            let _ = cluster.admin(&["checkpoint"]);
        }
        drop(cluster);
        let archive = dir.path().join("data.tar.gz");
        pack(&dir.path().join("data"), &archive);
        let cluster = start(&dir);
        wait_until_resolved(&cluster);
        let mut client = cluster.client(0);
        let is_committed = client.call(&["STRLEN", &keys(&tags, number)[0]])
            == client.call(&["STRLEN", &keys(&tags, 0)[0]]);
        let stage = STAGES[usize::from(is_committed)];
        if !is_recorded(stage) {
            let reads = [0, number - 1, number]
                .map(|number| format!("MGET {}", keys(&tags, number).join(" ")));
            std::fs::copy(archive, release.file(&format!("{stage}.tar.gz")))
                .expect("the repository is writable");
            save(release, stage, &answers::ask(&mut client, reads.iter().map(String::as_str)));
        }
    }
    panic!("{KILLS_MAX} kills did not leave a prepared transaction in each stage");
}

/// Starts a cluster on a copy of the folders of a stage, and waits until no key is locked.
pub fn open(release: &Release, stage: &str, dir: &TempDir) -> Cluster {
    unpack(&release.file(&format!("{stage}.tar.gz")), &dir.path().join("data"));
    let cluster = start(dir);
    wait_until_resolved(&cluster);
    cluster
}

fn start(dir: &TempDir) -> Cluster {
    let site = |index: usize| Site {
        data_dir: Some(dir.path().join(format!("data/node-{index}"))),
        ..Site::default()
    };
    Cluster::start_at(PORT, 2, 1, &CLUSTER_SETTINGS, site)
}

/// Kills a node while it coordinates transactions. Returns the number of one that the other node has prepared.
fn interrupt(cluster: &mut Cluster, tags: &[String], victim: usize) -> Option<u64> {
    let (mut client, finished) = (cluster.client(victim), AtomicU64::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            loop {
                let [one, other] = keys(tags, finished.load(Ordering::Relaxed));
                let Ok(reply) = client.try_call(&["MSET", &one, "one", &other, "other"]) else {
                    return;
                };
                assert_eq!(reply.text(), "OK");
                finished.fetch_add(1, Ordering::Relaxed);
            }
        });
        wait::until_true("transactions", WRITE_LIMIT, || {
            finished.load(Ordering::Relaxed) >= FINISHED_MIN
        });
        cluster.kill_node(victim);
    });
    wait::within(REPORT_LIMIT, || locked_key(cluster))?.rsplit(':').next()?.parse().ok()
}

fn wait_until_resolved(cluster: &Cluster) {
    wait::until_true("the locks to be released", WRITE_LIMIT, || locked_key(cluster).is_none());
}

fn locked_key(cluster: &Cluster) -> Option<String> {
    let (_, output) = cluster.admin(&["--json", "status"]);
    // An error may follow the report.
    let status: serde_json::Value =
        serde_json::Deserializer::from_str(&output).into_iter().next()?.ok()?;
    status["in_doubt"][0]["keys"][0].as_str().map(str::to_owned)
}

/// The keys of a transaction, one in each shard.
fn keys(tags: &[String], number: u64) -> [String; 2] {
    [0, 1].map(|shard| format!("{{{}}}:{number}", tags[shard].trim_matches(['{', '}'])))
}
