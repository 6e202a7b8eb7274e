//! Two shards' state machines without Raft. The tests build the entries that proposers would.

use bytes::Bytes;
use keyspace::DATABASES_MAX;
use keyspace::entry::{EntryWriter, Origin};
use keyspace::slot::slot_of;
use raft::{Committed, Fsync, Machine, UnitId};

use super::*;
use crate::apply::ShardMachine;
use crate::watch::WatchFlag;

const NOW_MS: u64 = 1_800_000_000_000;
const TERM: u64 = 3;
const ID: MoveId = MoveId { migration: 1, number: 0, attempt: 1 };

fn shard(owned: SlotSet) -> ShardMachine {
    let data = (DATABASES_MAX, Slots::clustered());
    let machine = ShardMachine::new(1, data, Arc::default(), Default::default());
    step(&machine, Step::Claim { slots: owned });
    machine
}

fn apply(machine: &ShardMachine, term: u64, payload: Vec<u8>) {
    machine.apply(Committed { index: 1, term, payload: &Bytes::from(payload) }).unwrap();
}

fn step(machine: &ShardMachine, step: Step) {
    apply(machine, TERM, step.encode());
}

fn write(machine: &ShardMachine, term: u64, line: &str) {
    write_at(NOW_MS, machine, term, line);
}

fn write_at(now_ms: u64, machine: &ShardMachine, term: u64, line: &str) {
    write_in(0, now_ms, machine, term, line);
}

fn write_in(db: u8, now_ms: u64, machine: &ShardMachine, term: u64, line: &str) {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let mut writer = EntryWriter::default();
    writer.command(db, &args);
    let clock = Clock { now_ms, seed: line.len() as u64 };
    apply(machine, term, writer.finish(Origin { boot: 9, batch: 0 }, clock).to_vec());
}

fn slots(tags: &[&str]) -> SlotSet {
    tags.iter().map(|tag| slot_of(tag.as_bytes())).collect()
}

fn digest(machine: &ShardMachine, tag: &str) -> u64 {
    machine.keyspace.digest(0, slot_of(tag.as_bytes()))
}

/// The state machine of a replica that starts from a checkpoint of this one.
fn restored(machine: &ShardMachine) -> ShardMachine {
    let mut pin = machine.pin(None);
    let mut units: Vec<(UnitId, Vec<u8>)> = std::iter::from_fn(|| pin.next_unit()).collect();
    units.retain(|(_, bytes)| !bytes.is_empty());
    let copy = shard(SlotSet::new());
    copy.restore(&mut units.into_iter().map(|(unit, bytes)| Ok((unit, bytes.into())))).unwrap();
    copy
}

/// Sends everything that is ready.
fn stream(export: &Export, target: &ShardMachine, chunk: &mut u64) {
    while let Next::Chunk(body) = export.next_chunk(40) {
        step(target, Step::Import { id: ID, chunk: *chunk, body });
        *chunk += 1;
    }
}

fn begin(source: &ShardMachine, target: &ShardMachine) -> Arc<Export> {
    let export = source.slots.expect_export(ID);
    assert!(!export.is_pin_done());
    step(source, Step::Export { id: ID, slots: slots(&["a"]), to: 1 });
    step(target, Step::Open { id: ID, slots: slots(&["a"]), from: 0 });
    export
}

fn pair() -> (ShardMachine, ShardMachine) {
    let source = shard(slots(&["a", "b"]));
    for line in ["rpush {a}l 1 2 3", "set {a}s value-of-some-length-0123456789", "set {b}s 1"] {
        write(&source, TERM, line);
    }
    let target = shard(SlotSet::new());
    write(&target, TERM, "set c 1");
    (source, target)
}

#[test]
fn slots_move_while_they_are_written_and_checkpoints_are_taken() {
    let (source, mut target) = pair();
    let export = begin(&source, &target);
    write(&source, TERM, "sadd {a}set a b c d e f g");
    let mut chunk = 0;
    if let Next::Chunk(body) = export.next_chunk(40) {
        step(&target, Step::Import { id: ID, chunk, body });
        chunk += 1;
    }
    // The target has received a part of a unit.
    target = restored(&target);
    for line in ["spop {a}set 3", "del {b}s", "rpush {a}l 4", "pexpire {a}s 100000"] {
        write(&source, TERM, line);
    }
    stream(&export, &target, &mut chunk);
    assert!(export.is_pin_done());
    assert!(target.slots.staging_bytes() > 0);
    target = restored(&target);
    assert_eq!(digest(&target, "a"), 0);
    write(&source, TERM, "spop {a}set 2");
    step(&source, Step::Freeze { id: ID });
    assert!(export.is_frozen());
    assert_eq!(source.slots.gate().state(slot_of(b"a")), SlotState::Frozen);
    stream(&export, &target, &mut chunk);
    step(&target, Step::Activate { id: ID, chunks: chunk - 1 });
    assert!(!target.slots.gate().serves(slot_of(b"a")));
    step(&target, Step::Activate { id: ID, chunks: chunk });
    assert!(target.slots.gate().serves(slot_of(b"a")));
    assert_eq!(digest(&target, "a"), digest(&source, "a"));
    assert_ne!(digest(&target, "a"), 0);
    step(&source, Step::Release { id: ID });
    assert_eq!(digest(&source, "a"), 0);
    assert_eq!(source.slots.gate().state(slot_of(b"a")), SlotState::Foreign);
    assert!(source.slots.gate().serves(slot_of(b"b")));
    assert_eq!(export.next_chunk(40), Next::Lost);
    let copy = restored(&target);
    assert_eq!(digest(&copy, "a"), digest(&target, "a"));
    assert!(copy.slots.gate().serves(slot_of(b"a")));
    assert_eq!(copy.slots.look(GroupSlots::clone), target.slots.look(GroupSlots::clone));
}

#[test]
fn a_large_value_is_decoded_chunk_by_chunk_once_all_nodes_can() {
    for (level, is_in_parts) in [(level::TRANSACTIONS, false), (level::INCARNATIONS, true)] {
        let (source, target) = pair();
        source.set_level(level);
        (0..3_000)
            .for_each(|number| write(&source, TERM, &format!("zadd {{a}}z {number} m{number}")));
        write(&source, TERM, &format!("hset {{a}}h long {}", "x".repeat(1_000)));
        let (export, mut chunks, mut undecoded_max) = (begin(&source, &target), 0, 0);
        while let Next::Chunk(body) = export.next_chunk(100) {
            assert!(body.len() < 500);
            step(&target, Step::Import { id: ID, chunk: chunks, body });
            chunks += 1;
            undecoded_max =
                undecoded_max.max(target.slots.inner.lock().staging[&ID].partial().len());
        }
        assert_eq!(undecoded_max < 2_000, is_in_parts, "{undecoded_max}");
        step(&target, Step::Activate { id: ID, chunks });
        assert_eq!(digest(&target, "a"), digest(&source, "a"));
    }
}

#[test]
fn every_database_of_a_slot_moves_also_from_checkpoints() {
    const LAST: u8 = DATABASES_MAX - 1;
    let (source, mut target) = pair();
    for db in [1, LAST] {
        write_in(db, NOW_MS, &source, TERM, &format!("set {{a}}s {db}"));
    }
    let export = begin(&source, &target);
    let mut chunk = 0;
    stream(&export, &target, &mut chunk);
    target = restored(&target);
    write_in(LAST, NOW_MS, &source, TERM, "rpush {a}l 1 2");
    write_in(1, NOW_MS, &source, TERM, "move {a}s 2");
    step(&source, Step::Freeze { id: ID });
    stream(&export, &target, &mut chunk);
    target = restored(&target);
    step(&target, Step::Activate { id: ID, chunks: chunk });
    let digests = |machine: &ShardMachine| {
        (0..DATABASES_MAX).map(|db| machine.keyspace.digest(db, slot_of(b"a"))).collect::<Vec<_>>()
    };
    assert_eq!(digests(&target), digests(&source));
    assert_eq!(digests(&source).iter().filter(|digest| **digest != 0).count(), 3);
    step(&source, Step::Release { id: ID });
    assert_eq!(digests(&source), [0; DATABASES_MAX as usize]);
    // The staging keyspace's units are deleted from the next checkpoint.
    assert_eq!(digests(&restored(&target)), digests(&target));
}

#[test]
fn writes_to_slots_that_are_not_owned_are_refused() {
    let (source, target) = pair();
    let _export = begin(&source, &target);
    step(&source, Step::Freeze { id: ID });
    let before = digest(&source, "a");
    for line in ["set {a}s 2", "flushall", "del {a}l"] {
        write(&source, TERM, line);
    }
    assert_eq!(digest(&source, "a"), before);
    assert_eq!(source.slots.refused(), 3);
    write(&source, TERM, "set {b}s 2");
    write(&target, TERM, "set {a}s 2");
    assert_eq!(digest(&target, "a"), 0);
    step(&target, Step::Abort { id: ID });
    step(&source, Step::Cancel { id: ID });
    write(&source, TERM, "flushall");
    assert_eq!(digest(&source, "a"), 0);
    assert_eq!(source.slots.refused(), 3);
}

#[test]
fn flushall_during_a_move_also_empties_the_moving_slots() {
    let (source, target) = pair();
    let export = begin(&source, &target);
    write(&source, TERM, "flushall");
    write(&source, TERM, "set {a}new 1");
    let mut chunk = 0;
    stream(&export, &target, &mut chunk);
    step(&source, Step::Freeze { id: ID });
    step(&target, Step::Activate { id: ID, chunks: chunk });
    assert_eq!(target.keyspace.slot_len(0, slot_of(b"a")), 1);
    assert_eq!(digest(&target, "a"), digest(&source, "a"));
    assert_eq!(target.keyspace.len(0), 2);
}

#[test]
fn an_export_is_lost_when_the_term_changes() {
    let (source, target) = pair();
    let export = begin(&source, &target);
    write(&source, TERM + 1, "set {a}s 2");
    assert_eq!(export.next_chunk(40), Next::Lost);
    assert!(export.is_lost());
    // A process that did not propose the export pins nothing.
    let (source, _) = pair();
    let other = source.slots.expect_export(MoveId { number: 7, ..ID });
    step(&source, Step::Export { id: ID, slots: slots(&["a"]), to: 1 });
    assert_eq!(other.next_chunk(40), Next::Empty);
}

#[test]
fn a_write_across_moving_and_other_slots_aborts_the_export() {
    let (source, target) = pair();
    let export = begin(&source, &target);
    // Only a script can do this. The target has only one of the keys and could not replay it.
    write(&source, TERM, "rename {b}s {a}t");
    assert_eq!(export.next_chunk(40), Next::Lost);
}

#[test]
fn expired_keys_do_not_abort_an_export() {
    let (source, target) = pair();
    let export = begin(&source, &target);
    write(&source, TERM, "pexpire {a}s 1");
    write_at(NOW_MS + 2, &source, TERM, "ringfort.expire {a}s {b}s");
    assert!(!export.is_lost());
    let mut chunks = 0;
    stream(&export, &target, &mut chunks);
    step(&source, Step::Freeze { id: ID });
    stream(&export, &target, &mut chunks);
    step(&target, Step::Activate { id: ID, chunks });
    assert_eq!(digest(&target, "a"), digest(&source, "a"));
    assert_eq!(target.keyspace.slot_len(0, slot_of(b"a")), 1);
}

#[test]
fn expired_keys_do_not_reappear_at_the_new_owner() {
    let (source, target) = pair();
    let export = begin(&source, &target);
    // Otherwise a key that has expired here could reappear there.
    write_at(NOW_MS + 1_000, &source, TERM, "set {b}s 2");
    step(&source, Step::Freeze { id: ID });
    let mut chunks = 0;
    stream(&export, &target, &mut chunks);
    step(&target, Step::Activate { id: ID, chunks });
    assert_eq!(target.keyspace.last_now_ms(), NOW_MS + 1_000);
}

#[test]
fn an_invalid_chunk_does_not_count_as_imported() {
    let (source, target) = pair();
    let _export = begin(&source, &target);
    for body in [vec![], vec![9], vec![1, 0, 0, 0, 0, 1, 77], vec![2, 1]] {
        step(&target, Step::Import { id: ID, chunk: 0, body });
        assert_eq!(target.slots.standing(ID), Standing::Open { next_chunk: 0 });
    }
    step(&target, Step::Abort { id: ID });
    assert_eq!(target.slots.staging_bytes(), 0);
    // An index that is free again has no units in the next checkpoint.
    let copy = restored(&target);
    assert_eq!(copy.slots.look(GroupSlots::clone), target.slots.look(GroupSlots::clone));
}

#[test]
fn watches_on_moved_slots_are_broken() {
    let (source, target) = pair();
    let (gone, kept) = (Arc::new(WatchFlag::default()), Arc::new(WatchFlag::default()));
    source.watches.add(0, b"{a}none", &gone);
    source.watches.add(0, b"{b}none", &kept);
    let _export = begin(&source, &target);
    step(&source, Step::Freeze { id: ID });
    assert!(!gone.is_set());
    step(&source, Step::Release { id: ID });
    assert!(gone.is_set() && !kept.is_set());
}

#[test]
fn steps_of_a_move_are_synced_even_with_fsync_off() {
    let slots = slots(&["a"]);
    for step in [
        Step::Open { id: ID, slots: slots.clone(), from: 0 },
        Step::Activate { id: ID, chunks: 1 },
        Step::Release { id: ID },
        Step::Claim { slots },
    ] {
        assert!(Fsync::No.covers(0, &step.encode()), "{step:?}");
    }
    assert!(Fsync::No.covers(raft::GroupId::MAX, b"any change"));
    let clock = Clock { now_ms: NOW_MS, seed: 1 };
    let commands = EntryWriter::default().finish(Origin { boot: 9, batch: 0 }, clock).to_vec();
    assert!(!Fsync::No.covers(0, &commands));
}

#[test]
fn restore_refuses_invalid_units() {
    let target = pair().1;
    let restore = |unit: UnitId, bytes: &[u8]| {
        let copy = shard(SlotSet::new());
        copy.restore(&mut std::iter::once(Ok((unit, bytes.to_vec().into()))))
    };
    assert!(restore(SLOTS_UNIT, &[9]).is_err());
    assert!(restore(SLOTS_UNIT + 1, &[1]).is_err());
    let mut pin = target.pin(None);
    let group = std::iter::from_fn(|| pin.next_unit()).find(|(unit, _)| *unit == SLOTS_UNIT);
    let (_, bytes) = group.unwrap();
    restore(SLOTS_UNIT, &bytes).unwrap();
    for cut in 0..bytes.len() {
        assert!(restore(SLOTS_UNIT, &bytes[..cut]).is_err() || cut == 0);
    }
}
