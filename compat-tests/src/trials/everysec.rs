//! With `fsync=everysec`, a node is stopped while the others lose power. It then has writes that they have lost.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::journal::Journal;
use super::{REPLICAS, TrialOptions};
use crate::cluster::{Cluster, Site};
use crate::disk::Disk;
use crate::ports;
use crate::random::Random;

/// No early checkpoints: a node that installs a snapshot would lose the writes that only it has.
const SETTINGS: [&str; 1] = ["fsync=everysec"];
const DISK_MIB: u64 = 400;
const WRITES_BEFORE: usize = 1_000;
const WRITES_AFTER: usize = 300;
/// The documentation promises about a second; a busy machine's disk takes longer.
const LOSS_MAX: Duration = Duration::from_secs(2);

pub(super) fn run(options: TrialOptions) -> String {
    let started = Instant::now();
    let mut random = Random::new(options.seed);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let disk = |index| Disk::create(dir.path(), &format!("disk-{index}"), DISK_MIB);
    let disks: Vec<Disk> = (0..REPLICAS).map(disk).collect();
    let site =
        |index: usize| Site { data_dir: Some(disks[index].path().join("data")), ..Site::default() };
    let first = ports::free_block(REPLICAS as u16);
    let mut cluster = Cluster::start_at(first, 1, REPLICAS, &SETTINGS, site);
    let (mut kept, mut lost) = (0, 0);
    for round in 0..options.rounds {
        let before = Journal::start(&format!("before-{round}"), &cluster.ports());
        before.wait_for_more(WRITES_BEFORE);
        // Stop the leader half of the time, so that the others elect a node that has fewer writes.
        let leader = cluster.leader(0);
        let stopped = if random.once_in(2) { leader } else { random.index(REPLICAS) };
        cluster.signal(stopped, Signal::STOP);
        let cut = Instant::now();
        let others = (0..REPLICAS).filter(|index| *index != stopped);
        others.clone().for_each(|index| disks[index].cut_power());
        others.clone().for_each(|index| cluster.kill_node(index));
        let before = before.stop();
        others.clone().for_each(|index| disks[index].restore_power());
        others.clone().for_each(|index| cluster.start_node(index));
        let after = Journal::start(&format!("after-{round}"), &cluster.ports());
        after.wait_for_more(WRITES_AFTER);
        cluster.signal(stopped, Signal::CONT);
        after.wait_for_more(WRITES_AFTER);
        let after = after.stop();
        cluster.wait_until_ready();
        cluster.wait_until_replicas_agree();
        let mut client = cluster.cluster_client();
        let newly_lost = before.lost(&mut client);
        for (key, acknowledged) in &newly_lost {
            let age = cut.saturating_duration_since(*acknowledged);
            assert!(age <= LOSS_MAX, "{key} is lost, acknowledged {age:.1?} before the power cut");
        }
        let unexpected = after.lost(&mut client);
        assert!(
            unexpected.is_empty(),
            "{} writes after the power cut are lost: {unexpected:?}",
            unexpected.len()
        );
        lost += newly_lost.len();
        kept += before.acknowledged.len() + after.acknowledged.len() - newly_lost.len();
        if started.elapsed() >= options.time {
            break;
        }
    }
    format!("{kept} writes kept, {lost} writes lost from right before a power cut")
}
