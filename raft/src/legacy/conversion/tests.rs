//! The conversion, interrupted at every operation. The black-box tests convert folders that the releases wrote.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::checkpoint::{CHUNK_BYTES, Unit};
use crate::types::{CommittedLeaderId, LogId, StoredMembership};
use crate::{SimDisk, Survival};

const GROUPS: [GroupId; 2] = [0, 9];
const GENERATION: u64 = 3;

type Map = BTreeMap<Vec<u8>, Vec<u8>>;

impl Records for Map {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Vec<u8>>> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn keys(&self, prefix: &[u8]) -> StorageResult<Vec<Vec<u8>>> {
        Ok(BTreeMap::keys(self).filter(|key| key.starts_with(prefix)).cloned().collect())
    }
}

fn units(group: GroupId) -> Vec<(UnitId, Vec<u8>)> {
    (0..3).map(|unit| (unit, vec![group as u8; 30_000 * (unit as usize + 1)])).collect()
}

fn last(index: u64) -> Option<LogId> {
    Some(LogId::new(CommittedLeaderId::new(1), index))
}

/// The store of node 1 of the cluster `c1`.
fn old_store() -> Map {
    let mut map = Map::new();
    let mut put = |key: Vec<u8>, content: &[u8]| {
        let sum = crc32c_append(crc32c(&key), content).to_be_bytes();
        map.insert(key, [&sum, content].concat());
    };
    put(IDENTITY.into(), b"1 c1");
    for group in GROUPS {
        let (membership, generation) = (StoredMembership::default(), GENERATION);
        let mut manifest =
            Manifest { last: last(5), membership, level: 0, units: BTreeMap::new(), generation };
        for (id, bytes) in units(group) {
            let unit = manifest.units.entry(id).or_insert(Unit { generation, ..Unit::default() });
            for (number, chunk) in (0..).zip(bytes.chunks(CHUNK_BYTES)) {
                unit.append(id, number, chunk).unwrap();
                put(chunk_key(group, generation, id, number), chunk);
            }
        }
        let manifest = [&MANIFEST_FORMAT[..], &manifest.encode().encode_to_vec()].concat();
        put([MANIFESTS, &group.to_be_bytes()].concat(), &manifest);
        put([VOTE_LEASES, &group.to_be_bytes()].concat(), &700_u64.to_be_bytes());
    }
    map
}

/// What [`run`] does before it removes the store.
fn start(old: &Map, disk: &SimDisk) -> StorageResult<()> {
    let packs: Arc<dyn Disk> = Arc::new(disk.clone());
    if Stores::is_claimed(disk)? { Ok(()) } else { convert(old, &packs, "c1", 1) }
}

fn audit(disk: &SimDisk) {
    let stores = Stores::open(Arc::new(disk.clone()), "c1", 1, false).unwrap();
    for group in GROUPS {
        assert_eq!(stores.vote_lease(group).unwrap(), Duration::from_millis(700));
        let current = stores.checkpoints(group).unwrap().current().unwrap();
        assert_eq!(current.manifest().last, last(5));
        assert_eq!(current.units().collect::<Result<Vec<_>, _>>().unwrap(), units(group));
    }
}

fn operations(old: &Map) -> u64 {
    let disk = SimDisk::default();
    start(old, &disk).unwrap();
    assert!(disk.operations() > 20);
    disk.operations()
}

#[test]
fn a_kill_or_a_power_cut_at_any_operation_loses_nothing() {
    let old = old_store();
    for operation in 1..=operations(&old) {
        let disk = SimDisk::default();
        disk.crash_at(operation);
        let _ = start(&old, &disk);
        let survivals = [Survival::Lost, Survival::Kept, Survival::Torn { seed: operation }];
        let after_cuts = survivals.map(|survival| disk.after_crash(survival));
        // After a kill the kernel still has what was written, and the next start builds on it.
        disk.restart_process();
        for disk in after_cuts.into_iter().chain([disk]) {
            start(&old, &disk).unwrap();
            // The old store is removed now, so all must be durable.
            audit(&disk.after_crash(Survival::Lost));
        }
    }
}

#[test]
fn a_disk_that_is_full_at_any_operation_is_tried_again_at_the_next_start() {
    let old = old_store();
    for operation in 1..=operations(&old) {
        let disk = SimDisk::default();
        disk.fail_at(operation, ErrorKind::StorageFull);
        assert!(start(&old, &disk).is_err(), "operation {operation}");
        start(&old, &disk).unwrap();
        audit(&disk.after_crash(Survival::Lost));
    }
}

#[test]
fn a_damaged_or_missing_record_is_not_converted() {
    for key in old_store().into_keys() {
        let (mut flipped, mut without) = (old_store(), old_store());
        flipped.get_mut(&key).unwrap()[5] ^= 1;
        without.remove(&key);
        let is_needed = key.starts_with(b"c") || key == IDENTITY;
        for old in [Some(flipped), is_needed.then_some(without)].into_iter().flatten() {
            let disk = SimDisk::default();
            assert!(matches!(start(&old, &disk), Err(StorageError::Corrupt(_))), "{key:?}");
            assert!(!Stores::is_claimed(&disk).unwrap());
        }
    }
}

#[test]
fn a_later_checkpoint_in_packs_stays() {
    let disk = SimDisk::default();
    let open = || Stores::on(Arc::new(disk.clone())).unwrap().checkpoints(GROUPS[0]).unwrap();
    let checkpoints = open();
    let later = checkpoints.draft(None).finish(last(8), StoredMembership::default(), 1).unwrap();
    checkpoints.make_current(&later).unwrap();
    start(&old_store(), &disk).unwrap();
    assert_eq!(open().current().unwrap().manifest().last, last(8));
}

#[test]
fn the_store_of_another_node_is_left_alone() {
    let disk = SimDisk::default();
    let packs: Arc<dyn Disk> = Arc::new(disk.clone());
    assert!(matches!(convert(&old_store(), &packs, "c1", 2), Err(StorageError::Refused(_))));
    assert!(disk.file_names().is_empty());
}
