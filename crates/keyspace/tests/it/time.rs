//! Time never runs behind the last entry's. Expired keys are hidden, and deleted by the next write
//! to them.

use keyspace::{Call, Clock, lookup};
use resp::Reply;

use crate::world::{START_MS, World};

#[test]
fn time_never_runs_backwards() {
    let mut world = World::new(1);
    world.words("set a 1 px 100");
    world.now_ms += 101;
    world.words("set b 1");
    // A reader and a new leader whose clocks are behind.
    world.now_ms = START_MS;
    assert_eq!(world.words("get a"), Reply::Null);
    world.words("set c 1 px 100");
    assert_eq!(world.words("pttl c"), Reply::Integer(100));
    assert_eq!(world.keyspace.last_now_ms(), START_MS + 101);
}

#[test]
fn a_read_that_hides_an_expired_key_before_the_log_has_that_time_is_not_settled() {
    let mut world = World::new(1);
    world.words("set a 1 px 100");
    let is_settled = |world: &World, words: &[&[u8]]| {
        let call = Call { command: lookup(words).expect("a command"), args: words, db: 0 };
        world.keyspace.read(&[call], world.now_ms, &mut |_| {})
    };
    let reads: [&[&[u8]]; 4] =
        [&[b"get", b"a"], &[b"scan", b"0"], &[b"randomkey"], &[b"mget", b"b", b"a"]];
    assert!(reads.iter().all(|words| is_settled(&world, words)));
    world.now_ms += 101;
    for words in reads {
        assert!(!is_settled(&world, words), "{words:?}");
    }
    assert!(is_settled(&world, &[b"get", b"b"]), "it does not look at the key");

    // A script reads the key, too. Its entry moves the time forward, although the script writes
    // nothing.
    assert_eq!(world.words("eval_ro return(redis.call('get','a')) 1 a"), Reply::Null);
    assert_eq!(world.keyspace.last_now_ms(), world.now_ms);
    assert!(reads.iter().all(|words| is_settled(&world, words)));
}

#[test]
fn a_read_that_hides_an_expired_field_before_the_log_has_that_time_is_not_settled() {
    let mut world = World::new(1);
    world.words("hset h kept 1");
    world.words("hsetex h px 100 fields 1 f 1");
    let is_settled = |world: &World, words: &str| {
        let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        let call = Call { command: lookup(&args).expect("a command"), args: &args, db: 0 };
        world.keyspace.read(&[call], world.now_ms, &mut |_| {})
    };
    let reads = ["hget h f", "hlen h", "hgetall h", "hscan h 0", "httl h fields 1 f"];
    assert!(reads.iter().all(|words| is_settled(&world, words)));
    world.now_ms += 101;
    for words in reads {
        assert!(!is_settled(&world, words), "{words}");
    }
    assert!(is_settled(&world, "exists h"), "it does not look at the fields");
    world.words("ringfort.time");
    assert!(reads.iter().all(|words| is_settled(&world, words)));
}

#[test]
fn an_expired_key_is_never_deleted_without_notifying_watchers() {
    let mut world = World::new(1);
    for words in ["zadd a xx 2 m", "zadd a xx incr 2 m"] {
        world.words("zadd a 1 m");
        world.words("pexpire a 100");
        world.now_ms += 101;
        world.words(words);
        let is_told = world.touched.0.contains(&(0, b"a".to_vec()));
        assert_eq!(is_told, world.keyspace.volatile_len(0) == 0, "{words}");
    }
}

#[test]
fn a_write_to_an_expired_key_deletes_it_and_notifies_watchers() {
    let mut world = World::new(1);
    for words in ["del a", "set a 2", "append a x", "setrange a 0 x", "rename b a"] {
        world.words("set a 1 px 100");
        world.words("set b 1");
        world.now_ms += 101;
        assert_eq!(world.keyspace.volatile_len(0), 1);
        world.words(words);
        assert!(world.touched.0.contains(&(0, b"a".to_vec())), "{words}");
        assert_eq!(world.keyspace.volatile_len(0), 0, "{words}");
        world.words("del a");
    }
}

#[test]
fn an_expired_key_cannot_be_copied() {
    let mut world = World::new(1);
    world.words("set a 1 px 100");
    world.now_ms += 101;
    assert_eq!(world.words("copy a b"), Reply::Integer(0));
    assert_eq!(world.words("exists a b"), Reply::Integer(0));
}

#[test]
fn the_expiry_cycle_finds_every_expired_key_in_steps() {
    let mut world = World::new(2);
    for db in 0..2 {
        world.db = db;
        for n in 0..50 {
            world.words(&format!("set k{n} 1 px {}", 10 + n));
            world.words(&format!("set {{t}}{n} 1 px {}", 10 + n));
        }
        world.words("set stays 1");
    }
    assert!(world.sweep(7).is_empty());
    for _ in 0..30 {
        world.now_ms += 2;
        world.sweep(7);
    }
    // From the slot with many keys each round deletes up to seven, and finally all of them.
    while !world.sweep(7).is_empty() {}
    assert_eq!((world.keyspace.len(0), world.keyspace.len(1)), (1, 1));
    assert_eq!(world.keyspace.volatile_len(0), 0);
}

#[test]
fn keys_that_last_do_not_delay_the_search_for_expired_ones() {
    for (tag, lasting) in [("", ""), ("{t}", ""), ("", " ex 9999"), ("{t}", " ex 9999")] {
        let mut world = World::new(1);
        for n in 0..100_000 {
            world.words(&format!("set {tag}{n} 1{lasting}"));
            // While the tables grow and split.
            if n % 200 == 0 {
                world.words(&format!("set {tag}over{n} 1 px 5000"));
            }
        }
        world.now_ms += 6_000;
        let mut found = Vec::new();
        assert!(
            world.keyspace.expired(world.now_ms, 1_000, &|_| true, &mut found),
            "{tag}{lasting}"
        );
        assert_eq!(found.len(), 500, "{tag}{lasting}");
    }
}

#[test]
fn the_expiry_cycle_checks_a_large_slot_in_parts() {
    let mut world = World::new(1);
    for n in 0..9_000 {
        world.words(&format!("set {{t}}{n} 1 px 1"));
    }
    world.now_ms += 2;
    let mut found = Vec::new();
    let search = |world: &World, found: &mut _| {
        world.keyspace.expired(world.now_ms, 5_000, &|_| true, found)
    };
    assert!(!search(&world, &mut found));
    world.words("set other 1 px 1");
    world.words("set {t}later 1 px 50");
    world.now_ms += 2;
    assert!(search(&world, &mut found));
    assert_eq!((found.len(), &found[5_000].key[..]), (9_001, &b"other"[..]), "others do not wait");

    assert_eq!(world.sweep(1_000).len(), 9_001);
    assert!(search(&world, &mut Vec::new()), "the slot is not searched for ever");
    world.now_ms += 50;
    assert_eq!(world.sweep(1_000).len(), 1, "a key that came during a pass is not forgotten");
}

#[test]
fn every_expired_key_is_found_while_tables_grow_and_shrink() {
    let (mut world, mut random) = (World::new(1), fastrand::Rng::with_seed(1));
    let mut expiries = std::collections::BTreeMap::new();
    for round in 0..60 {
        for _ in 0..if round < 30 { 900 } else { 20 } {
            let key = format!("{{{}}}{}", random.u8(..2), random.u32(..30_000));
            let life_ms = random.u64(1..60_000);
            let has_life = match random.u8(..4) {
                0 => world.words(&format!("set {key} 1")) == Reply::Null,
                1 => world.words(&format!("pexpire {key} {life_ms}")) == Reply::Integer(1),
                _ => world.words(&format!("set {key} 1 px {life_ms}")) == Reply::OK,
            };
            match has_life {
                true => expiries.insert(key, world.now_ms + life_ms),
                false => expiries.remove(&key),
            };
        }
        world.now_ms += random.u64(..4_000);
        let expired = expiries.extract_if(.., |_, at_ms| *at_ms < world.now_ms).count();
        assert_eq!(world.sweep(300).len(), expired, "round {round}");
    }
}

#[test]
fn writes_of_one_entry_continue_its_random_numbers() {
    let mut world = World::new(1);
    for n in 0..64 {
        world.words(&format!("set k{n} 1"));
    }
    let command = lookup(&[b"randomkey"]).unwrap();
    let args: [&[u8]; 1] = [b"randomkey"];
    let mut drawn = Vec::new();
    for _ in 0..8 {
        let clock = Clock { now_ms: START_MS, seed: 99 };
        let calls = [Call { command, args: &args, db: 0 }];
        world.keyspace.write(&calls, clock, &mut world.touched, &mut |reply| {
            drawn.push(reply.into_owned());
        });
    }
    assert!(drawn.iter().any(|key| *key != drawn[0]));
}
