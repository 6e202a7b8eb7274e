//! Disks that lose power or are full.

use std::time::Duration;

use super::FaultTest;
use crate::load::Load;
use crate::wait;

/// Large enough that the log soon needs more space.
const BIG_BYTES: usize = 256 << 10;
/// A node notices a full disk when its log grows by the next MiB.
const STOP_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn cut_one(test: &mut FaultTest, load: &Load) {
    let (leader, follower) = (test.leader(), test.follower());
    let victim = *test.random.pick(&[leader, follower]);
    test.disks[victim].cut_power();
    test.cluster.kill_node(victim);
    if victim == leader {
        test.wait_for_new_leader(leader, load);
    }
    test.disks[victim].restore_power();
    test.cluster.start_node(victim);
}

pub(super) fn cut_all(test: &mut FaultTest, _: &Load) {
    test.disks.iter().for_each(|disk| disk.cut_power());
    let all = 0..test.cluster.nodes.len();
    all.clone().for_each(|index| test.cluster.kill_node(index));
    test.disks.iter().for_each(|disk| disk.restore_power());
    all.for_each(|index| test.cluster.start_node(index));
}

pub(super) fn fill_disk(test: &mut FaultTest, load: &Load) {
    let (leader, follower) = (test.leader(), test.follower());
    let victim = *test.random.pick(&[leader, follower]);
    let mut client = test.cluster.cluster_client();
    let (key, value) =
        (format!("{{{}}}:big", test.cluster.tags()[test.shard()]), [b'v'; BIG_BYTES]);
    wait::until_true("a node to stop because of its full disk", STOP_LIMIT, || {
        // The node frees its reserve and its old files, and could go on in that room.
        test.disks[victim].fill();
        client.call(key.as_bytes(), &[b"SET", key.as_bytes(), &value]);
        test.cluster.has_ended(victim)
    });
    let log = test.cluster.log(victim);
    let folder = test.disks[victim].path().display().to_string();
    let is_about_disk = |line: &str| line.contains("No space left") && line.contains(&folder);
    let is_reported = log.lines().rev().take(10).any(is_about_disk);
    assert!(is_reported, "a node does not report that its disk is full:\n{log}");
    load.wait_for_more(super::WRITES_AFTER);
    test.disks[victim].free();
    test.cluster.start_node(victim);
}
