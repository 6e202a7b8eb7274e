//! Keyspace notifications that depend on time or on the number of keys. `compat-tests` compares
//! those of each command with Redis.

use std::time::{Duration, Instant};

use keyspace::events::{Classes, Event};
use keyspace::{Call, Clock, Observer, lookup};

use crate::world::World;

/// The notifications as text: name, database and key.
#[derive(Default)]
struct Notifications(Vec<String>);

impl Observer for Notifications {
    fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}

    fn notify(&mut self, event: Event<'_>) {
        self.0.push(format!("{} {}:{}", event.name, event.db, event.key.escape_ascii()));
    }
}

fn world() -> World {
    let world = World::new(3);
    world.keyspace.set_notification_classes(Classes::parse("KEA").expect("letters"));
    world
}

/// Runs a command in database 0 and returns its notifications.
fn notifications(world: &World, args: &[&[u8]]) -> Vec<String> {
    let call = Call { command: lookup(args).expect("a command"), args, db: 0 };
    let clock = Clock { now_ms: world.now_ms, seed: 1 };
    let mut notifications = Notifications::default();
    world.keyspace.write(&[call], clock, &mut notifications, &mut |_| {});
    notifications.0
}

#[test]
fn moving_an_expired_key_only_notifies_of_its_expiry() {
    let mut world = world();
    for args in [[&b"rename"[..], b"a", b"b"], [b"move", b"a", b"1"]] {
        world.words("set a 1 px 5");
        world.now_ms += 8;
        assert_eq!(notifications(&world, &args), ["expired 0:a"]);
    }
}

#[test]
fn copy_notifies_in_the_database_of_its_last_db_option() {
    let mut world = world();
    world.words("set a 1");
    let args: [&[u8]; 7] = [b"copy", b"a", b"b", b"db", b"1", b"db", b"2"];
    assert_eq!(notifications(&world, &args), ["copy_to 2:b"]);
}

/// As Redis 8.2 sends them.
#[test]
fn commands_on_expiring_fields_notify_as_in_redis() {
    let mut world = World::new(1);
    world.keyspace.set_notification_classes(Classes::parse("KEAn").expect("letters"));
    let mut check = |words: &str, wanted: &str| {
        let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        let events = notifications(&world, &args);
        assert_eq!(events.join(", ").replace(" 0:h", ""), wanted, "{words}");
        world.now_ms += 10;
    };
    check("hset h a 1 b 2 c 3", "new, hset");
    check("hexpire h 100 fields 2 a nope", "hexpire");
    check("hexpire h 100 nx fields 1 a", "");
    check("hpersist h fields 2 a b", "hpersist");
    check("hpersist h fields 2 a b", "");
    check("hexpire h 0 fields 2 a nope", "hdel");
    check("hexpire h 0 fields 2 b c", "hdel, del");
    check("hsetex h ex 10 fields 2 a 1 b 2", "new, hset, hexpire");
    check("hsetex h keepttl fields 1 a 1", "hset");
    check("hsetex h fnx ex 10 fields 1 a 1", "");
    check("hsetex h pxat 1 fields 1 a 1", "hset, hdel");
    check("hgetex h fields 1 b", "");
    check("hgetex h persist fields 1 b", "hpersist");
    check("hgetex h persist fields 1 b", "");
    check("hgetex h ex 10 fields 2 b nope", "hexpire");
    check("hgetex h pxat 1 fields 1 b", "hdel, del");
    check("hsetex h pxat 1 fields 1 a 1", "new, hset, hdel, del");
    check("hset h a 1 b 2 c 3", "new, hset");
    check("hgetdel h fields 2 a nope", "hdel");
    check("hgetdel h fields 1 nope", "");
    check("hpexpire h 5 fields 1 b", "hexpire");
    check("ringfort.expire h", "hexpired");
    check("hpexpire h 5 fields 1 c", "hexpire");
    check("ringfort.expire h", "hexpired, del");
}

/// The time of an MSET with `count` keys, and of a DEL after they have expired, with notifications.
fn costs(count: usize) -> [Duration; 2] {
    let mut world = world();
    let keys: Vec<String> = (0..count).map(|at| format!("k{at}")).collect();
    let time = |world: &World, args: &[&[u8]]| {
        let start = Instant::now();
        assert_eq!(notifications(world, args).len(), count);
        start.elapsed()
    };
    let pairs = keys.iter().flat_map(|key| [key.as_bytes(), b"v"]);
    let set = time(&world, &[&b"mset"[..]].into_iter().chain(pairs).collect::<Vec<&[u8]>>());
    for key in &keys {
        world.run(&[b"pexpire", key.as_bytes(), b"1"]);
    }
    world.now_ms += 2;
    let keys = keys.iter().map(String::as_bytes);
    let deleted = time(&world, &[&b"del"[..]].into_iter().chain(keys).collect::<Vec<&[u8]>>());
    [set, deleted]
}

/// Searching all previous keys for each key would take a thousand times as long for thirty times as
/// many.
#[test]
fn notifications_take_linear_time_in_the_number_of_keys() {
    const RATIO_MAX: u32 = 200;
    // A busy machine only makes a run slower.
    const TRIES: usize = 5;
    let few = costs(1_000);
    let is_linear =
        |_| few.into_iter().zip(costs(30_000)).all(|(few, many)| many < few * RATIO_MAX);
    assert!((0..TRIES).any(is_linear), "{:?} against {few:?}", costs(30_000));
}
