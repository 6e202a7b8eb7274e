//! Applies one log of random calls to replicas with different histories: all must give the same
//! replies and the same state. And no log entry may make applying it panic.
//!
//! Set `KEYSPACE_SEED` for another log, and `KEYSPACE_CALLS` for its length.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use keyspace::slot::{SLOTS, slot_of};
use resp::{Protocol, Reply};

use crate::generator::{GeneratedCall, Generator, commands};
use crate::world::World;

const DATABASES: u8 = 2;

/// The default seed.
const SEED: u64 = 1;

/// The default length: every command is called about thirty times.
const CALLS: u64 = 6_000;

/// The maximum number of calls in an entry.
const ENTRY_CALLS_MAX: usize = 12;

fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}

/// The seed and the number of calls. Prints the seed, which shows up if the test fails.
fn settings() -> (u64, u64) {
    let seed = number_from("KEYSPACE_SEED").unwrap_or(SEED);
    println!("KEYSPACE_SEED={seed} chooses this log");
    (seed, number_from("KEYSPACE_CALLS").unwrap_or(CALLS))
}

/// Prints the current entry if the test panics.
struct PrintOnPanic(Vec<String>);

impl PrintOnPanic {
    fn of(made: &[GeneratedCall]) -> PrintOnPanic {
        let words = |made: &GeneratedCall| {
            let words = made.args.iter().map(|arg| format!("\"{}\"", arg.escape_ascii()));
            words.collect::<Vec<String>>().join(" ")
        };
        PrintOnPanic(made.iter().map(words).collect())
    }
}

impl Drop for PrintOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("in the entry of\n{}", self.0.join("\n"));
        }
    }
}

fn bytes(reply: &Reply<'_>) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    reply.encode(Protocol::Resp3, &mut bytes);
    bytes.to_vec()
}

fn requests(made: &[GeneratedCall]) -> Vec<Vec<Vec<u8>>> {
    made.iter().map(|made| made.args.clone()).collect()
}

/// Whether replicas may reply differently: the size of a value depends on its spare capacity.
fn is_local(made: &GeneratedCall) -> bool {
    made.named.name() == "memory|usage"
}

/// Adds and deletes other keys in the slots of the log's keys, which changes the capacity of their
/// tables.
fn change_table_capacities(world: &mut World, random: u64) {
    let (entries, db) = (world.entries, world.db);
    // Use seeds that no entry of the log has.
    world.entries = u64::MAX / 2 + random % 1_000_000;
    for db in 0..DATABASES {
        world.db = db;
        let names: Vec<String> = Generator::keys()
            .take(1 + random as usize % 8)
            .flat_map(|key| (0..random % 60).map(move |n| format!("{{{}}}:other:{n}", tag(key))))
            .collect();
        for name in &names {
            world.run(&[b"sadd", name.as_bytes(), b"1", b"a member"]);
        }
        for names in names.chunks(20) {
            let mut words: Vec<&[u8]> = vec![b"del"];
            words.extend(names.iter().map(|name| name.as_bytes()));
            world.run(&words);
        }
    }
    (world.entries, world.db) = (entries, db);
}

/// The part of a key that determines its slot.
fn tag(key: &str) -> &str {
    key.strip_prefix('{').and_then(|rest| rest.split('}').next()).unwrap_or(key)
}

fn digests(world: &World, slots: impl Iterator<Item = u16> + Clone) -> Vec<u64> {
    let of_db = |db| {
        let digests = slots.clone().map(move |slot| world.keyspace.digest(db, slot));
        digests.chain([world.keyspace.len(db) as u64, world.keyspace.volatile_len(db) as u64])
    };
    (0..DATABASES).flat_map(of_db).collect()
}

/// What a log covered. Without this check, a log with nothing but errors would pass.
#[derive(Default)]
struct Coverage {
    answered: BTreeMap<String, u32>,
    encodings: BTreeSet<Vec<u8>>,
}

impl Coverage {
    fn note(&mut self, made: &GeneratedCall, reply: &Reply<'_>) {
        if matches!(reply, Reply::Error(_)) {
            return;
        }
        *self.answered.entry(made.named.name()).or_default() += 1;
    }

    fn note_encodings(&mut self, world: &mut World) {
        for key in Generator::keys() {
            if let Reply::Bulk(encoding) = world.run(&[b"object", b"encoding", key.as_bytes()]) {
                self.encodings.insert(encoding.into_owned());
            }
        }
    }

    /// Commands that only returned errors, and encodings that never occurred.
    fn missing(&self) -> Vec<String> {
        let all: Vec<String> = commands().iter().map(|named| named.name()).collect();
        let refused = all.into_iter().filter(|name| {
            !self.answered.contains_key(name) && !ONLY_OUTSIDE_A_LOG.contains(&name.as_str())
        });
        let encodings = ENCODINGS.iter().map(|name| (*name).to_owned());
        let absent = encodings.filter(|name| !self.encodings.contains(name.as_bytes()));
        refused.chain(absent).collect()
    }
}

/// These return an error in a log: they need a running script, or are parts of a search.
const ONLY_OUTSIDE_A_LOG: [&str; 5] =
    ["script|kill", "function|kill", "ringfort.search", "ringfort.search-all", "ringfort.cursor"];

/// All encodings, as in OBJECT ENCODING.
const ENCODINGS: [&str; 9] =
    ["int", "embstr", "raw", "listpack", "quicklist", "intset", "hashtable", "skiplist", "stream"];

#[test]
fn replicas_stay_equal_through_a_random_log() {
    let (seed, calls) = settings();
    let mut generator = Generator::new(seed);
    let mut replicas = [(); 3].map(|()| World::new(DATABASES));
    let mut slots: Vec<u16> = Generator::keys().map(|key| slot_of(key.as_bytes())).collect();
    slots.sort_unstable();
    slots.dedup();
    let mut coverage = Coverage::default();
    let (mut called, mut entries) = (0, 0);
    // A log of the default length continues until it has covered everything.
    let whole = calls >= CALLS;
    while called < calls || (whole && !coverage.missing().is_empty() && called < 10 * calls) {
        let len = 1 + generator.random.below(ENTRY_CALLS_MAX);
        let mut made: Vec<GeneratedCall> = (0..len).map(|_| generator.make()).collect();
        made.insert(0, generator.make_setup());
        let _on_panic = PrintOnPanic::of(&made);
        let requests = requests(&made);
        let db = u8::from(generator.random.once_in(4));
        let pause_ms = generator.random.below(40) as u64;
        let answers = replicas.each_mut().map(|replica| {
            replica.db = db;
            replica.now_ms += pause_ms;
            let answers = replica.entry(&requests);
            // A flush reports its keys in an unspecified order, which clients cannot see.
            replica.touched.0.sort();
            answers
        });
        for (index, made) in made.iter().enumerate() {
            coverage.note(made, &answers[0][index]);
            let [plain, restored, churned] =
                answers.each_ref().map(|answers| bytes(&answers[index]));
            if !is_local(made) {
                assert_eq!(plain.escape_ascii().to_string(), restored.escape_ascii().to_string());
                assert_eq!(plain.escape_ascii().to_string(), churned.escape_ascii().to_string());
            }
            if let ("dump", Reply::Bulk(payload)) = (made.named.words[0], &answers[0][index]) {
                generator.payloads.push(payload.to_vec());
            }
        }
        let [plain, restored, churned] = replicas.each_ref().map(|replica| &replica.touched);
        assert_eq!((plain, plain), (restored, churned));
        let [plain, restored, churned] =
            replicas.each_ref().map(|replica| digests(replica, slots.iter().copied()));
        assert_eq!((&plain, &plain), (&restored, &churned));
        coverage.note_encodings(&mut replicas[0]);
        change_table_capacities(&mut replicas[2], generator.random.bits());
        if generator.random.once_in(12) {
            let from = generator.random.below(3);
            replicas[1] = replicas[from].restored();
        }
        called += len as u64;
        entries += 1;
    }
    let [plain, restored, churned] = replicas.each_ref().map(|replica| digests(replica, 0..SLOTS));
    assert_eq!((&plain, &plain), (&restored, &churned));
    println!("{called} calls in {entries} entries");
    if whole {
        assert_eq!(coverage.missing(), [""; 0], "returned only errors, or never occurred");
    }
}

#[test]
fn applying_random_entries_never_panics() {
    let (seed, calls) = settings();
    let mut generator = Generator::new(!seed);
    let mut world = World::new(DATABASES);
    let mut pin = None;
    for _ in 0..calls {
        // Half of the calls are valid, so that the others find keys to work on.
        let made = match generator.random.below(8) {
            0 => generator.make_setup(),
            1..4 => generator.make(),
            _ => generator.make_mutated(),
        };
        let on_panic = PrintOnPanic::of(std::slice::from_ref(&made));
        world.db = generator.random.below(2) as u8;
        world.now_ms += generator.random.below(40) as u64;
        let args: Vec<&[u8]> = made.args.iter().map(Vec::as_slice).collect();
        let reply = world.run(&args);
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let mut bytes = BytesMut::new();
            reply.encode(protocol, &mut bytes);
            assert!(bytes.ends_with(b"\r\n"));
        }
        if let ("dump", Reply::Bulk(payload)) = (made.named.words[0], reply) {
            generator.payloads.push(payload.into_owned());
        }
        drop(on_panic);
        // From time to time a pin is open, so that writes must save copies for it.
        if generator.random.once_in(50) {
            pin = (pin.is_none()).then(|| world.keyspace.pin(None));
        }
        if generator.random.once_in(500) {
            world = world.restored();
            pin = None;
        }
    }
    drop(pin);
}

/// Found by a random log: after SWAPDB, the key was in a database without allocated slots.
#[test]
fn a_write_after_swapdb_in_one_entry_may_be_the_first_in_its_database() {
    let mut world = World::new(3);
    let answers =
        world.block(&["swapdb 0 1", "set k v", "swapdb 1 2", "get k", "swapdb 0 1", "incr n"]);
    assert!(!answers.iter().any(|answer| matches!(answer, Reply::Error(_))), "{answers:?}");
    assert_eq!(world.words("dbsize"), Reply::Integer(1));
}
