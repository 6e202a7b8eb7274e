//! A node's move from records to packs, interrupted at every operation.

use std::io::ErrorKind;

use base::level;

use super::super::Checkpoint;
use super::*;
use crate::legacy::PackMigration;
use crate::types::{CommittedLeaderId, LogId, StoredMembership};
use crate::{Level, MemoryStore, SimDisk, Survival, UnitId};

const GROUPS: [GroupId; 2] = [0, 9];
const VOTE_LEASE: Duration = Duration::from_millis(700);

/// As a start does; see `Storage::open`.
fn start(disk: &SimDisk, records: &Arc<MemoryStore>, is_new: bool) -> Result<Stores, StorageError> {
    let is_moved = Stores::is_all_in_packs(disk)?;
    if is_moved {
        records.format();
    }
    let records = (!is_moved).then(|| Arc::clone(records) as Arc<dyn CheckpointStore>);
    Stores::open(Arc::new(disk.clone()), records, "c1", 1, is_new)
}

fn units(group: GroupId) -> Vec<(UnitId, Vec<u8>)> {
    (0..4).map(|unit| (unit, vec![group as u8; 30_000 * (unit as usize + 1)])).collect()
}

fn write(
    group: GroupId,
    into: &Arc<Checkpoints>,
    level: Level,
) -> Result<Checkpoint, StorageError> {
    let mut draft = into.draft(None, level);
    for (id, bytes) in units(group) {
        draft.put_unit(id, &bytes)?;
    }
    let last = Some(LogId::new(CommittedLeaderId::new(1), 5 + u64::from(level)));
    let checkpoint = draft.finish(last, StoredMembership::default(), level)?;
    assert!(into.make_current(&checkpoint)?);
    Ok(checkpoint)
}

/// A node at level 0 with a checkpoint of each group.
fn old_node() -> Arc<MemoryStore> {
    let (disk, records) = (SimDisk::default(), Arc::new(MemoryStore::default()));
    let stores = start(&disk, &records, true).unwrap();
    for group in GROUPS {
        write(group, &stores.checkpoints(group).unwrap(), 0).unwrap();
        stores.set_vote_lease(group, VOTE_LEASE).unwrap();
    }
    assert!(disk.file_names().is_empty(), "version 0.1.0 finds all that it needs");
    records
}

fn audit(stores: &Stores) -> Vec<Arc<Checkpoints>> {
    let audited = |group: GroupId| {
        assert_eq!(stores.vote_lease(group).unwrap(), VOTE_LEASE);
        let checkpoints = stores.checkpoints(group).unwrap();
        let current = checkpoints.current().unwrap();
        assert_eq!(current.units().collect::<Result<Vec<_>, _>>().unwrap(), units(group));
        checkpoints
    };
    GROUPS.into_iter().map(audited).collect()
}

/// Starts the node, raises its levels, and moves what has to be moved.
fn move_all(disk: &SimDisk, records: &Arc<MemoryStore>) -> Result<(), StorageError> {
    let stores = start(disk, records, false)?;
    let groups = GROUPS.map(|group| stores.checkpoints(group));
    for (group, checkpoints) in GROUPS.into_iter().zip(&groups) {
        let Ok(checkpoints) = checkpoints else { break };
        checkpoints.level().raise_to(level::PACKS);
        if checkpoints.pack_migration() == PackMigration::Due {
            write(group, checkpoints, level::PACKS)?;
        }
        assert_eq!(checkpoints.pack_migration(), PackMigration::Done);
    }
    let _groups = groups.into_iter().collect::<Result<Vec<_>, _>>()?;
    assert!(stores.remove_records()?);
    Ok(())
}

#[test]
fn a_power_cut_at_any_operation_of_the_move_leaves_the_old_or_the_new() {
    let (whole, records) = (SimDisk::default(), old_node());
    move_all(&whole, &records).unwrap();
    assert!(records.keys(b"").unwrap().is_empty(), "the old store is removed");
    assert!(whole.operations() > 20);
    for operation in 1..=whole.operations() {
        let (disk, records) = (SimDisk::default(), old_node());
        disk.crash_at(operation);
        let _ = move_all(&disk, &records);
        for survival in [Survival::Lost, Survival::Kept, Survival::Torn { seed: operation }] {
            let after = disk.after_crash(survival);
            let records = Arc::new(records.crash(0));
            audit(&start(&after, &records, false).unwrap());
            move_all(&after, &records).unwrap();
            assert!(Stores::is_all_in_packs(&after).unwrap());
            audit(&start(&after, &records, false).unwrap());
        }
    }
}

#[test]
fn a_power_cut_after_a_kill_does_not_lose_both_stores() {
    let (whole, records) = (SimDisk::default(), old_node());
    move_all(&whole, &records).unwrap();
    for operation in 1..=whole.operations() {
        let (disk, records) = (SimDisk::default(), old_node());
        disk.crash_at(operation);
        let _ = move_all(&disk, &records);
        // The kernel still has what was written; the next start builds on it.
        disk.restart_process();
        let records = Arc::new(records.crash(0));
        audit(&start(&disk, &records, false).unwrap());
        let (disk, records) = (disk.after_crash(Survival::Lost), Arc::new(records.crash(0)));
        audit(&start(&disk, &records, false).unwrap());
    }
}

#[test]
fn without_room_the_old_checkpoint_stays_and_the_move_is_tried_again() {
    let (disk, records) = (SimDisk::default(), old_node());
    let stores = start(&disk, &records, false).unwrap();
    let groups = audit(&stores);
    for checkpoints in &groups {
        checkpoints.level().raise_to(level::PACKS);
    }
    // The disk reports too little free space, and then it is full.
    disk.report_free(Some(packs::FREE_BYTES_MIN - 1));
    for attempt in 0..4 {
        let Err(error) = write(GROUPS[0], &groups[0], level::PACKS) else { panic!("{attempt}") };
        assert!(!groups[0].can_postpone(&error, 0), "nothing moves at level 0");
        assert!(groups[0].can_postpone(&error, level::PACKS), "{error}");
        assert_eq!(groups[0].pack_migration(), PackMigration::LacksRoom);
        assert!(!stores.remove_records().unwrap());
        assert!(disk.file_names().is_empty(), "what was written is removed");
        disk.report_free(None);
        disk.fail_at(disk.operations() + 2 + attempt, ErrorKind::StorageFull);
        groups[0].allow_retry();
    }
    disk.fail_at(0, ErrorKind::StorageFull);
    for (group, checkpoints) in GROUPS.into_iter().zip(&groups) {
        write(group, checkpoints, level::PACKS).unwrap();
    }
    assert!(stores.remove_records().unwrap());
    drop((groups, stores));
    audit(&start(&disk, &records, false).unwrap());
}

#[test]
fn the_old_store_stays_while_any_replica_needs_it() {
    let (disk, records) = (SimDisk::default(), old_node());
    let stores = start(&disk, &records, false).unwrap();
    let first = stores.checkpoints(GROUPS[0]).unwrap();
    let sent = first.current().unwrap();
    first.level().raise_to(level::PACKS);
    assert!(!sent.is_base(level::PACKS));
    write(GROUPS[0], &first, level::PACKS).unwrap();
    assert!(!sent.is_current());
    assert!(!stores.remove_records().unwrap(), "a peer gets the old checkpoint");
    assert_eq!(sent.chunk(0, 0).unwrap(), units(GROUPS[0])[0].1);
    drop(sent);
    assert!(!stores.remove_records().unwrap(), "the other group was not even opened");
    let second = stores.checkpoints(GROUPS[1]).unwrap();
    assert!(!stores.remove_records().unwrap(), "the other group is at level 0");
    second.level().raise_to(level::PACKS);
    write(GROUPS[1], &second, level::PACKS).unwrap();
    assert!(stores.remove_records().unwrap());
    assert!(write(GROUPS[1], &second, level::PACKS).unwrap().is_base(level::PACKS));
}

#[test]
fn a_store_is_claimed_once() {
    for has_records in [true, false] {
        let (disk, records) = (SimDisk::default(), Arc::new(MemoryStore::default()));
        let open = |cluster, node, is_new| {
            let records = has_records.then(|| Arc::clone(&records) as Arc<dyn CheckpointStore>);
            Stores::open(Arc::new(disk.clone()), records, cluster, node, is_new)
        };
        let refused = |cluster, node| open(cluster, node, false).err().unwrap().to_string();
        assert!(refused("c1", 1).starts_with("the log is in use, but the checkpoint store"));
        open("c1", 1, true).unwrap();
        // It ended before anything was in its log.
        let stores = open("c1", 1, true).unwrap();
        open("c1", 1, false).unwrap();
        assert_eq!(
            refused("c2", 1),
            "the data directory belongs to node 1 of cluster \"c1\", \
             this is node 1 of cluster \"c2\""
        );
        assert!(refused("c1", 2).ends_with("this is node 2 of cluster \"c1\""));
        write(7, &stores.checkpoints(7).unwrap(), 0).unwrap();
        assert!(matches!(open("c1", 1, true), Err(StorageError::Corrupt(_))), "the log is lost");
        if has_records {
            records.flip(b"i", 40);
        } else {
            disk.flip(IDENTITY, 40);
        }
        assert!(matches!(open("c1", 1, false), Err(StorageError::Corrupt(_))));
    }
}

#[test]
fn an_archive_is_remembered_over_a_power_cut_until_it_is_gone() {
    let disk = SimDisk::default();
    let open = |disk: &SimDisk| Stores::open(Arc::new(disk.clone()), None, "c1", 1, true).unwrap();
    let stores = open(&disk);
    assert!(!stores.is_archived(9));
    for is_archived in [true, true, false, false, true] {
        stores.record_archive(9, || is_archived).unwrap();
        let after = open(&disk.after_crash(Survival::Lost));
        assert_eq!((after.is_archived(9), after.is_archived(0)), (is_archived, false));
    }
}
