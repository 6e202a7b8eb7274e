//! A replica on a disk that fails, and on one that loses what was not synced.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use futures::FutureExt;
use openraft::vote::{RaftLeaderId, RaftVote};

use super::*;
use crate::disk::sim::{SimDisk, Survival};
use crate::log::{Log, LogOptions};
use crate::machine::tests::NoMachine;
use crate::types::{CommittedLeaderId, LeaderId, Vote};
use crate::{Committed, Fsync, Identity, Pinned, UnitId, Unreadable};

/// A set of numbers; a payload adds one.
#[derive(Default)]
struct Numbers {
    set: Mutex<BTreeSet<u64>>,
}

fn number(bytes: &[u8]) -> Result<u64, String> {
    Ok(u64::from_be_bytes(bytes.try_into().map_err(|_| "not a number")?))
}

impl Machine for Numbers {
    fn apply(&self, entry: Committed<'_>) -> Result<(), Unreadable> {
        self.set.lock().insert(number(entry.payload)?);
        Ok(())
    }

    fn pin(&self, _: Option<u64>) -> Box<dyn Pinned> {
        let bytes = self.set.lock().iter().flat_map(|n| n.to_be_bytes()).collect();
        Box::new(PinnedNumbers(Some(bytes)))
    }

    fn restore(&self, units: &mut crate::Units<'_>) -> Result<(), Unreadable> {
        let mut set = self.set.lock();
        set.clear();
        for unit in units {
            for bytes in unit?.1.join()?.chunks(8) {
                set.insert(number(bytes)?);
            }
        }
        Ok(())
    }
}

struct PinnedNumbers(Option<Vec<u8>>);

impl Pinned for PinnedNumbers {
    fn epoch(&self) -> u64 {
        0
    }

    fn write_unit(&mut self, write: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
        write(0, &self.0.take()?);
        Some(0)
    }
}

/// Starts the only replica of a group on this disk.
async fn start(disk: &SimDisk, standalone: bool) -> (Group, Arc<Numbers>) {
    start_on(&storage(disk, disk), standalone).await
}

fn storage(log: &SimDisk, packs: &SimDisk) -> Storage {
    let log = Log::open(Arc::new(log.clone()), LogOptions::default()).unwrap();
    Storage::from_parts(log, Arc::new(packs.clone()), "c", 1).unwrap()
}

async fn start_on(storage: &Storage, standalone: bool) -> (Group, Arc<Numbers>) {
    let machine = Arc::new(Numbers::default());
    (start_with(storage, machine.clone(), 1 << 30, standalone).await, machine)
}

async fn start_with(
    storage: &Storage,
    machine: Arc<dyn Machine>,
    checkpoint_log_bytes: u64,
    standalone: bool,
) -> Group {
    let peers = Peers::new(Identity::new("c", 1).unwrap(), tls::Wire::Plain);
    let options = options(checkpoint_log_bytes, standalone);
    let group = Group::start(options, storage, machine, &peers).await.unwrap();
    let mut leadership = group.watch_leader();
    leadership.wait_for(|now| now.leader == Some(1)).await.unwrap();
    group
}

fn options(checkpoint_log_bytes: u64, standalone: bool) -> GroupOptions {
    GroupOptions {
        group: 0,
        node: 1,
        members: vec![(1, "127.0.0.1:1".to_string())],
        bootstrap: true,
        bootstrap_delay: std::time::Duration::ZERO,
        standalone,
        timing: Timing { heartbeat_ms: 20, election_ms: 100 },
        checkpoint_entries: 10,
        checkpoint_log_bytes,
        snapshot_bytes_per_s: 0,
    }
}

async fn propose(group: &Group, n: u64) -> Result<(), ProposeError> {
    group.propose(Bytes::copy_from_slice(&n.to_be_bytes())).await
}

#[tokio::test]
async fn a_disk_that_fails_stops_the_replica_with_its_reason() {
    let kinds = [ErrorKind::StorageFull, ErrorKind::Other];
    for (kind, standalone) in kinds.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let disk = SimDisk::default();
        let (group, _) = start(&disk, standalone).await;
        propose(&group, 1).await.unwrap();
        disk.fail_at(disk.operations() + 1, kind);
        let mut failed = group.failed();
        let mut n = 2;
        while propose(&group, n).await.is_ok() {
            n += 1;
        }
        let message = failed.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(message.contains(&kind.to_string()) || message.contains("disk"), "{message}");
        assert!(!group.lease_valid());
        assert_eq!(propose(&group, n).await, Err(ProposeError::Stopped));
    }
}

#[tokio::test]
async fn a_log_of_large_values_stays_below_its_limit() {
    for standalone in [false, true] {
        let storage = storage(&SimDisk::default(), &Arc::default());
        let group = start_with(&storage, Arc::new(NoMachine), 84 << 20, standalone).await;
        for _ in 0..12 {
            group.propose(vec![7; 10 << 20].into()).await.unwrap();
        }
        group.checkpoint_now().await.unwrap();
        let mut metrics = group.inner.metrics().clone();
        let entries = || group.status().last_log - group.status().purged;
        // A quarter of the setting has room for two.
        while entries() > 2 {
            metrics.changed().await.unwrap();
        }
        assert_eq!(entries(), 2, "a follower that was away for a moment finds them");
    }
}

#[tokio::test]
async fn an_entry_of_a_newer_version_stops_the_replica_without_advice_to_replace_it() {
    struct Old;
    impl Machine for Old {
        fn apply(&self, _: Committed<'_>) -> Result<(), Unreadable> {
            Err(Unreadable::Newer)
        }
        fn pin(&self, since: Option<u64>) -> Box<dyn Pinned> {
            NoMachine.pin(since)
        }
        fn restore(&self, _: &mut crate::Units<'_>) -> Result<(), Unreadable> {
            Ok(())
        }
    }
    let wanted = concat!(
        "in group 0 was written by Ringfort newer than ",
        env!("CARGO_PKG_VERSION"),
        ": start that version or a newer one"
    );
    for standalone in [false, true] {
        let storage = storage(&SimDisk::default(), &Arc::default());
        let group = start_with(&storage, Arc::new(Old), 1 << 30, standalone).await;
        assert!(propose(&group, 1).await.is_err());
        let mut failed = group.failed();
        let message = failed.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(message.starts_with("entry ") && message.ends_with(wanted), "{message}");
    }
}

#[tokio::test]
async fn a_leader_that_votes_for_another_does_not_read_beside_it() {
    let (group, _) = start(&SimDisk::default(), false).await;
    while group.read_barrier().await.is_err() {}
    assert!(group.lease_valid());
    // It does not know yet that another node may lead.
    group.has_voted(group.term() + 1);
    assert!(!group.lease_valid());
}

#[tokio::test]
async fn a_leader_without_a_successor_has_a_lease_in_its_next_term() {
    let (group, _) = start(&SimDisk::default(), false).await;
    let term = group.term();
    let inner = Arc::clone(&group.inner);
    tokio::spawn(async move { transfer::hand_over(&inner, 2).await });
    while propose(&group, 1).await.is_ok() {}
    // The successor stands for election, and disappears.
    let vote = Vote::from_leader_id(LeaderId::new(term + 1, 2), false);
    let last = LogId { leader_id: CommittedLeaderId::new(term), index: u64::MAX };
    let leadership_transfer_from =
        Some(openraft::async_runtime::WatchReceiver::borrow_watched(group.metrics()).vote);
    let request = VoteRequest { vote, last_log_id: Some(last), leadership_transfer_from };
    assert!(group.raft().unwrap().vote(request).await.unwrap().vote_granted);
    let mut leadership = group.watch_leader();
    leadership.wait_for(|now| now.term > term + 1 && now.leader == Some(1)).await.unwrap();
    while group.read_barrier().await.is_err() {}
    assert!(group.lease_valid());
}

#[tokio::test]
async fn what_was_acknowledged_survives_power_cuts() {
    let mut disk = SimDisk::default();
    let mut acknowledged = BTreeSet::new();
    for round in 0..12_u64 {
        // What one has written, the other continues.
        let (group, machine) = start(&disk, round % 2 == 1).await;
        // A busy machine may need more than one round until its own first entry is applied.
        while group.read_barrier().await.is_err() {}
        let found = machine.set.lock().clone();
        let lost: Vec<_> = acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "round {round} lost {lost:?}");

        // Concurrent writes, so that the power cut falls between writes in flight, and a checkpoint is made
        // somewhere in between.
        let from = round * 100;
        let writes = (from..from + 40).map(|n| {
            let group = group.clone();
            async move { (n, propose(&group, n).await) }
        });
        let writes = futures::future::join_all(writes);
        if let Ok(done) = tokio::time::timeout(Duration::from_millis(3 * round), writes).await {
            acknowledged.extend(done.iter().filter(|(_, done)| done.is_ok()).map(|(n, _)| *n));
        }
        let survival = match round % 3 {
            0 => Survival::Lost,
            1 => Survival::Kept,
            _ => Survival::Torn { seed: round },
        };
        disk = disk.after_crash(survival);
        group.shutdown().await;
    }
    assert!(acknowledged.len() >= 40, "the disks were hardly used");
}

/// A machine whose checkpoints wait for its lock.
#[derive(Clone, Default)]
struct Gated(Arc<tokio::sync::Mutex<()>>);

impl Machine for Gated {
    fn apply(&self, _: Committed<'_>) -> Result<(), Unreadable> {
        Ok(())
    }

    fn pin(&self, _: Option<u64>) -> Box<dyn Pinned> {
        Box::new(self.clone())
    }

    fn restore(&self, _: &mut crate::Units<'_>) -> Result<(), Unreadable> {
        Ok(())
    }
}

impl Pinned for Gated {
    fn epoch(&self) -> u64 {
        0
    }

    fn write_unit(&mut self, _: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
        drop(self.0.blocking_lock());
        None
    }
}

#[tokio::test]
async fn waiting_for_a_checkpoint_leaves_raft_idle() {
    let (disk, machine) = (SimDisk::default(), Gated::default());
    let group = start_with(&storage(&disk, &disk), Arc::new(machine.clone()), 1 << 30, false).await;
    while group.read_barrier().await.is_err() {}
    propose(&group, 1).await.unwrap();
    let gate = machine.0.lock().await;
    let waiting = tokio::spawn({
        let group = group.clone();
        async move { group.checkpoint_now().await }
    });
    let (mut metrics, mut changes) = (group.metrics().clone(), 0);
    for _ in 0..2000 {
        tokio::task::yield_now().await;
        changes += metrics.changed().now_or_never().iter().count();
    }
    drop(gate);
    waiting.await.unwrap().unwrap();
    assert!(changes < 100, "Raft has worked {changes} times");
    group.shutdown().await;
}

#[tokio::test]
async fn what_a_checkpoint_has_survives_although_the_log_was_not_synced() {
    for standalone in [false, true] {
        let mut disk = SimDisk::default();
        let options = LogOptions { fsync: Fsync::No, ..LogOptions::default() };
        for round in 0..4 {
            let log = Log::open(Arc::new(disk.clone()), options).unwrap();
            let storage = Storage::from_parts(log, Arc::new(disk.clone()), "c", 1);
            let (group, numbers) = start_on(&storage.unwrap(), standalone).await;
            while group.read_barrier().await.is_err() {}
            assert_eq!(*numbers.set.lock(), (0..round * 15).collect(), "{standalone}");
            for n in round * 15..(round + 1) * 15 {
                propose(&group, n).await.unwrap();
            }
            group.checkpoint_now().await.unwrap();
            disk = disk.after_crash(Survival::Lost);
            group.shutdown().await;
        }
    }
}

#[tokio::test]
async fn a_replica_with_an_old_checkpoint_does_not_start_with_a_part_of_the_data() {
    for standalone in [false, true] {
        let (disk, packs) = (SimDisk::default(), SimDisk::default());
        let (group, _) = start_on(&storage(&disk, &packs), standalone).await;
        let old = packs.after_crash(Survival::Kept);
        for n in 0..50 {
            propose(&group, n).await.unwrap();
        }
        group.checkpoint_now().await.unwrap();
        while group.status().purged == 0 {
            tokio::task::yield_now().await;
        }
        // Written after the purge.
        propose(&group, 50).await.unwrap();
        group.shutdown().await;
        let machine = Arc::new(Numbers::default());
        let storage = storage(&disk.after_crash(Survival::Kept), &old);
        let peers = Peers::new(Identity::new("c", 1).unwrap(), tls::Wire::Plain);
        let started = Group::start(options(1 << 30, standalone), &storage, machine, &peers).await;
        assert!(started.is_err(), "{standalone}");
    }
}

#[tokio::test]
async fn a_raised_level_outlasts_a_restart() {
    let disk = SimDisk::default();
    let (group, _) = start(&disk, false).await;
    propose(&group, 0).await.unwrap();
    group.raise_level(1).await.unwrap();
    group.checkpoint_now().await.unwrap();
    group.shutdown().await;
    let (group, _) = start(&disk.after_crash(Survival::Lost), true).await;
    assert_eq!(group.level(), 1);
    group.shutdown().await;
}
