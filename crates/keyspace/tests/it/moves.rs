//! Slots that move to another keyspace during writes must arrive with the same contents.
//!
//! Set `KEYSPACE_SEED` for other random calls.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyspace::command::Flags;
use keyspace::slot::slot_of;
use keyspace::{Call, Clock, Keyspace, Run, lookup};
use resp::Reply;

use crate::generator::{GeneratedCall, Generator, Random};
use crate::world::World;

const CALLS: usize = 3_000;

/// The slots of a call's keys.
fn slots(made: &GeneratedCall) -> BTreeSet<u16> {
    let args: Vec<&[u8]> = made.args.iter().map(Vec::as_slice).collect();
    let mut slots = BTreeSet::new();
    // With malformed arguments there are no keys.
    let _ = made.named.command.spec.key_indexes(&args, &mut |index| {
        slots.insert(slot_of(args[index]));
    });
    slots
}

/// Whether a cluster would run the call: SORT's patterns could access keys of other slots.
fn is_run(made: &GeneratedCall) -> bool {
    let looks_elsewhere = made.named.command.spec.flags.has(Flags::PATTERN_KEYS)
        && made.args.iter().skip(2).any(|arg| arg.contains(&b'*'));
    !looks_elsewhere
        && !matches!(made.named.command.run, Run::Container(_))
        && made.named.command.spec.accepts(made.args.len())
}

/// Runs calls as one entry, recording them.
fn write(world: &mut World, entry: &[GeneratedCall], record: &mut Vec<u8>) {
    let args: Vec<Vec<&[u8]>> =
        entry.iter().map(|made| made.args.iter().map(Vec::as_slice).collect()).collect();
    let call = |args: &'_ [&'_ [u8]]| lookup(args).expect("a command");
    let calls: Vec<Call<'_>> =
        args.iter().map(|args| Call { command: call(args), args, db: 0 }).collect();
    let clock = Clock { now_ms: world.now_ms, seed: world.entries };
    // Two calls per write, since an entry can consist of several writes.
    for calls in calls.chunks(2) {
        let ignore = &mut |_: Reply<'_>| {};
        world.keyspace.write_recorded(calls, clock, &mut world.touched, ignore, record);
    }
    world.entries += 1;
}

/// A keyspace's digests of some slots.
fn digests(keyspace: &Keyspace, slots: &[u16]) -> Vec<u64> {
    slots.iter().map(|slot| keyspace.digest(0, *slot)).collect()
}

/// The calls of one entry: all of them in one slot, or without keys.
fn entry(generator: &mut Generator) -> (Vec<GeneratedCall>, BTreeSet<u16>) {
    let (mut entry, mut all) = (Vec::new(), BTreeSet::new());
    for _ in 0..=generator.random.below(6) {
        let made = match generator.random.below(4) {
            0 => generator.make_setup(),
            1 => generator.make_mutated(),
            _ => generator.make(),
        };
        let slots = slots(&made);
        if is_run(&made) && slots.len() <= 1 && all.union(&slots).count() <= 1 {
            all.extend(slots);
            entry.push(made);
        }
    }
    (entry, all)
}

fn moves_as_it_is(seed: u64) {
    let (mut generator, mut random) = (Generator::new(seed), Random::new(!seed));
    let every: BTreeSet<u16> = Generator::keys().map(|key| slot_of(key.as_bytes())).collect();
    let moving: Vec<u16> = every.iter().copied().filter(|_| random.once_in(2)).collect();
    let staying: Vec<u16> = every.iter().copied().filter(|slot| !moving.contains(slot)).collect();
    let (mut source, mut target) = (World::new(1), World::new(1));
    (source.entries, target.entries) = (1, 1 << 40);
    let (mut pin, mut records) = (None, Vec::new());
    let (mut units, mut first_units) = (Vec::new(), 0);
    for turn in 0..CALLS {
        if turn == CALLS / 2 {
            pin = Some(source.keyspace.pin_slots(&moving));
        }
        if let Some(pin) = &mut pin
            && random.once_in(100)
            && let Some(unit) = pin.next_unit()
        {
            units.push(unit);
            first_units += 1;
        }
        let (entry, slots) = entry(&mut generator);
        source.now_ms += random.below(40) as u64;
        target.now_ms += random.below(40) as u64;
        if slots.iter().all(|slot| staying.contains(slot)) {
            write(&mut target, &entry, &mut Vec::new());
        }
        let mut record = Vec::new();
        write(&mut source, &entry, &mut record);
        let about_all = entry.iter().any(|made| self::slots(made).is_empty());
        let is_about = about_all || slots.iter().any(|slot| moving.contains(slot));
        if pin.is_some() && is_about {
            records.push(record);
        }
    }
    let mut pin = pin.expect("taken halfway");
    units.extend(std::iter::from_fn(|| pin.next_unit()));
    assert!(first_units <= units.len());
    // Each slot has keys, and perhaps what is beside the replies that ONCE keeps.
    assert!(units.len() <= 1 + 2 * moving.len());
    let staging = Keyspace::new(1);
    units.iter().for_each(|(unit, bytes)| staging.load_unit(*unit, bytes).expect("of the pin"));
    for records in records.chunks(7) {
        staging.replay(&records.concat()).expect("as recorded");
    }
    let there = digests(&source.keyspace, &moving);
    assert_eq!(digests(&staging, &moving), there);
    hand_over(&source, &staging, &target, &moving, &staying);
}

fn hand_over(source: &World, staging: &Keyspace, target: &World, moving: &[u16], staying: &[u16]) {
    let (there, before) = (digests(&source.keyspace, moving), digests(&target.keyspace, staying));
    let len_before = target.keyspace.len(0);
    // An open checkpoint must not include the imported slots.
    let mut old = target.keyspace.pin(None);
    target.keyspace.import_slots(moving, staging);
    assert_eq!(digests(&target.keyspace, moving), there);
    assert_eq!(digests(&target.keyspace, staying), before);
    assert!(digests(staging, moving).iter().all(|digest| *digest == 0));
    let len_of = |keyspace: &Keyspace| -> usize {
        moving.iter().map(|slot| keyspace.slot_len(0, *slot)).sum()
    };
    assert_eq!(len_of(&target.keyspace), len_of(&source.keyspace));
    assert_eq!(target.keyspace.len(0), len_before + len_of(&source.keyspace));
    let copy = Keyspace::new(1);
    while let Some((unit, bytes)) = old.next_unit() {
        copy.load_unit(unit, &bytes).expect("of the pin");
    }
    assert_eq!(copy.len(0), len_before);
    assert_eq!(target.restored().keyspace.len(0), target.keyspace.len(0));
    assert!(target.keyspace.last_now_ms() >= staging.last_now_ms());

    let len = source.keyspace.len(0);
    let kept = digests(&source.keyspace, staying);
    source.keyspace.drop_slots(moving);
    assert_eq!(source.keyspace.len(0) + len_of(&target.keyspace), len);
    assert_eq!(digests(&source.keyspace, staying), kept);
    // The counts of the database and of its slots must agree.
    for world in [source, target] {
        let count: usize = (0..16_384).map(|slot| world.keyspace.slot_len(0, slot)).sum();
        assert_eq!(world.keyspace.len(0), count);
    }
}

#[test]
fn slots_that_move_during_writes_arrive_unchanged() {
    let asked = std::env::var("KEYSPACE_SEED").ok().and_then(|text| text.parse().ok());
    for seed in asked.map_or(1..5, |seed: u64| seed..seed + 1) {
        println!("KEYSPACE_SEED={seed} chooses these calls");
        moves_as_it_is(seed);
    }
}

#[test]
fn access_data_ttls_and_consumer_groups_move_with_their_keys() {
    let (mut source, mut target) = (World::new(1), World::new(1));
    source.words("set {t}a 1 px 100000");
    source.words("xadd {t}x 5-1 f v");
    source.words("xgroup create {t}x g 0");
    source.words("xreadgroup group g c streams {t}x >");
    source.now_ms += 30_000;
    target.now_ms += 10;
    target.words("set other 1");
    let slots = [slot_of(b"t")];
    let mut pin = source.keyspace.pin_slots(&slots);
    let staging = Keyspace::new(1);
    while let Some((unit, bytes)) = pin.next_unit() {
        staging.load_unit(unit, &bytes).unwrap();
    }
    target.keyspace.import_slots(&slots, &staging);
    target.now_ms = source.now_ms;
    for line in ["object idletime {t}a", "pttl {t}a", "xpending {t}x g", "xinfo stream {t}x full"] {
        assert_eq!(target.words(line), source.words(line), "{line}");
    }
    assert_eq!(target.words("object idletime {t}a"), Reply::Integer(30));
    assert_eq!(target.words("get other"), Reply::BulkInteger(1));
}

#[test]
fn slots_can_move_to_an_empty_keyspace() {
    let mut source = World::new(1);
    source.words("set a 1");
    let staging = Arc::new(Keyspace::new(1));
    let slots = [slot_of(b"a")];
    let mut pin = source.keyspace.pin_slots(&slots);
    while let Some((unit, bytes)) = pin.next_unit() {
        staging.load_unit(unit, &bytes).unwrap();
    }
    let mut target = World::new(1);
    target.keyspace.import_slots(&slots, &staging);
    assert_eq!(target.words("get a"), Reply::BulkInteger(1));
    target.words("set b 2");
    assert_eq!(target.words("get a"), Reply::BulkInteger(1));
}

#[test]
fn replay_rejects_invalid_records_and_runs_none() {
    let mut world = World::new(1);
    let mut record = Vec::new();
    let args: [&[u8]; 3] = [b"set", b"a", b"1"];
    let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
    let clock = Clock { now_ms: world.now_ms, seed: 7 };
    world.keyspace.write_recorded(
        &calls,
        clock,
        &mut world.touched,
        &mut |_: Reply<'_>| {},
        &mut record,
    );
    let other = Keyspace::new(1);
    for cut in 1..record.len() {
        assert!(other.replay(&record[..cut]).is_err());
        let twice = [&record[..], &record[..cut]].concat();
        assert!(other.check_records(&twice).is_err());
        assert!(other.replay(&twice).is_err());
        assert!(other.is_empty(0));
    }
    let mut garbage = Random::new(3);
    for _ in 0..10_000 {
        let bytes: Vec<u8> = (0..garbage.below(60)).map(|_| garbage.below(256) as u8).collect();
        let _ = other.replay(&bytes);
    }
    assert!(other.is_empty(0));
    other.replay(&record).unwrap();
    assert_eq!(other.digest(0, slot_of(b"a")), world.keyspace.digest(0, slot_of(b"a")));
    assert_eq!(world.words("get a"), Reply::BulkInteger(1));
}
