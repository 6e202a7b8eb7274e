//! Scripted cases: text files with one command per line, which is sent to all servers.
//!
//! `== title` empties the servers and opens new connections. A command may have a prefix: `@name` (use
//! another connection), `~` (only the shape must be equal: times, addresses), `-` (only the type must be
//! equal: help texts) or `*` (the same items in any order). The files contain no replies: Redis provides
//! them. Every file runs in RESP2 and in RESP3.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use compat_tests::client::{Client, is_closed};
use compat_tests::redis::Redis;
use compat_tests::resp::{self, Value};
use compat_tests::standalone::Standalone;
use compat_tests::{table, words};

use super::changes::Changes;
use super::differences::Differences;
use super::{Follower, Servers, behind_a_balancer, connect, redis_with_modules};

/// The folders with stories that Redis knows, and with those that only Valkey does.
pub(super) const COMMON: &str = "stories";
const OF_VALKEY: &str = "stories-of-valkey";
/// The story of what only Redis 8.8 and Ringfort have.
const AFTER_8_2: &str = "after-8.2.txt";

/// What a client that tracks gets for FLUSHALL.
const ALL_INVALID: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// By how much times may differ. The servers read their clocks one after the other, and a busy machine may interrupt
/// any of them.
const TOLERANCE_S: i64 = 3;
const TOLERANCE_MS: i64 = 1_000 * TOLERANCE_S;
const TOLERANCE_US: i64 = 1_000 * TOLERANCE_MS;

#[derive(Clone, Copy)]
enum Mode {
    Same,
    /// Integers may differ by this much.
    Shape(i64),
    /// Any id of a client.
    Id,
    /// The shape, with any ids of entries.
    SlowLog,
    AclLog,
    Kind,
    AnyOrder,
}

pub(super) struct Step<'a> {
    connection: &'a str,
    mode: Mode,
    pub(super) line: &'a str,
}

/// Another server than Redis 8.8, to see where the two differ.
struct Other {
    name: String,
    list: Changes,
    /// Whether the words of its errors are its own.
    has_own_errors: bool,
    /// Once it has refused an unknown command, its data are others.
    is_comparable: bool,
}

impl Other {
    /// Whether its reply is that of Redis 8.8, or listed, or Ringfort's: `differences.txt` explains that one.
    fn is_expected(&mut self, step: &Step<'_>, ours: &[u8], redis: &[u8], reply: &[u8]) -> bool {
        self.is_comparable &= !reply.starts_with(b"-ERR unknown command");
        let is_like = |wanted: &[u8]| {
            let fail = wanted.starts_with(b"-") && reply.starts_with(b"-");
            (self.has_own_errors && fail) || agree(step.mode, wanted, reply)
        };
        !self.is_comparable
            || is_like(redis)
            || self.list.explain(step.line, reply)
            || is_like(ours)
    }
}

#[test]
#[ignore = "cargo xtask test: redis, alone"]
fn scripted_commands_are_answered_as_by_redis() {
    let (servers, older, valkey) = (Servers::start(), Redis::start(&[]), Redis::start_valkey(&[]));
    let ports = [servers.ours.port, servers.redis.port, older.port, valkey.port];
    let version = older.version();
    let other = |name: &str, list, has_own_errors| Other {
        name: name.to_owned(),
        list,
        has_own_errors,
        is_comparable: true,
    };
    let mut others = [
        other(&version, Changes::since(&version), false),
        other("valkey", Changes::of_valkey(), true),
    ];
    let differences = Differences::read();
    let mut wrong = Vec::new();
    let mut compared = 0;
    for (file, text) in files(COMMON) {
        for protocol in [2, 3] {
            let mut run = Run::new(ports, protocol);
            for line in text.lines() {
                if line.starts_with("==") {
                    others.iter_mut().for_each(|other| other.is_comparable = file != AFTER_8_2);
                }
                let Some(step) = run.step(line) else { continue };
                compared += 1;
                let [ours, redis, replies @ ..] = run.play(&step);
                let mut unexpected = Vec::new();
                if !agree(step.mode, &ours, &redis) && !differences.allow(step.line, &ours, &redis)
                {
                    unexpected.push(format!("ours: {}", shown(&ours)));
                }
                for (other, reply) in others.iter_mut().zip(&replies) {
                    if !other.is_expected(&step, &ours, &redis, reply) {
                        unexpected.push(format!("{}: {}", other.name, shown(reply)));
                    }
                }
                if !unexpected.is_empty() {
                    wrong.push(format!(
                        "# {file} in RESP{protocol}\n> {}\nredis: {}\n{}\n",
                        step.line,
                        shown(&redis),
                        unexpected.join("\n"),
                    ));
                }
            }
        }
    }
    println!("{compared} replies compared");
    assert!(compared > 1_000, "the stories were not found");
    assert!(wrong.is_empty(), "{} replies differ:\n\n{}", wrong.len(), wrong.join("\n"));
    differences.expect_all_occurred();
    others.iter().for_each(|other| other.list.expect_all_occurred());
}

/// A follower may differ from Redis only where a standalone node does, or `follower.txt` says so.
#[test]
#[ignore = "cargo xtask test: redis, alone"]
fn scripted_commands_are_answered_as_by_redis_at_a_follower() {
    let follower = Follower::start();
    compare_with_redis(follower.port, &Changes::of_a_follower());
    follower.finish();
}

/// The same for three shards, and `shards.txt`.
#[test]
#[ignore = "cargo xtask test: redis, alone"]
fn scripted_commands_are_answered_as_by_redis_behind_a_balancer() {
    let (_fleet, balancer) = behind_a_balancer();
    compare_with_redis(balancer.port, &Changes::of_three_shards());
}

fn compare_with_redis(port: u16, of_a_cluster: &Changes) {
    let (redis, differences) = (redis_with_modules(), Differences::read());
    let mut wrong = Vec::new();
    let mut compared = 0;
    for (file, text) in files(COMMON) {
        for protocol in [2, 3] {
            let mut run = Run { follower: Some(0), ..Run::new([port, redis.port], protocol) };
            for line in text.lines() {
                let Some(step) = run.step(line) else { continue };
                compared += 1;
                let [ours, redis] = run.play(&step);
                if !agree(step.mode, &ours, &redis)
                    && !differences.allow(step.line, &ours, &redis)
                    && !of_a_cluster.explain(step.line, &ours)
                {
                    let [ours, redis] = [ours, redis].map(|reply| shown(&reply));
                    wrong.push(format!(
                        "# {file} in RESP{protocol}\n> {}\nours:  {ours}\nredis: {redis}\n",
                        step.line
                    ));
                }
            }
        }
    }
    assert!(compared > 1_000, "the stories were not found");
    assert!(wrong.is_empty(), "{} replies differ:\n\n{}", wrong.len(), wrong.join("\n"));
    differences.expect_all_occurred();
    of_a_cluster.expect_all_occurred();
}

/// What only Valkey has.
#[test]
#[ignore = "cargo xtask test: redis"]
fn commands_of_valkey_are_answered_as_by_valkey() {
    let (ours, valkey) = (Standalone::start(&["fsync=no"]), Redis::start_valkey(&[]));
    let mut wrong = Vec::new();
    let mut compared = 0;
    for (file, text) in files(OF_VALKEY) {
        for protocol in [2, 3] {
            let mut run = Run::new([ours.port, valkey.port], protocol);
            for line in text.lines() {
                let Some(step) = run.step(line) else { continue };
                compared += 1;
                let replies = run.play(&step);
                if !agree(step.mode, &replies[0], &replies[1]) {
                    let [ours, valkey] = replies.map(|reply| shown(&reply));
                    wrong.push(format!(
                        "# {file} in RESP{protocol}\n> {}\nours:   {ours}\nvalkey: {valkey}\n",
                        step.line
                    ));
                }
            }
        }
    }
    assert!(compared > 100, "only {compared} replies compared");
    assert!(wrong.is_empty(), "{} replies differ:\n\n{}", wrong.len(), wrong.join("\n"));
}

/// Commands without a story: Ringfort refuses them, and Redis would stop or write files. MONITOR and PSYNC
/// have tests of their own.
const REFUSED: [&str; 21] = [
    "bgrewriteaof",
    "bgsave",
    "config|rewrite",
    "failover",
    "migrate",
    "module|help",
    "module|list",
    "module|load",
    "module|loadex",
    "module|unload",
    "monitor",
    "pfselftest",
    "psync",
    "replconf",
    "replicaof",
    "restore-asking",
    "save",
    "script|debug",
    "shutdown",
    "slaveof",
    "sync",
];

#[test]
#[ignore = "cargo xtask test: redis"]
fn every_command_occurs_in_a_story() {
    let servers = Servers::start();
    let mut covered = BTreeSet::new();
    for (_, text) in files(COMMON) {
        for line in text.lines().filter(|line| !line.starts_with(['#', '='])) {
            let line = parse(line).map_or("", |step| step.line).to_ascii_lowercase();
            let mut names = line.split_whitespace();
            let name = names.next().unwrap_or_default().to_owned();
            covered.insert(format!("{name}|{}", names.next().unwrap_or_default()));
            covered.insert(name);
        }
    }
    // Pub/Sub has a script of its own, with two clients.
    for line in crate::pubsub::SCRIPT.lines().map(str::to_ascii_lowercase) {
        let words: Vec<&str> = line.split_whitespace().skip(2).collect();
        covered.extend(words.first().map(|name| (*name).to_owned()));
        covered.extend(words.get(1).map(|second| format!("{}|{second}", words[0])));
    }
    let [rows, theirs] = servers.connect(2).map(|mut client| table::read(&mut client));
    let theirs: BTreeSet<&str> =
        theirs.iter().flat_map(table::Row::callable).map(|row| row.name.as_str()).collect();
    // Those that Redis 8.8 lacks cannot be compared; the keyspace's stories have them.
    let commands = rows.iter().flat_map(table::Row::callable);
    let commands: Vec<&table::Row> =
        commands.filter(|row| theirs.contains(row.name.as_str())).collect();
    let single_node = commands
        .iter()
        .filter(|row| row.group != "cluster" && !REFUSED.contains(&row.name.as_str()));
    let missing: Vec<&str> =
        single_node.map(|row| row.name.as_str()).filter(|name| !covered.contains(*name)).collect();
    assert!(commands.len() > 80, "only {} commands", commands.len());
    assert!(missing.is_empty(), "no story has {missing:?}");
}

pub(super) fn files(folder: &str) -> Vec<(String, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/comparison").join(folder);
    let mut files: Vec<(String, String)> = std::fs::read_dir(folder)
        .expect("the stories' folder")
        .map(|entry| entry.expect("a readable folder").path())
        .map(|path| {
            let name = path.file_name().expect("a file").to_string_lossy().into_owned();
            (name, std::fs::read_to_string(&path).expect("a story is text"))
        })
        .collect();
    files.sort();
    files
}

/// A run of one file with several servers.
pub(super) struct Run<const SERVERS: usize> {
    ports: [u16; SERVERS],
    protocol: u8,
    connections: BTreeMap<String, [Client; SERVERS]>,
    /// The server that may apply a title's FLUSHALL after a client has begun to track.
    follower: Option<usize>,
    /// That server, from a title until it has sent the invalidation.
    late_flush: Option<usize>,
}

impl<const SERVERS: usize> Run<SERVERS> {
    pub(super) fn new(ports: [u16; SERVERS], protocol: u8) -> Run<SERVERS> {
        Run { ports, protocol, connections: BTreeMap::new(), follower: None, late_flush: None }
    }

    /// Parses a line. A title empties the servers and closes the connections.
    pub(super) fn step<'a>(&mut self, line: &'a str) -> Option<Step<'a>> {
        if line.starts_with("==") {
            self.connections.clear();
            self.late_flush = self.follower;
            for mut client in connect(self.ports, 2) {
                client.call(&["FLUSHALL"]);
            }
            return None;
        }
        parse(line)
    }

    /// Sends the command to all servers and returns their replies, or `closed` for a closed connection.
    pub(super) fn play(&mut self, step: &Step<'_>) -> [Vec<u8>; SERVERS] {
        let args = words::split(step.line).unwrap_or_else(|error| panic!("{error}"));
        let mut request = Vec::new();
        resp::request(&args, &mut request);
        let (ports, protocol) = (self.ports, self.protocol);
        let clients = self
            .connections
            .entry(step.connection.to_owned())
            .or_insert_with(|| connect(ports, protocol));
        std::array::from_fn(|server| {
            let client = &mut clients[server];
            let mut answered = client.send(&request).and_then(|()| client.reply_bytes());
            if self.late_flush == Some(server)
                && answered.as_ref().is_ok_and(|reply| reply == ALL_INVALID)
            {
                self.late_flush = None;
                answered = client.reply_bytes();
            }
            match answered {
                Ok(bytes) => bytes,
                Err(error) if is_closed(&error) => b"closed".to_vec(),
                Err(error) => format!("no reply: {error}").into_bytes(),
            }
        })
    }
}

fn parse(line: &str) -> Option<Step<'_>> {
    let mut line = line.trim();
    if line.is_empty() || line.starts_with(['#', '=']) {
        return None;
    }
    let mut connection = "";
    if let Some(named) = line.strip_prefix('@') {
        (connection, line) = named.split_once(' ').expect("a command after the connection's name");
    }
    let mut mode = Mode::Same;
    match line.split_at_checked(2) {
        Some(("~ ", rest)) => (mode, line) = (shape_of(rest), rest),
        Some(("- ", rest)) => (mode, line) = (Mode::Kind, rest),
        Some(("* ", rest)) => (mode, line) = (Mode::AnyOrder, rest),
        _ => {}
    }
    Some(Step { connection, mode, line })
}

/// What `~` means for a command.
fn shape_of(command: &str) -> Mode {
    match command.split(' ').collect::<Vec<_>>()[..] {
        ["TTL" | "HTTL" | "OBJECT", ..] => Mode::Shape(TOLERANCE_S),
        ["CLIENT", "ID"] => Mode::Id,
        ["SLOWLOG", "GET", ..] => Mode::SlowLog,
        ["ACL", "LOG", ..] => Mode::AclLog,
        ["SLOWLOG" | "CLIENT" | "ACL", ..] => Mode::Shape(0),
        _ => Mode::Shape(TOLERANCE_MS),
    }
}

fn agree(mode: Mode, ours: &[u8], redis: &[u8]) -> bool {
    let (Some((our_value, _)), Some((redis_value, _))) = (whole(ours), whole(redis)) else {
        return ours == redis;
    };
    match mode {
        Mode::Same => ours == redis,
        Mode::Shape(tolerance) => {
            ours[0] == redis[0] && same_shape(&our_value, &redis_value, tolerance)
        }
        Mode::Id => are_ids(&our_value, &redis_value),
        Mode::SlowLog => same_entries(&our_value, &redis_value, same_slow_command),
        Mode::AclLog => same_entries(&our_value, &redis_value, same_denial),
        Mode::Kind => ours[0] == redis[0],
        Mode::AnyOrder => ours[0] == redis[0] && sorted(&our_value) == sorted(&redis_value),
    }
}

fn whole(bytes: &[u8]) -> Option<(Value, usize)> {
    bytes.first().filter(|byte| b"+-:$*%~>,#(_=!".contains(byte))?;
    resp::decode(bytes)
}

/// Enough to see the difference. A whole table would hide the other differences.
const SHOWN_BYTES_MAX: usize = 600;

fn shown(reply: &[u8]) -> String {
    let cut = if reply.len() > SHOWN_BYTES_MAX { "..." } else { "" };
    format!("{}{cut}", reply[..reply.len().min(SHOWN_BYTES_MAX)].escape_ascii())
}

fn sorted(value: &Value) -> Vec<String> {
    let mut items: Vec<String> = match value {
        Value::Map(pairs) => pairs.iter().map(|(key, value)| format!("{key}: {value}")).collect(),
        list => list.items().iter().map(ToString::to_string).collect(),
    };
    items.sort_unstable();
    items
}

fn same_shape(a: &Value, b: &Value, tolerance: i64) -> bool {
    match (a, b) {
        // A negative one is no time, but says that there is none.
        (Value::Integer(a), Value::Integer(b)) => {
            a == b || (*a.min(b) >= 0 && (a - b).abs() <= tolerance)
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_shape(a, b, tolerance))
        }
        (Value::Map(a), Value::Map(b)) => {
            let same = |((ka, va), (kb, vb)): (&(Value, Value), &(Value, Value))| {
                ka == kb && same_shape(va, vb, tolerance)
            };
            a.len() == b.len() && a.iter().zip(b).all(same)
        }
        (Value::Error(a), Value::Error(b)) => a == b,
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    }
}

fn are_ids(a: &Value, b: &Value) -> bool {
    matches!((a, b), (Value::Integer(0..), Value::Integer(0..)))
}

fn same_entries(a: &Value, b: &Value, same: fn(&Value, &Value) -> bool) -> bool {
    let (Value::Array(a), Value::Array(b)) = (a, b) else { return a == b };
    let same_kind = |a, b| std::mem::discriminant::<Value>(a) == std::mem::discriminant(b);
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_kind(a, b) && same(a, b))
}

/// An entry begins with its id, its time and its duration.
fn same_slow_command(a: &Value, b: &Value) -> bool {
    let (a, b) = (a.items(), b.items());
    a.len() == b.len()
        && a.iter().zip(b).enumerate().all(|(position, (a, b))| match position {
            0 => are_ids(a, b),
            1 => same_shape(a, b, TOLERANCE_S),
            2 => same_shape(a, b, TOLERANCE_US),
            _ => same_shape(a, b, 0),
        })
}

fn same_denial(a: &Value, b: &Value) -> bool {
    let (a, b) = (a.pairs(), b.pairs());
    let same = |name: &str, a, b| match name {
        "entry-id" => are_ids(a, b),
        "timestamp-created" | "timestamp-last-updated" => same_shape(a, b, TOLERANCE_MS),
        _ => same_shape(a, b, 0),
    };
    a.len() == b.len()
        && a.iter().zip(&b).all(|((name, a), (other, b))| name == other && same(&name.text(), a, b))
}

#[test]
fn only_ids_may_differ_without_a_limit() {
    let agrees =
        |command, [a, b]: [String; 2]| agree(shape_of(command), a.as_bytes(), b.as_bytes());
    let denial = |id, count| format!("*1\r\n%2\r\n+count\r\n:{count}\r\n+entry-id\r\n:{id}\r\n");
    assert!(agrees("ACL LOG", [denial(1, 2), denial(1 << 30, 2)]));
    assert!(!agrees("ACL LOG", [denial(1, 2), denial(1, 3)]));
    let slow = |id, time| format!("*1\r\n*3\r\n:{id}\r\n:{time}\r\n:5\r\n");
    assert!(agrees("SLOWLOG GET", [slow(1, 100), slow(1 << 30, 101)]));
    assert!(!agrees("SLOWLOG GET", [slow(1, 100), slow(1, 200)]));
}
