//! A pin returns the state at the time when it was taken, whatever is written while it is read.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyspace::{DigestPin, Keyspace, Pin, UnitId};
use proptest::prelude::*;

use crate::world::{Step, World, step};

#[derive(Clone, Debug)]
enum Turn {
    Step(Step),
    /// Starts a pin of everything, or of the changes since the last pin that was read to its end.
    Pin {
        since: bool,
    },
    /// Reads some units from one of the pins.
    Read {
        pin: usize,
        units: usize,
    },
    Drop {
        pin: usize,
    },
}

fn turn() -> impl Strategy<Value = Turn> {
    prop_oneof![
        12 => step().prop_map(Turn::Step),
        2 => any::<bool>().prop_map(|since| Turn::Pin { since }),
        4 => (0..3_usize, 1..4_usize).prop_map(|(pin, units)| Turn::Read { pin, units }),
        1 => (0..3_usize).prop_map(|pin| Turn::Drop { pin }),
    ]
}

/// Adds keys to the slots of those that steps write. Pins save the keys of a crowded slot one by one.
fn crowd(db: u8, neighbours: usize) -> Turn {
    let pairs = (0..neighbours).map(|n| format!(" {{a}}n{n} 0 {{b}}n{n} 0 {{c}}n{n} 0"));
    Turn::Step(Step::Run(db, format!("mset d 0{}", pairs.collect::<String>())))
}

/// The contents of a checkpoint store.
type Store = BTreeMap<UnitId, Vec<u8>>;

/// A pin that is being read, and the expected result.
struct Reading {
    pin: Pin,
    store: Store,
    digests: Vec<u64>,
    /// The number of turns before it.
    turn: usize,
}

fn restored(store: &Store) -> World {
    let world = World::new(2);
    // Units can be loaded in any order.
    for (unit, bytes) in store.iter().rev() {
        world.keyspace.load_unit(*unit, bytes).expect("a pin gave it");
    }
    world
}

/// Reads up to `units` units. Returns whether the pin is at its end.
fn read(reading: &mut Reading, units: usize) -> bool {
    for _ in 0..units {
        match reading.pin.next_unit() {
            Some((unit, bytes)) => reading.store.insert(unit, bytes),
            None => return true,
        };
    }
    false
}

/// Loads the units of a pin and checks the state, then replays the turns after the pin and compares
/// with the current state.
fn check(reading: &Reading, turns: &[Turn], world: &World) {
    let mut copy = restored(&reading.store);
    assert_eq!(copy.digests(), reading.digests);
    copy.now_ms = crate::world::START_MS;
    for (index, turn) in turns.iter().enumerate() {
        match turn {
            Turn::Step(Step::Advance(ms)) => copy.now_ms += ms,
            Turn::Step(step) if index >= reading.turn => {
                copy.step(step);
            }
            _ => {}
        }
    }
    assert_eq!(copy.digests(), world.digests());
    for db in 0..2 {
        assert_eq!(copy.keyspace.len(db), world.keyspace.len(db));
        assert_eq!(copy.keyspace.volatile_len(db), world.keyspace.volatile_len(db));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_pin_returns_the_state_when_it_was_taken(
        neighbours in prop::sample::select(&[0, 20, 60][..]),
        mut turns in prop::collection::vec(turn(), 1..80),
    ) {
        turns.splice(0..0, (0..2).map(|db| crowd(db, neighbours)));
        let mut world = World::new(2);
        let mut readings: Vec<Reading> = Vec::new();
        // The latest complete checkpoint.
        let mut last: Option<(u64, Store)> = None;
        for (index, turn) in turns.iter().enumerate() {
            let so_far = &turns[..index];
            match turn {
                Turn::Step(step) => {
                    world.step(step);
                }
                Turn::Pin { since } => {
                    let base = last.as_ref().filter(|_| *since);
                    let pin = world.keyspace.pin(base.map(|(epoch, _)| *epoch));
                    let store = base.map(|(_, store)| store.clone()).unwrap_or_default();
                    let digests = world.digests();
                    readings.push(Reading { pin, store, digests, turn: index });
                }
                Turn::Read { pin, units } => {
                    let Some(reading) = readings.get_mut(*pin) else { continue };
                    if read(reading, *units) {
                        let reading = readings.remove(*pin);
                        check(&reading, so_far, &world);
                        last = Some((reading.pin.epoch(), reading.store));
                    }
                }
                Turn::Drop { pin } => {
                    if *pin < readings.len() {
                        readings.remove(*pin);
                    }
                }
            }
        }
        for mut reading in readings {
            prop_assert!(read(&mut reading, usize::MAX));
            check(&reading, &turns, &world);
        }
    }
}

#[test]
fn a_pin_keeps_its_keys_when_they_get_other_hashes() {
    let mut source = World::new(1);
    source.words(&format!("mset{}", (0..60).map(|n| format!(" {{a}}{n} 0")).collect::<String>()));
    let units: Store = {
        let mut pin = source.keyspace.pin(None);
        std::iter::from_fn(|| pin.next_unit()).collect()
    };
    let mut other = World::new(1);
    other.entries = 7;
    other.words("set b 1");
    let (meta_unit, other_meta) = other.keyspace.pin(None).next_unit().unwrap();

    let mut pin = source.keyspace.pin(None);
    source.words("set {a}1 changed");
    source.keyspace.load_unit(meta_unit, &other_meta).unwrap();
    source.words("set {a}2 changed");
    assert_eq!(std::iter::from_fn(|| pin.next_unit()).collect::<Store>(), units);
}

#[test]
fn an_incremental_pin_returns_only_changed_units() {
    let mut world = World::new(16);
    world.words("mset a 1 b 2 c 3");
    let mut pin = world.keyspace.pin(None);
    assert_eq!(std::iter::from_fn(|| pin.next_unit()).count(), 1 + 3);
    world.words("set b 4");
    world.words("del c");
    let mut next = world.keyspace.pin(Some(pin.epoch()));
    let units: Vec<_> = std::iter::from_fn(|| next.next_unit()).collect();
    assert_eq!(units.len(), 1 + 2);
    // An emptied slot is included, without bytes.
    assert_eq!(units.iter().filter(|(_, bytes)| bytes.is_empty()).count(), 1);
    let mut idle = world.keyspace.pin(Some(next.epoch()));
    assert_eq!(std::iter::from_fn(|| idle.next_unit()).count(), 1);
}

#[test]
fn a_restored_keyspace_continues_at_the_last_entrys_time() {
    let mut world = World::new(1);
    world.now_ms += 5_000;
    world.words("set a 1 px 100");
    let mut pin = world.keyspace.pin(None);
    let copy = Arc::new(Keyspace::new(1));
    while let Some((unit, bytes)) = pin.next_unit() {
        copy.load_unit(unit, &bytes).unwrap();
    }
    assert_eq!(copy.last_now_ms(), world.now_ms);
    let mut copy = World::over(copy);
    copy.now_ms = 0;
    assert_eq!(copy.words("pttl a"), resp::Reply::Integer(100));
    copy.keyspace.clear();
    assert_eq!(copy.keyspace.last_now_ms(), 0);
    assert!(copy.keyspace.is_empty(0));
}

#[test]
fn invalid_units_are_rejected_and_change_nothing() {
    let mut world = World::new(2);
    world.words("set a 1");
    let before = world.digests();
    let mut pin = world.keyspace.pin(None);
    pin.next_unit().expect("the metadata");
    let (unit, bytes) = pin.next_unit().unwrap();
    let refused = |unit, bytes: &[u8]| world.keyspace.load_unit(unit, bytes).unwrap_err();
    assert!(refused(unit + 1, &bytes).to_string().contains("another slot"));
    assert!(refused(unit, &bytes[..bytes.len() - 1]).to_string().contains("cut short"));
    assert!(refused(unit, &[9]).to_string().contains("version"));
    assert!(refused(1 + 2 * 16_384, &bytes).to_string().contains("unknown database"));
    assert!(refused(u32::MAX, &bytes).to_string().contains("unknown database"));
    assert!(refused(0, &[]).to_string().contains("cut short"));
    assert_eq!(world.digests(), before);
    world.words("swapdb 0 1");
    let (unit, meta) = world.keyspace.pin(None).next_unit().unwrap();
    assert!(Keyspace::new(1).load_unit(unit, &meta).is_err(), "it has no second database");
}

/// The digests of a pin, without those of empty slots.
fn digests(mut pin: DigestPin) -> BTreeMap<UnitId, u64> {
    std::iter::from_fn(|| pin.next_unit()).filter(|(_, digest)| *digest != 0).collect()
}

#[test]
fn pinned_digests_ignore_later_writes_and_equal_those_of_a_restored_replica() {
    let mut world = World::new(1);
    world.words("mset a 1 b 2 c 3");
    world.words("rpush list x y z");
    let pin = world.keyspace.pin_digests(None);
    let replica = world.restored();
    world.words("set a 9");
    world.words("del b");
    world.words("set new 1");
    let epoch = pin.epoch();
    assert_eq!(digests(pin), digests(replica.keyspace.pin_digests(None)));
    let changed = digests(world.keyspace.pin_digests(Some(epoch)));
    assert_eq!(changed.len(), 1 + 2, "the keyspace's own unit, and two slots that are not empty");
}

#[test]
fn a_large_slot_that_changes_before_it_is_digested_keeps_its_digest() {
    let mut world = World::new(1);
    let large = vec![b'x'; 2 << 20];
    world.run(&[b"set", b"large", &large]);
    let unit = UnitId::from(keyspace::slot::slot_of(b"large")) + 1;
    let before = world.keyspace.digest(0, unit as u16 - 1);
    let pin = world.keyspace.pin_digests(None);
    world.run(&[b"append", b"large", b"y"]);
    assert_eq!(digests(pin)[&unit], before);
    assert_ne!(world.keyspace.digest(0, unit as u16 - 1), before);
}

#[test]
fn defragmenting_changes_neither_the_data_nor_what_a_pin_sees() {
    let mut world = World::new(2);
    for n in 0..300 {
        world.words(&format!("set {{t}}{n} {}", "v".repeat(n * 7)));
        world.words(&format!("rpush l{n} a"));
    }
    let (before, expected) = (world.all_digests(), digests(world.keyspace.pin_digests(None)));
    let (pin, mut defragmenter) =
        (world.keyspace.pin_digests(None), keyspace::Defragmenter::default());
    for _ in 0..3 {
        while !defragmenter.step(&world.keyspace, 20_000) {}
    }
    assert_eq!((world.all_digests(), digests(pin)), (before, expected));
}

#[test]
fn a_large_slot_and_a_large_key_are_written_and_read_in_pieces() {
    let mut world = World::new(1);
    let value = "v".repeat(200);
    for n in 0..5_000 {
        world.words(&format!("set {{t}}{n} {value}"));
        world.words(&format!("hset {{t}}hash {n} {value}"));
    }
    let (before, copy) = (world.all_digests(), World::new(1));
    let (mut pin, mut pieces) = (world.keyspace.pin(None), Vec::new());
    while let Some(unit) = pin.write_unit(&mut |_, piece| {
        assert!(piece.len() < 100_000, "a piece of {} bytes", piece.len());
        pieces.push(piece.to_vec());
        // It would wait for ever if the slot were locked.
        world.words(&format!("del {{t}}{}", pieces.len() * 100));
        world.words(&format!("hset {{t}}hash {} changed", pieces.len() * 100));
    }) {
        let bytes = pieces.iter().map(Vec::len).sum();
        copy.keyspace.load_pieces(unit, bytes, &mut pieces.drain(..)).unwrap();
    }
    assert_eq!((copy.all_digests(), world.keyspace.pinned_bytes()), (before, 0));
}
