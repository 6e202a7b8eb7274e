//! What a restart finds, and what it refuses.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use raft::{Fsync, Group, Identity, Peers, Storage, StorageError, StorageOptions};
use tempfile::TempDir;

use crate::harness::{CLUSTER, Settings, TestCluster, eventually, within};
use crate::machine::{KvMachine, POISON};

#[tokio::test(flavor = "multi_thread")]
async fn a_single_replica_has_everything_after_a_restart() {
    for fsync in [Fsync::Always, Fsync::EverySec, Fsync::No] {
        let settings = Settings { fsync, ..Settings::default() };
        let mut cluster = TestCluster::with(1, settings).await;
        // Past two checkpoints, and some entries beyond.
        for n in 0..250 {
            cluster.put(&format!("k{n}"), "v").await;
        }
        cluster.kill(0).await;
        cluster.restart(0).await;
        let leader = cluster.leader().await;
        assert_eq!(cluster.node(leader).machine.all().len(), 250);
        cluster.put("more", "v").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_group_restarts_again_and_again() {
    let mut cluster = TestCluster::start(3).await;
    for round in 0..3 {
        for n in 0..60 {
            cluster.put(&format!("{round}-{n}"), "v").await;
        }
        for index in 0..3 {
            cluster.kill(index).await;
        }
        for index in 0..3 {
            cluster.restart(index).await;
        }
        let state = cluster.converged().await;
        assert_eq!(state.len(), (round + 1) * 60 + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_never_has_a_sled_store() {
    let mut cluster = TestCluster::start(3).await;
    for level in [0, raft::LEVEL_MAX] {
        if level > 0 {
            while cluster.group(cluster.leader().await).raise_level(level).await.is_err() {}
        }
        cluster.put(&format!("at level {level}"), "v").await;
        for index in 0..3 {
            within(cluster.group(index).checkpoint_now()).await.unwrap();
            cluster.kill(index).await;
            assert!(cluster.dir(index).join("packs/identity").exists(), "level {level}");
            assert!(!cluster.dir(index).join("checkpoints").exists(), "level {level}");
            cluster.restart(index).await;
        }
    }
    assert_eq!(cluster.converged().await.len(), 3);
}

/// A folder as it is now.
fn copy(folder: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_files(folder, copy.path());
    copy
}

/// Puts a copy in its folder's place.
fn put_back(copy: &TempDir, folder: &Path) {
    std::fs::remove_dir_all(folder).unwrap();
    std::fs::create_dir(folder).unwrap();
    copy_files(copy.path(), folder);
}

fn copy_files(from: &Path, to: &Path) {
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// The state after a power cut if not every entry was synced, or after damage to the very last write.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_the_last_entries_that_it_acknowledged_gets_them_again() {
    let settings = Settings { fsync: Fsync::EverySec, ..Settings::default() };
    let mut cluster = TestCluster::with(3, settings).await;
    cluster.put("early", "v").await;
    cluster.converged().await;
    let follower = (cluster.leader().await + 1) % 3;
    cluster.kill(follower).await;
    let dir = cluster.dir(follower).join("log");
    let earlier = copy(&dir);
    cluster.restart(follower).await;
    for n in 0..20 {
        cluster.put(&format!("late{n}"), "v").await;
    }
    cluster.converged().await;
    cluster.kill(follower).await;
    put_back(&earlier, &dir);
    cluster.restart(follower).await;
    assert_eq!(cluster.converged().await.len(), 22);
    for (index, node) in cluster.running() {
        assert_eq!(*node.group.failed().borrow(), None, "node {index} stopped over it");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_a_power_cut_left_ahead_of_a_majority_holds_the_same_in_the_end() {
    let settings = Settings { fsync: Fsync::EverySec, ..Settings::default() };
    let mut cluster = TestCluster::with(3, settings).await;
    cluster.put("early", "v").await;
    cluster.converged().await;
    let logs = [1, 2].map(|index| cluster.dir(index).join("log"));
    cluster.kill(1).await;
    cluster.kill(2).await;
    let earlier = logs.each_ref().map(|log| copy(log));
    cluster.restart(1).await;
    cluster.restart(2).await;
    for n in 0..40 {
        cluster.put(&format!("lost{n}"), "v").await;
    }
    cluster.converged().await;
    for index in 0..3 {
        cluster.kill(index).await;
    }
    for (earlier, log) in earlier.iter().zip(&logs) {
        put_back(earlier, log);
    }
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.put("late", "v").await;
    cluster.restart(0).await;
    let mut failed = cluster.group(0).failed();
    let why = within(failed.wait_for(Option::is_some)).await.unwrap().clone().unwrap();
    assert!(why.contains("has a different entry") && why.contains("starts over"), "{why}");
    assert!(raft::starts_over(cluster.dir(0)));
    cluster.kill(0).await;
    cluster.restart(0).await;
    let all = cluster.converged().await;
    assert_eq!(all.keys().collect::<Vec<_>>(), ["converged", "early", "late"]);
    eventually("it votes again", || cluster.group(0).is_filled().then_some(())).await;
    assert!(cluster.dir(0).join("set-aside/log").exists(), "only a person deletes it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_that_is_deleted_or_replaced_under_a_running_node_ends_it() {
    for is_replaced in [false, true] {
        let cluster = TestCluster::start(1).await;
        cluster.put("k", "v").await;
        let log = cluster.dir(0).join("log");
        let now = copy(&log);
        std::fs::remove_dir_all(&log).unwrap();
        if is_replaced {
            std::fs::create_dir(&log).unwrap();
            copy_files(now.path(), &log);
        }
        let mut failed = cluster.group(0).failed();
        let why = within(failed.wait_for(Option::is_some)).await.unwrap().clone().unwrap();
        assert!(why.contains("was deleted or replaced"), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_cannot_be_applied_stops_the_replica() {
    let mut cluster = TestCluster::start(1).await;
    cluster.put("k", "v").await;
    let group = cluster.group(0).clone();
    let mut failed = group.failed();
    let outcome = within(group.propose(Bytes::from_static(POISON))).await;
    assert!(outcome.is_err());
    let sentence = within(failed.wait_for(Option::is_some)).await.unwrap().clone().unwrap();
    assert!(sentence.contains("group 3 cannot apply entry"), "{sentence}");
    assert!(sentence.contains("no equals sign"), "{sentence}");
    assert!(!group.lease_valid());
    drop((group, failed));

    // It is in the log, so the next start meets it again.
    cluster.kill(0).await;
    let error = cluster.try_restart(0).await;
    if let Ok(()) = error {
        // The commit was not yet known on disk; then it stops as soon as it is elected.
        let mut failed = cluster.group(0).failed();
        within(failed.wait_for(Option::is_some)).await.unwrap();
    } else {
        let sentence = error.unwrap_err().to_string();
        assert!(sentence.contains("cannot apply entry"), "{sentence}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_node_or_cluster_is_refused() {
    let mut cluster = TestCluster::start(1).await;
    cluster.put("k", "v").await;
    cluster.kill(0).await;
    let open = |cluster_name: &str, node| {
        let options = StorageOptions {
            dir: cluster.dir(0).to_path_buf(),
            fsync: Fsync::Always,
            cluster: cluster_name.to_string(),
            node,
        };
        tokio::task::spawn_blocking(move || Storage::open(&options).map(drop))
    };
    for (name, node) in [(CLUSTER, 2), ("other", 1)] {
        let error = open(name, node).await.unwrap().unwrap_err();
        let StorageError::Refused(sentence) = &error else { panic!("{error}") };
        assert!(sentence.contains("belongs to node 1 of cluster \"test-cluster\""), "{sentence}");
    }
    open(CLUSTER, 1).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_checkpoint_store_is_not_taken_for_an_empty_one() {
    let mut cluster = TestCluster::start(1).await;
    cluster.put("k", "v").await;
    cluster.kill(0).await;
    std::fs::remove_dir_all(cluster.dir(0).join("packs")).unwrap();
    let error = cluster.try_restart(0).await.unwrap_err();
    assert!(matches!(error, StorageError::Corrupt(_)), "{error}");
    assert!(error.to_string().contains("replace this node with a new node"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_log_is_not_taken_for_an_empty_one() {
    let mut cluster = TestCluster::start(1).await;
    cluster.put("k", "v").await;
    within(cluster.group(0).checkpoint_now()).await.unwrap();
    cluster.kill(0).await;
    std::fs::remove_dir_all(cluster.dir(0).join("log")).unwrap();
    // The log that the first attempt begins changes nothing.
    for _ in 0..2 {
        let error = cluster.try_restart(0).await.unwrap_err();
        assert!(matches!(error, StorageError::Corrupt(_)), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_was_shut_down_leaves_its_directory_to_others() {
    let cluster = TestCluster::start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        dir: dir.path().to_path_buf(),
        fsync: Fsync::No,
        cluster: CLUSTER.to_string(),
        node: 1,
    };
    for round in 0..3 {
        let options = options.clone();
        let storage = eventually("the directory is free", || Storage::open(&options).ok()).await;
        let peers = Peers::new(Identity::new(CLUSTER, 1).unwrap(), tls::Wire::Plain);
        let machine = Arc::new(KvMachine::default());
        let start = Group::start(cluster.options(0), &storage, machine.clone(), &peers);
        let group = start.await.unwrap();
        eventually("a leader", || group.lease_valid().then_some(())).await;
        group.propose(Bytes::from(format!("k{round}=v"))).await.unwrap();
        assert_eq!(machine.all().len(), round + 1, "it finds what was there");
        within(group.shutdown()).await;
    }
}
