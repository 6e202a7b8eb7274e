//! Hashes against a model, while limits change the encodings under them and fields expire.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use resp::Reply;

use crate::generator::Random;
use crate::reply::{bytes, scanned, sorted, strings};
use crate::world::World;

type Fields = BTreeMap<Vec<u8>, Vec<u8>>;
type Model = BTreeMap<String, BTreeMap<Vec<u8>, Field>>;

#[derive(Clone, Debug, PartialEq)]
struct Field {
    value: Vec<u8>,
    expires_at_ms: Option<u64>,
}

impl Field {
    fn new(value: &str) -> Field {
        Field { value: value.as_bytes().to_vec(), expires_at_ms: None }
    }
}

const KEYS: [&str; 3] = ["a", "b", "c"];
const PROBES: [&str; 5] = ["f1", "7", "07", "", "none"];

#[derive(Clone, Debug)]
enum Step {
    Limits(usize, usize),
    Set(&'static str, &'static str, Vec<(String, String)>),
    SetNew(&'static str, String, String),
    Delete(&'static str, Vec<String>),
    Count(&'static str, String, i64),
    Copy(&'static str, &'static str),
    Look(&'static str, i64),
    Expire(&'static str, u64, Vec<String>),
    Persist(&'static str, Vec<String>),
    SetExpiring(&'static str, Option<u64>, Vec<(String, String)>),
    Wait(u64),
    Sweep,
}

fn key() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&KEYS[..])
}

fn string() -> impl Strategy<Value = String> {
    prop_oneof![
        4 => "f[0-9]",
        3 => (0..20_i64).prop_map(|number| number.to_string()),
        1 => prop::sample::select(vec!["", "07", "-0", "-5000000000", "9223372036854775807",
            "9223372036854775808", "3.5", "a rather long string, for one"]).prop_map(str::to_owned),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let verb = prop::sample::select(vec!["hset", "hmset"]);
    let pairs = || prop::collection::vec((string(), string()), 1..5);
    let fields = || prop::collection::vec(string(), 1..6);
    prop_oneof![
        1 => (0..9_usize, 0..12_usize).prop_map(|(entries, value)| Step::Limits(entries, value)),
        6 => (verb, key(), pairs()).prop_map(|(verb, key, pairs)| Step::Set(verb, key, pairs)),
        2 => (key(), string(), string()).prop_map(|(key, field, value)| Step::SetNew(key, field, value)),
        3 => (key(), fields()).prop_map(|(key, fields)| Step::Delete(key, fields)),
        3 => (key(), 0..30_u64, fields())
            .prop_map(|(key, ms, fields)| Step::Expire(key, ms, fields)),
        1 => (key(), fields()).prop_map(|(key, fields)| Step::Persist(key, fields)),
        2 => (key(), prop::option::of(0..30_u64), pairs())
            .prop_map(|(key, ms, pairs)| Step::SetExpiring(key, ms, pairs)),
        3 => (1..20_u64).prop_map(Step::Wait),
        1 => Just(Step::Sweep),
        2 => (key(), string(), prop_oneof![-20..20_i64, any::<i64>()])
            .prop_map(|(key, field, by)| Step::Count(key, field, by)),
        1 => (key(), key()).prop_map(|(from, to)| Step::Copy(from, to)),
        3 => (key(), -9..9_i64).prop_map(|(key, count)| Step::Look(key, count)),
    ]
}

fn run(world: &mut World, words: &[&str]) -> Reply<'static> {
    let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    world.run(&args)
}

fn fields(model: &Model, key: &str) -> Fields {
    let fields = model.get(key).into_iter().flatten();
    fields.map(|(name, field)| (name.clone(), field.value.clone())).collect()
}

fn integer(number: usize) -> Reply<'static> {
    Reply::Integer(number as i64)
}

/// Groups a flat list into pairs.
fn paired(strings: Vec<Vec<u8>>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (pairs, []) = strings.as_chunks::<2>() else { panic!("{strings:?} are not pairs") };
    pairs.iter().cloned().map(|[field, value]| (field, value)).collect()
}

fn take(world: &mut World, model: &mut Model, step: &Step) {
    match step {
        Step::Limits(entries, value) => {
            let line = format!(
                "ringfort.limits hash-max-listpack-entries {entries} hash-max-listpack-value {value}"
            );
            assert_eq!(world.words(&line), Reply::OK);
        }
        Step::Set(verb, key, pairs) => {
            let hash = model.entry((*key).to_owned()).or_default();
            let before = hash.len();
            let mut words = vec![*verb, *key];
            for (field, value) in pairs {
                hash.insert(field.as_bytes().to_vec(), Field::new(value));
                words.extend([field.as_str(), value.as_str()]);
            }
            let created = integer(hash.len() - before);
            let expected = if *verb == "hset" { created } else { Reply::OK };
            assert_eq!(run(world, &words), expected);
        }
        Step::SetNew(key, field, value) => {
            let hash = model.entry((*key).to_owned()).or_default();
            let is_new = !hash.contains_key(field.as_bytes());
            hash.entry(field.as_bytes().to_vec()).or_insert(Field::new(value));
            assert_eq!(run(world, &["hsetnx", key, field, value]), integer(is_new.into()));
        }
        Step::Delete(key, fields) => {
            let hash = model.entry((*key).to_owned()).or_default();
            let deleted = fields.iter().filter(|field| hash.remove(field.as_bytes()).is_some());
            let deleted = integer(deleted.count());
            let mut words = vec!["hdel", *key];
            words.extend(fields.iter().map(String::as_str));
            assert_eq!(run(world, &words), deleted);
        }
        Step::Count(key, field, by) => count(world, model, key, field, *by),
        Step::Copy(from, to) => {
            // A hash of which all fields have expired still exists.
            world.sweep(2);
            let copied = from != to && model.contains_key(*from);
            if copied {
                model.insert((*to).to_owned(), model[*from].clone());
            }
            let reply = run(world, &["copy", from, to, "replace"]);
            assert!(from == to || reply == integer(copied.into()));
        }
        Step::Look(key, count) => look(world, model, key, *count),
        Step::Expire(key, ms, fields) => expire(world, model, key, *ms, fields),
        Step::Persist(key, fields) => persist(world, model, key, fields),
        Step::SetExpiring(key, ms, pairs) => set_expiring(world, model, key, *ms, pairs),
        Step::Wait(ms) => {
            world.now_ms += ms;
            let is_live = |_: &Vec<u8>, field: &mut Field| {
                field.expires_at_ms.is_none_or(|time| time >= world.now_ms)
            };
            model.values_mut().for_each(|hash| hash.retain(is_live));
        }
        Step::Sweep => drop(world.sweep(2)),
    }
    model.retain(|_, hash| !hash.is_empty());
}

/// A call that ends with a list of fields.
fn run_on_fields(world: &mut World, start: &[&str], fields: &[String]) -> Reply<'static> {
    let count = fields.len().to_string();
    let mut words = start.to_vec();
    words.extend(["fields", &count]);
    words.extend(fields.iter().map(String::as_str));
    run(world, &words)
}

fn expire(world: &mut World, model: &mut Model, key: &str, ms: u64, fields: &[String]) {
    let hash = model.entry(key.to_owned()).or_default();
    let now_ms = world.now_ms;
    let mut reply = |field: &String| match hash.get_mut(field.as_bytes()) {
        None => Reply::Integer(-2),
        Some(_) if ms == 0 => {
            hash.remove(field.as_bytes());
            Reply::Integer(2)
        }
        Some(field) => {
            field.expires_at_ms = Some(now_ms + ms);
            Reply::Integer(1)
        }
    };
    let expected = Reply::Array(fields.iter().map(&mut reply).collect());
    assert_eq!(run_on_fields(world, &["hpexpire", key, &ms.to_string()], fields), expected);
}

fn persist(world: &mut World, model: &mut Model, key: &str, fields: &[String]) {
    let hash = model.entry(key.to_owned()).or_default();
    let mut reply = |field: &String| {
        let expiry = hash.get_mut(field.as_bytes()).map(|field| field.expires_at_ms.take());
        Reply::Integer(expiry.map_or(-2, |expiry| if expiry.is_some() { 1 } else { -1 }))
    };
    let expected = Reply::Array(fields.iter().map(&mut reply).collect());
    assert_eq!(run_on_fields(world, &["hpersist", key], fields), expected);
}

/// Without a time, fields keep theirs.
fn set_expiring(
    world: &mut World,
    model: &mut Model,
    key: &str,
    ms: Option<u64>,
    pairs: &[(String, String)],
) {
    let hash = model.entry(key.to_owned()).or_default();
    let time = ms.map(|ms| ms.to_string());
    let count = pairs.len().to_string();
    let mut words = vec!["hsetex", key];
    match &time {
        Some(time) => words.extend(["px", time]),
        None => words.push("keepttl"),
    }
    words.extend(["fields", &count]);
    for (name, value) in pairs {
        words.extend([name.as_str(), value]);
        let before = hash.remove(name.as_bytes()).and_then(|field| field.expires_at_ms);
        let expires_at_ms = ms.map_or(before, |ms| Some(world.now_ms + ms));
        if ms != Some(0) {
            hash.insert(name.as_bytes().to_vec(), Field { expires_at_ms, ..Field::new(value) });
        }
    }
    assert_eq!(run(world, &words), Reply::Integer(1));
}

fn count(world: &mut World, model: &mut Model, key: &str, field: &str, by: i64) {
    let hash = model.entry(key.to_owned()).or_default();
    let before = hash.get(field.as_bytes()).map(|field| String::from_utf8_lossy(&field.value));
    let number = before.map_or(Some(0), |text| {
        text.parse().ok().filter(|number: &i64| number.to_string() == text)
    });
    let reply = run(world, &["hincrby", key, field, &by.to_string()]);
    match number.map(|number| number.checked_add(by)) {
        None => assert_eq!(reply, Reply::error("ERR hash value is not an integer")),
        Some(None) => {
            assert_eq!(reply, Reply::error("ERR increment or decrement would overflow"));
        }
        Some(Some(sum)) => {
            // The field keeps its expiry.
            hash.entry(field.as_bytes().to_vec()).or_insert(Field::new("")).value =
                sum.to_string().into_bytes();
            assert_eq!(reply, Reply::Integer(sum));
        }
    }
}

fn look(world: &mut World, model: &Model, key: &str, count: i64) {
    let hash = fields(model, key);
    assert_eq!(Fields::from_iter(paired(strings(&run(world, &["hgetall", key])))), hash);
    assert_eq!(run(world, &["hlen", key]), integer(hash.len()));
    let words = ["hrandfield", key, &count.to_string()];
    let drawn = strings(&run(world, &words));
    assert!(drawn.iter().all(|field| hash.contains_key(field)));
    let pairs = paired(strings(&run(world, &[words[0], key, words[2], "withvalues"])));
    assert!(pairs.iter().all(|(field, value)| hash.get(field) == Some(value)));
    assert_eq!(pairs.len(), drawn.len());
    if count >= 0 {
        let distinct: BTreeSet<_> = drawn.iter().collect();
        assert_eq!((distinct.len(), drawn.len()), (drawn.len(), hash.len().min(count as usize)));
    } else if !hash.is_empty() {
        assert_eq!(drawn.len() as i64, -count);
    }
}

fn check(world: &mut World, model: &Model) {
    for key in KEYS {
        let hash = fields(model, key);
        let all = Fields::from_iter(paired(strings(&run(world, &["hgetall", key]))));
        assert_eq!(all, hash);
        assert_eq!(run(world, &["exists", key]), integer(usize::from(!hash.is_empty())));
        assert_eq!(run(world, &["hlen", key]), integer(hash.len()));
        assert_eq!(sorted(&run(world, &["hkeys", key])), Vec::from_iter(hash.keys().cloned()));
        let mut values = Vec::from_iter(hash.values().cloned());
        values.sort();
        assert_eq!(sorted(&run(world, &["hvals", key])), values);
        let (cursor, found) = scanned(&run(world, &["hscan", key, "0", "count", "100"]));
        assert_eq!((cursor, Fields::from_iter(paired(found))), (0, hash.clone()));
        for probe in PROBES {
            let value = hash.get(probe.as_bytes());
            let reply = run(world, &["hget", key, probe]);
            assert_eq!((reply != Reply::Null).then(|| bytes(&reply)).as_ref(), value);
            let len = integer(value.map_or(0, Vec::len));
            assert_eq!(run(world, &["hstrlen", key, probe]), len);
            let exists = integer(value.is_some().into());
            assert_eq!(run(world, &["hexists", key, probe]), exists);
            let field = model.get(key).and_then(|hash| hash.get(probe.as_bytes()));
            let expiry = field.map_or(-2, |field| field.expires_at_ms.map_or(-1, |at| at as i64));
            let reply = run(world, &["hpexpiretime", key, "fields", "1", probe]);
            assert_eq!(reply, Reply::Array(vec![Reply::Integer(expiry)]));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn hashes_agree_with_the_model_in_every_encoding(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let (mut world, mut model) = (World::new(1), Model::new());
        for step in &steps {
            take(&mut world, &mut model, step);
        }
        while !world.sweep(2).is_empty() {}
        check(&mut world, &model);
        let expire = |hash: &&BTreeMap<Vec<u8>, Field>| {
            hash.values().any(|field| field.expires_at_ms.is_some())
        };
        prop_assert_eq!(world.keyspace.hashes_with_expiries(0), model.values().filter(expire).count());
        // A checkpoint must preserve the order of fields.
        let mut copy = world.restored();
        check(&mut copy, &model);
        for key in KEYS {
            prop_assert_eq!(run(&mut world, &["hgetall", key]), run(&mut copy, &["hgetall", key]));
        }
        prop_assert_eq!(world.digests(), copy.digests());
        prop_assert_eq!(copy.keyspace.hashes_with_expiries(0), world.keyspace.hashes_with_expiries(0));
    }
}

/// So many expiring fields that a tree orders them.
#[test]
fn many_fields_expire_in_order_while_others_change() {
    let (mut world, mut random) = (World::new(1), Random::new(7));
    let mut expiries: BTreeMap<String, Option<u64>> = BTreeMap::new();
    for step in 0..6_000 {
        let field = format!("f{}", random.below(700));
        let time = world.now_ms + 1 + random.below(400) as u64;
        match random.below(9) {
            0..4 => {
                let words = format!("hsetex h pxat {time} fields 1 {field} {step}");
                assert_eq!(world.words(&words), Reply::Integer(1));
                expiries.insert(field, Some(time));
            }
            4 => {
                world.words(&format!("hset h {field} {step}"));
                expiries.insert(field, None);
            }
            5 => {
                let deleted = world.words(&format!("hdel h {field}"));
                assert_eq!(deleted, integer(expiries.remove(&field).is_some().into()));
            }
            6 => {
                world.words(&format!("hpexpireat h {time} fields 1 {field}"));
                expiries.entry(field).and_modify(|expiry| *expiry = Some(time));
            }
            7 => {
                world.words(&format!("hpersist h fields 1 {field}"));
                expiries.entry(field).and_modify(|expiry| *expiry = None);
            }
            _ => {
                world.now_ms += random.below(3) as u64;
                expiries.retain(|_, expiry| expiry.is_none_or(|time| time >= world.now_ms));
                if random.once_in(4) {
                    world.sweep(5);
                }
            }
        }
        assert_eq!(world.words("hlen h"), integer(expiries.len()));
        if step % 100 == 0 {
            let names: Vec<Vec<u8>> =
                expiries.keys().map(|name| name.clone().into_bytes()).collect();
            assert_eq!(sorted(&world.words("hkeys h")), names);
            assert_eq!(sorted(&world.words("hrandfield h 1000")), names);
            let mut restored = world.restored();
            assert_eq!(restored.digests(), world.digests());
            assert_eq!(restored.words("hkeys h"), world.words("hkeys h"));
        }
    }
    // Persistent fields stay, and the index of expiries is empty.
    world.now_ms += 1_000;
    while !world.sweep(1_000).is_empty() {}
    expiries.retain(|_, expiry| expiry.is_none());
    assert_eq!(world.words("hlen h"), integer(expiries.len()));
    assert_eq!(world.keyspace.hashes_with_expiries(0), 0);
}

/// Each deletion must not search the whole hash, nor may a command delete all fields at once.
#[test]
fn a_large_hash_expires_in_parts() {
    const FIELDS: usize = 30_000;
    let mut world = World::new(1);
    for field in 0..FIELDS {
        world.words(&format!("hsetex h px {} fields 1 f{field} v", 1 + field % 7));
    }
    world.now_ms += 10;
    assert_eq!(world.words("hlen h"), Reply::Integer(0));
    let mut commands = 0;
    while world.words("exists h") == Reply::Integer(1) {
        world.words("ringfort.expire h");
        commands += 1;
    }
    assert_eq!(commands, FIELDS / 1_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn hscan_returns_every_field_that_is_never_removed(
        stay in 1..300_usize,
        waves in prop::collection::vec((any::<bool>(), 1..300_u32), 1..8),
        count in 1..40_usize,
    ) {
        let mut world = World::new(1);
        for field in 0..stay {
            run(&mut world, &["hset", "h", &format!("stay:{field}"), &field.to_string()]);
        }
        let mut seen = BTreeSet::new();
        let (mut cursor, mut wave) = (0, 0);
        loop {
            let scan = ["hscan", "h", &cursor.to_string(), "count", &count.to_string()];
            let (next, found) = scanned(&run(&mut world, &scan));
            let stayed = |(field, value): &(Vec<u8>, Vec<u8>)| {
                field.starts_with(b"stay") && field.ends_with(value)
            };
            seen.extend(paired(found).into_iter().filter(stayed));
            cursor = next;
            if cursor == 0 {
                break;
            }
            let (grow, size) = waves[wave % waves.len()];
            wave += 1;
            for other in 0..size {
                let field = format!("other:{other}");
                if grow {
                    run(&mut world, &["hset", "h", &field, "x"]);
                } else {
                    run(&mut world, &["hdel", "h", &field]);
                }
            }
        }
        prop_assert_eq!(seen.len(), stay);
    }
}
