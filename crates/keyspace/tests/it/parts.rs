//! Slots that move in parts: every type of value arrives as it was, and no part is large.

use std::sync::Arc;

use keyspace::Keyspace;
use keyspace::slot::{SLOTS, slot_of};

use crate::generator::{Generator, Random};
use crate::world::World;

const ELEMENTS: usize = 4_000;

/// How each value is made: a first command, and one for every element, whose number replaces `#`.
const VALUES: [(&str, &str); 17] = [
    ("setrange {t} 3000000 start", "append {t} ########################################"),
    ("setbit {t} 80000000 1", "setbit {t} 1#111 1"),
    ("sadd {t} a", "sadd {t} member:#"),
    ("ringfort.limits set-max-intset-entries 100000", "sadd {t} #"),
    ("hset {t} a b", "hset {t} field:# value:#"),
    ("hset {t} a b", "hsetex {t} px 9#9999 fields 1 field:# value:#"),
    ("zadd {t} 1 a", "zadd {t} 7 member:#"),
    ("rpush {t} a", "lpush {t} element:#"),
    ("xgroup create {t} g 0 mkstream", "xadd {t} * field value:#"),
    ("json.set {t} $ {\"a\":[],\"o\":{}}", "json.arrappend {t} $.a {\"n\":#,\"s\":\"text#\"}"),
    ("json.set {t} $ {\"a\":[],\"o\":{}}", "json.set {t} $.o.f# [#,\"text#\"]"),
    ("bf.reserve {t} 0.000001 3000", "bf.add {t} #"),
    ("cf.reserve {t} 200000", "cf.add {t} #"),
    ("cms.initbydim {t} 20000 4", "cms.incrby {t} # 3"),
    ("topk.reserve {t} 50 5000 5 0.9", "topk.add {t} #"),
    ("tdigest.create {t} compression 100", "tdigest.add {t} #"),
    ("set {t} a", "set {t}# value px 9999#"),
];

fn filled((first, each): (&str, &str)) -> World {
    let mut world = World::new(2);
    world.db = 1;
    let mut run =
        |line: &str| assert!(!matches!(world.words(line), resp::Reply::Error(_)), "{line}");
    run(first);
    (0..ELEMENTS).for_each(|number| run(&each.replace('#', &number.to_string())));
    if first.starts_with("xgroup") {
        run("xreadgroup group g one count 3000 streams {t} >");
        run("xreadgroup group g other count 10 streams {t} >");
        run("xtrim {t} maxlen 3900");
    }
    run("pexpire {t} 100000");
    world
}

fn parts_of(world: &World, slots: &[u16], part_bytes: usize) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    world.keyspace.pin_slots(slots).write_parts(part_bytes, &mut |part| {
        parts.push(part);
        true
    });
    parts
}

#[test]
fn every_type_arrives_in_small_parts_also_through_a_checkpoint_of_the_target() {
    let slot = slot_of(b"t");
    for value in VALUES {
        let (mut source, mut target) = (filled(value), World::new(2));
        let parts = parts_of(&source, &[slot], 1024);
        // The first megabyte of a string is not divided.
        let is_string = value.0.starts_with("setrange") || value.0.starts_with("setbit");
        let is_compact = value.0.starts_with("tdigest") || value.0.contains("intset");
        let longest = parts.iter().skip(is_string.into()).map(Vec::len).max().unwrap();
        assert!(longest < 70_000 && (parts.len() > 1 || is_compact), "{value:?}: {longest}");
        let mut staging = World::new(2);
        for (number, part) in parts.iter().enumerate() {
            staging.keyspace.load_part(part, &target.keyspace).unwrap();
            if number % (parts.len() / 4 + 1) == 0 {
                staging = staging.restored();
            }
        }
        target.keyspace.import_slots(&[slot], &staging.keyspace);
        assert_eq!(target.keyspace.digest(1, slot), source.keyspace.digest(1, slot), "{value:?}");
        assert_eq!(target.keyspace.volatile_len(1), source.keyspace.volatile_len(1), "{value:?}");
        // Its memory was counted part by part.
        for world in [&mut source, &mut target] {
            world.now_ms += 1_000_000_000;
            world.sweep(1000);
        }
        assert_eq!(target.keyspace.len(1), 0);
        assert_eq!(target.keyspace.data_bytes(), source.keyspace.data_bytes(), "{value:?}");
    }
}

#[test]
fn writes_between_the_parts_do_not_reach_them() {
    for value in VALUES {
        let (mut source, slot) = (filled(value), slot_of(b"t"));
        let (before, staging, heir) =
            (source.keyspace.digest(1, slot), Keyspace::new(2), Keyspace::new(2));
        let mut number = ELEMENTS;
        source.keyspace.pin_slots(&[slot]).write_parts(1024, &mut |part| {
            number += 1;
            source.words(&value.1.replace('#', &number.to_string()));
            staging.load_part(&part, &heir).is_ok()
        });
        assert_eq!(staging.digest(1, slot), before, "{value:?}");
    }
}

#[test]
fn random_values_arrive_in_the_smallest_parts() {
    let all: Vec<u16> = (0..SLOTS).collect();
    for seed in 1..4 {
        let (mut generator, mut source) = (Generator::new(seed), World::new(1));
        for turn in 0..3_000 {
            let made = if turn % 3 == 0 { generator.make_setup() } else { generator.make() };
            source.run(&made.args.iter().map(Vec::as_slice).collect::<Vec<_>>());
            if turn % 100 == 99 {
                let (staging, heir) = (Arc::new(Keyspace::new(1)), Keyspace::new(1));
                parts_of(&source, &all, 1)
                    .iter()
                    .for_each(|part| staging.load_part(part, &heir).unwrap());
                assert_eq!(
                    World::over(staging).all_digests(),
                    source.all_digests(),
                    "seed {seed}, turn {turn}"
                );
            }
        }
    }
}

#[test]
fn damaged_or_misplaced_parts_leave_a_keyspace_that_can_be_stored() {
    let mut random = Random::new(5);
    for value in VALUES {
        let parts = parts_of(&filled(value), &[slot_of(b"t")], 8192);
        for _ in 0..10 {
            let (staging, heir) = (World::new(2), Keyspace::new(2));
            for part in &parts {
                let mut part = if random.once_in(8) {
                    parts[random.below(parts.len())].clone()
                } else {
                    part.clone()
                };
                if random.once_in(4) {
                    let at = random.below(part.len());
                    part[at] = random.below(256) as u8;
                }
                if staging.keyspace.load_part(&part, &heir).is_err() {
                    break;
                }
            }
            assert_eq!(staging.restored().keyspace.len(1), staging.keyspace.len(1), "{value:?}");
        }
    }
}
