//! Network partitions, complete or partial.

use std::time::Duration;

use super::FaultTest;
use crate::load::Load;

/// How long a partition lasts after the election: long enough for a deposed leader to serve stale data, if it
/// could.
const PARTITION_MS_MAX: usize = 500;
const LOSS: Duration = Duration::from_secs(2);
const LOSS_PERCENT: [u32; 4] = [5, 10, 20, 30];
/// Around the election timeout, so that some isolations cause an election and others do not.
const FLAP_MS_MAX: usize = 900;
const FLAPS: usize = 4;

pub(super) fn isolate_leader(test: &mut FaultTest, load: &Load) {
    let leader = test.leader();
    test.network.isolate(leader);
    test.wait_for_new_leader(leader, load);
    test.sleep_up_to(PARTITION_MS_MAX);
    test.network.heal();
}

pub(super) fn cut_to_leader(test: &mut FaultTest, load: &Load) {
    let leader = test.leader();
    test.others(leader).into_iter().for_each(|other| test.network.cut(other, leader));
    test.wait_for_new_leader(leader, load);
    test.sleep_up_to(PARTITION_MS_MAX);
    test.network.heal();
}

pub(super) fn cut_from_leader(test: &mut FaultTest, load: &Load) {
    let leader = test.leader();
    test.others(leader).into_iter().for_each(|other| test.network.cut(leader, other));
    test.wait_for_new_leader(leader, load);
    test.sleep_up_to(PARTITION_MS_MAX);
    test.network.heal();
}

pub(super) fn cut_one_follower(test: &mut FaultTest, load: &Load) {
    let (leader, follower) = (test.leader(), test.follower());
    test.network.cut(leader, follower);
    test.network.cut(follower, leader);
    load.wait_for_more(super::WRITES_AFTER);
    test.sleep_up_to(PARTITION_MS_MAX * 4);
    test.network.heal();
}

pub(super) fn flap(test: &mut FaultTest, _: &Load) {
    for _ in 0..FLAPS {
        let node = test.random.index(test.cluster.nodes.len());
        test.network.isolate(node);
        test.sleep_up_to(FLAP_MS_MAX);
        test.network.heal();
        test.sleep_up_to(FLAP_MS_MAX);
    }
}

pub(super) fn lose_packets(test: &mut FaultTest, _: &Load) {
    let percent = *test.random.pick(&LOSS_PERCENT);
    test.network.lose(percent);
    std::thread::sleep(LOSS);
    test.network.heal();
}
