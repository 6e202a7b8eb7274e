//! Packs on a disk that loses power, fills up and forgets bits, at every operation.

use std::io::ErrorKind;

use super::*;
use crate::types::CommittedLeaderId;
use crate::{SimDisk, Survival};

const GROUP: GroupId = 7;
const SURVIVALS: [Survival; 4] =
    [Survival::Lost, Survival::Kept, Survival::Torn { seed: 1 }, Survival::Torn { seed: 2 }];

type State = BTreeMap<UnitId, Vec<u8>>;

/// Bytes that do not compress, or do.
fn bytes(seed: u64, length: usize) -> Vec<u8> {
    let random =
        (0..length as u64).map(|at| ((at + seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8);
    if seed.is_multiple_of(2) { random.collect() } else { vec![seed as u8; length] }
}

/// What changes between the checkpoint before and this one. Units come, grow beyond a chunk, and go.
fn changes(index: u64) -> State {
    let length = if index.is_multiple_of(3) { CHUNK_BYTES + 10 } else { 100 };
    let gone = ((index + 2) % 5) as UnitId;
    [(gone, Vec::new()), ((index % 5) as UnitId, bytes(index, length)), (9, bytes(index, 40))]
        .into()
}

/// The whole state as of a checkpoint; unit 8 never changes.
fn state(index: u64) -> State {
    let mut state = State::from([(8, bytes(0, 3000))]);
    for index in 1..=index {
        state.extend(changes(index));
    }
    state.retain(|_, bytes| !bytes.is_empty());
    state
}

fn open(disk: &SimDisk) -> Result<Arc<Packs>, StorageError> {
    Packs::open(Arc::new(disk.clone()), GROUP)
}

fn write(
    packs: &Arc<Packs>,
    base: Option<Arc<Packed>>,
    index: u64,
) -> Result<Arc<Packed>, StorageError> {
    let units = if base.is_some() { changes(index) } else { state(index) };
    let mut draft = packs.draft(base);
    for (id, bytes) in units {
        draft.put_unit(id, &bytes)?;
    }
    let last = Some(LogId::new(CommittedLeaderId::new(1), index));
    let packed = draft.finish(last, StoredMembership::default(), 1)?;
    packs.make_current(&packed)?;
    Ok(packed)
}

fn content(packed: &Packed) -> Result<State, StorageError> {
    packed.manifest.units.iter().map(|(id, unit)| Ok((*id, packed.unit(*id, unit)?))).collect()
}

fn index(packed: &Packed) -> u64 {
    packed.manifest.last.unwrap().index()
}

/// Checks all data that a start finds. Returns the index of its checkpoint.
fn audit(packs: &Packs) -> u64 {
    let Some(current) = packs.current() else { return 0 };
    let index = index(&current);
    assert_eq!(content(&current).unwrap(), state(index), "checkpoint {index}");
    index
}

/// A start and some checkpoints after the one that it finds; `done` is the last that became current.
fn live(disk: &SimDisk, done: &mut u64) -> Result<(), StorageError> {
    let packs = open(disk)?;
    *done = packs.current().map_or(0, |current| index(&current));
    let mut base = None;
    for index in *done + 1..*done + 6 {
        base = Some(write(&packs, base, index)?);
        *done = index;
    }
    Ok(())
}

/// Without temporary files, which are removed when the node's stores are opened.
fn files(disk: &SimDisk) -> usize {
    disk.file_names().iter().filter(|name| !name.ends_with(file::TEMPORARY_SUFFIX)).count()
}

fn disk_bytes(disk: &SimDisk) -> u64 {
    disk.file_names().iter().map(|name| disk.open(name).unwrap().len().unwrap()).sum()
}

#[test]
fn a_power_cut_at_any_operation_leaves_one_whole_checkpoint() {
    let whole = SimDisk::default();
    live(&whole, &mut 0).unwrap();
    for operation in 1..=whole.operations() {
        let (disk, mut done) = (SimDisk::default(), 0);
        disk.crash_at(operation);
        // Packs that cannot be removed are not worth an error.
        let _ = live(&disk, &mut done);
        assert!(disk.has_stopped());
        for survival in SURVIVALS {
            let after = disk.after_crash(survival);
            let packs = open(&after).unwrap();
            let found = audit(&packs);
            assert!(
                found == done || found == done + 1,
                "{operation} {survival:?}: {found}, {done}"
            );
            let needed = packs.current().map_or(0, |current| current.packs.len() + 1);
            assert_eq!(files(&after), needed, "{operation} {survival:?}: something was left");
            drop(packs);
            // It goes on from there, also after a start that was cut short.
            let mut done = 0;
            let goes_on = after.operations() + 1 + operation % 7;
            after.crash_at(goes_on);
            let _ = live(&after, &mut done);
            let after = after.after_crash(survival);
            live(&after, &mut done).unwrap();
            assert_eq!(audit(&open(&after).unwrap()), done);
        }
    }
}

#[test]
fn a_disk_that_is_full_at_any_operation_keeps_the_checkpoint() {
    let whole = SimDisk::default();
    live(&whole, &mut 0).unwrap();
    for operation in 1..=whole.operations() {
        let disk = SimDisk::default();
        disk.fail_at(operation, ErrorKind::StorageFull);
        let (packs, mut base) = (open(&disk).unwrap(), None);
        let mut failed = false;
        for index in 1..=5 {
            match write(&packs, base.take(), index) {
                Ok(packed) => base = Some(packed),
                Err(StorageError::Io { .. }) => {
                    assert_eq!(audit(&packs), index - 1, "{operation}");
                    // There is room again.
                    base = Some(write(&packs, None, index).unwrap());
                    failed = true;
                }
                // A restart may find either one, but it finds one.
                Err(StorageError::Stopped(_)) => {
                    for survival in SURVIVALS {
                        let found = audit(&open(&disk.after_crash(survival)).unwrap());
                        assert!(found == index - 1 || found == index, "{operation} {survival:?}");
                    }
                    failed = true;
                    break;
                }
                Err(error) => panic!("{operation}: {error}"),
            }
        }
        // Removing a pack may fail without harm.
        assert!(failed || audit(&packs) == 5);
        drop(packs);
        audit(&open(&disk).unwrap());
    }
}

#[test]
fn any_flipped_bit_is_found_and_its_file_is_named() {
    let disk = SimDisk::default();
    let packs = open(&disk).unwrap();
    let mut draft = packs.draft(None);
    draft.put_unit(1, &[5; 300]).unwrap();
    draft.put_unit(2, &bytes(4, 50)).unwrap();
    let packed = draft.finish(None, StoredMembership::default(), 1).unwrap();
    packs.make_current(&packed).unwrap();
    for name in disk.file_names() {
        let bits = disk.open(&name).unwrap().len().unwrap() * 8;
        for bit in 0..bits {
            disk.flip(&name, bit);
            let read = open(&disk).and_then(|packs| content(&packs.current().unwrap()));
            let Err(StorageError::Corrupt(what)) = read else { panic!("{name} {bit}: {read:?}") };
            assert!(what.contains(&name), "{what}");
            disk.flip(&name, bit);
        }
    }
    for name in disk.file_names().iter().filter(|name| pack::named(name).is_some()) {
        disk.remove(name).unwrap();
    }
    let missing = open(&disk).unwrap_err().to_string();
    assert!(missing.contains("is missing"), "{missing}");
}

#[test]
fn many_checkpoints_take_no_more_room_than_a_few() {
    let disk = SimDisk::default();
    let (packs, mut base) = (open(&disk).unwrap(), None);
    let mut most = 0;
    for index in 1..=200 {
        base = Some(write(&packs, base, index).unwrap());
        let stored = disk_bytes(&disk);
        // Compressed, so compared with what is stored of a whole one.
        let units = base.as_ref().unwrap().manifest.units.values();
        let used: u64 = units.map(|unit| unit.range.bytes).sum();
        assert!(stored <= 2 * used + 2000, "{index}: {stored} of {used}");
        if index == 20 {
            most = stored.max(2 * used);
        }
    }
    assert!(disk_bytes(&disk) <= most + 2 * CHUNK_BYTES as u64);
    assert!(files(&disk) <= 1 + PACKS_MAX);
    assert_eq!(audit(&open(&disk).unwrap()), 200);
}

#[test]
fn a_checkpoint_that_is_read_keeps_its_packs() {
    let disk = SimDisk::default();
    let (packs, mut base) = (open(&disk).unwrap(), None);
    base = Some(write(&packs, base, 1).unwrap());
    let read = base.clone().unwrap();
    for index in 2..40 {
        base = Some(write(&packs, base, index).unwrap());
        assert_eq!(content(&read).unwrap(), state(1));
    }
    let before = files(&disk);
    drop((read, base));
    write(&packs, None, 40).unwrap();
    assert!(files(&disk) < before);
}

#[test]
fn an_interrupted_draft_is_removed_at_once() {
    let disk = SimDisk::default();
    let packs = open(&disk).unwrap();
    write(&packs, None, 1).unwrap();
    let before = disk.file_names();
    let mut draft = packs.draft(None);
    draft.put_unit(1, &bytes(2, 3 << 20)).unwrap();
    assert!(files(&disk) > before.len());
    assert!(draft.put_chunk(2, 1, b"not the first").is_err());
    drop(draft);
    assert_eq!(disk.file_names(), before);
}

#[test]
fn what_a_newer_version_wrote_is_not_called_corrupt() {
    let disk = SimDisk::default();
    write(&open(&disk).unwrap(), None, 1).unwrap();
    let manifest = disk.open(&manifest_name(GROUP)).unwrap();
    manifest.write_at(&label(GROUP).header_of(2, "9.0.0"), 0).unwrap();
    let error = open(&disk).unwrap_err().to_string();
    assert_eq!(
        error,
        "sim/00000007.manifest was written by Ringfort 9.0.0: start that version or a newer one"
    );
    assert_eq!(files(&disk), 2, "it is left alone");

    // The same of a group whose level this version does not know.
    let packs = open(&SimDisk::default()).unwrap();
    let newer = packs.draft(None).finish(None, StoredMembership::default(), LEVEL_MAX + 1);
    packs.make_current(&newer.unwrap()).unwrap();
    let disk = Arc::clone(&packs.disk);
    assert!(matches!(Packs::open(disk, GROUP), Err(StorageError::Newer { .. })));
}

#[test]
fn too_many_packs_are_joined_beginning_with_the_smallest() {
    let uses = |count: u64| (1..=count).map(|pack| Use { pack, used: pack * 10, bytes: pack * 11 });
    assert!(not_worth_keeping(uses(63).collect()).is_empty());
    assert_eq!(not_worth_keeping(uses(64).collect()), (1..=32).collect());
    let half_empty = Use { pack: 99, used: 49, bytes: 100 };
    assert_eq!(not_worth_keeping(uses(3).chain([half_empty]).collect()), [99].into());
}
