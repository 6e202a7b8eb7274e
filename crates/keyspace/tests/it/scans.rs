//! SCAN and its variants return everything that exists during the whole iteration, and nothing
//! twice; RANDOMKEY is nearly uniform.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use resp::Reply;

use crate::world::World;

/// One SCAN: the next cursor, and the keys.
fn scan(world: &mut World, cursor: u64, count: usize) -> (u64, Vec<String>) {
    scan_with(world, "scan", cursor, count)
}

/// The same for `hscan key` and so on.
fn scan_with(world: &mut World, command: &str, cursor: u64, count: usize) -> (u64, Vec<String>) {
    let Reply::Array(parts) = world.words(&format!("{command} {cursor} count {count}")) else {
        panic!("SCAN answers an array")
    };
    let text = |reply: &Reply<'_>| match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::BulkInteger(number) => number.to_string(),
        other => panic!("{other:?}"),
    };
    let Reply::Array(keys) = &parts[1] else { panic!("SCAN answers an array of keys") };
    (text(&parts[0]).parse().expect("the cursor is a number"), keys.iter().map(text).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn scan_visits_every_remaining_key_while_tables_grow_and_shrink(
        stay in 1..300_u32,
        tagged: bool,
        waves in prop::collection::vec((any::<bool>(), 1..400_u32), 1..8),
        count in 1..40_usize,
    ) {
        let tag = if tagged { "{t}" } else { "" };
        let mut world = World::new(1);
        for n in 0..stay {
            world.words(&format!("set {tag}stay:{n} 1"));
        }
        let mut seen = BTreeSet::new();
        let (mut cursor, mut wave) = (0, 0);
        loop {
            let (next, keys) = scan(&mut world, cursor, count);
            seen.extend(keys.into_iter().filter(|key| key.contains("stay")));
            prop_assert!(next == 0 || next > cursor, "the cursor only rises");
            cursor = next;
            if cursor == 0 {
                break;
            }
            let (grow, size) = waves[wave % waves.len()];
            wave += 1;
            for n in 0..size {
                let verb = if grow { "incr" } else { "del" };
                world.words(&format!("{verb} {tag}other:{n}"));
            }
        }
        prop_assert_eq!(seen.len(), stay as usize);
    }
}

/// How to add, remove and scan elements of each kind of collection, and keys. `{}` is the element.
const KINDS: [[&str; 3]; 4] = [
    ["sadd k {}", "srem k {}", "sscan k"],
    ["hset k {} v", "hdel k {}", "hscan k"],
    ["zadd k 1 {}", "zrem k {}", "zscan k"],
    ["set {} v", "del {}", "scan"],
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// redis-server 8.2.3 returns no element twice either, as long as its table is not resized.
    #[test]
    fn a_scan_repeats_nothing_while_elements_are_removed_and_added(
        kind in prop::sample::select(&KINDS[..]),
        size in 600..1500_u32,
        count in 1..60_usize,
        changes in prop::collection::vec((any::<bool>(), any::<u32>()), 1..200),
        changes_per_step in 0..20_usize,
    ) {
        let [add, remove, command] = kind;
        let mut world = World::new(1);
        let change = |world: &mut World, how: &str, name: &str| {
            world.words(&how.replace("{}", name));
        };
        (0..size).for_each(|n| change(&mut world, add, &format!("e{n}")));
        let mut stayed: BTreeSet<String> = (0..size).map(|n| format!("e{n}")).collect();
        let mut changes = changes.into_iter().cycle().enumerate();
        let (mut cursor, mut returned) = (0, BTreeMap::<String, u32>::new());
        loop {
            let (next, found) = scan_with(&mut world, command, cursor, count);
            for name in found.into_iter().filter(|name| name.starts_with('e')) {
                *returned.entry(name).or_default() += 1;
            }
            cursor = next;
            if cursor == 0 {
                break;
            }
            world.now_ms += 1;
            for (at, (adds, pick)) in changes.by_ref().take(changes_per_step) {
                if adds {
                    change(&mut world, add, &format!("new{at}"));
                } else {
                    let name = format!("e{}", (pick as usize + at * 7) % size as usize);
                    change(&mut world, remove, &name);
                    stayed.remove(&name);
                }
            }
        }
        for name in &stayed {
            prop_assert_eq!(returned.get(name), Some(&1), "{} {}", command, name);
        }
    }
}

#[test]
fn a_scan_step_visits_about_count_keys() {
    let mut world = World::new(1);
    for n in 0..1_000 {
        world.words(&format!("set {{t}}{n} 1"));
    }
    let (mut cursor, mut steps) = (0, 0);
    loop {
        let (next, keys) = scan(&mut world, cursor, 10);
        assert!(keys.len() <= 12);
        steps += 1;
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    assert!((95..=101).contains(&steps), "{steps}");
}

#[test]
fn scan_accepts_any_cursor() {
    let mut world = World::new(1);
    world.words("mset a 1 b 2 c 3");
    for cursor in [1, 1 << 32, 16_383 << 32, 16_384 << 32, u64::MAX, u64::from(u32::MAX)] {
        let (next, _) = scan(&mut world, cursor, 10);
        assert_eq!(next, 0);
    }
}

#[test]
fn randomkey_returns_all_keys_about_equally_often() {
    for tag in ["", "{t}"] {
        let mut world = World::new(1);
        for n in 0..100 {
            world.words(&format!("set {tag}{n} 1"));
        }
        let mut drawn: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
        for _ in 0..20_000 {
            let Reply::Bulk(key) = world.words("randomkey") else { panic!("there are keys") };
            *drawn.entry(key.into_owned()).or_default() += 1;
        }
        assert_eq!(drawn.len(), 100);
        // 200 on average. In a slot with many keys, the windows make some keys more likely than
        // others.
        assert!(drawn.values().all(|count| (60..600).contains(count)), "{drawn:?}");
    }
}

#[test]
fn randomkey_does_not_return_expired_keys() {
    let mut world = World::new(1);
    for n in 0..300 {
        world.words(&format!("set {n} 1 px 1"));
    }
    world.words("set alive 1");
    world.now_ms += 2;
    for _ in 0..5 {
        assert_eq!(world.words("randomkey"), Reply::Bulk(b"alive".into()));
    }
    world.words("del alive");
    assert_eq!(world.words("randomkey"), Reply::Null);
}
