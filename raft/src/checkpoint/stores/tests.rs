//! What the stores refuse, and what they remember.

use super::super::Checkpoint;
use super::*;
use crate::types::{CommittedLeaderId, LogId, StoredMembership};
use crate::{SimDisk, Survival};

fn finished(checkpoints: &Arc<Checkpoints>, index: u64) -> Checkpoint {
    let last = Some(LogId::new(CommittedLeaderId::new(1), index));
    checkpoints.draft(None).finish(last, StoredMembership::default(), 0).unwrap()
}

#[test]
fn a_store_is_claimed_once() {
    let disk = SimDisk::default();
    let open = |cluster, node, is_new| Stores::open(Arc::new(disk.clone()), cluster, node, is_new);
    let refused = |cluster, node| open(cluster, node, false).err().unwrap().to_string();
    assert!(refused("c1", 1).starts_with("the log is in use, but the checkpoint store"));
    open("c1", 1, true).unwrap();
    // It ended before anything was in its log.
    let stores = open("c1", 1, true).unwrap();
    open("c1", 1, false).unwrap();
    assert_eq!(
        refused("c2", 1),
        "the data directory belongs to node 1 of cluster \"c1\", this is node 1 of cluster \"c2\""
    );
    assert!(refused("c1", 2).ends_with("this is node 2 of cluster \"c1\""));
    let checkpoints = stores.checkpoints(7).unwrap();
    checkpoints.make_current(&finished(&checkpoints, 5)).unwrap();
    assert!(matches!(open("c1", 1, true), Err(StorageError::Corrupt(_))), "the log is lost");
    disk.flip(IDENTITY, 40);
    assert!(matches!(open("c1", 1, false), Err(StorageError::Corrupt(_))));
}

#[test]
fn an_older_checkpoint_does_not_replace_a_newer() {
    let checkpoints = Stores::on(Arc::new(SimDisk::default())).unwrap().checkpoints(7).unwrap();
    let (old, new) = (finished(&checkpoints, 5), finished(&checkpoints, 9));
    assert!(checkpoints.make_current(&new).unwrap());
    assert!(!checkpoints.make_current(&old).unwrap());
    assert!(new.is_current() && !old.is_current());
}

#[test]
fn an_archive_is_remembered_over_a_power_cut_until_it_is_gone() {
    let disk = SimDisk::default();
    let open = |disk: &SimDisk| Stores::open(Arc::new(disk.clone()), "c1", 1, true).unwrap();
    let stores = open(&disk);
    assert!(!stores.is_archived(9));
    for is_archived in [true, true, false, false, true] {
        stores.record_archive(9, || is_archived).unwrap();
        let after = open(&disk.after_crash(Survival::Lost));
        assert_eq!((after.is_archived(9), after.is_archived(0)), (is_archived, false));
    }
}
