//! `ringfort admin import`: a running Redis moves into a cluster.

mod completeness;

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::ClusterClient;
use compat_tests::redis::Redis;
use compat_tests::resp::Value;
use compat_tests::standalone::program;
use compat_tests::wait;

pub(crate) use self::completeness::Importer;

const STEP_LIMIT: Duration = Duration::from_secs(60);
/// An importer takes some seconds to catch up and to compare all keys.
const SWITCH_LIMIT: Duration = Duration::from_secs(240);
/// Counters, lists and sets that the writer changes, each in another slot.
const HOT: usize = 50;

/// Between the writer's rounds of ten commands. Three of these combine slots, which the importer runs one by one.
const ROUND_INTERVAL: Duration = Duration::from_millis(30);
/// After so many rounds, the writer waits one interval more. So the importer catches up on a slow machine too.
const ROUNDS_AT_ONE_PACE: usize = 100;

/// Ends the writer with the test, also when that fails.
struct Stop<'a> {
    is_set: &'a AtomicBool,
    port: u16,
}

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.is_set.store(true, Ordering::Relaxed);
        // The writer may be waiting for the end of a pause.
        if let Ok(mut client) = Client::connect(self.port) {
            client.call(&["CLIENT", "UNPAUSE"]);
        }
    }
}

/// Changes many keys in ways that count twice if they run twice, until it is told to stop.
fn write(port: u16, stop: &AtomicBool) {
    let mut client = Client::connect(port).expect("Redis runs");
    for n in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let (hot, next, value) = (n % HOT, (n + 1) % HOT, n.to_string());
        let name = |kind: &str, number: usize| format!("{kind}:{number}");
        let request =
            |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
        let (list, other) = (name("list", hot), name("list", next));
        let (counter, short) = (name("counter", hot), name("short", hot));
        for words in [
            request(&["INCR", &counter]),
            request(&["RPUSH", &list, &value]),
            request(&["LMOVE", &list, &other, "LEFT", "RIGHT"]),
            request(&["SADD", &name("set", hot), &value]),
            request(&["SMOVE", &name("set", hot), &name("set", next), &value]),
            request(&["SET", &short, "1", "PX", "30"]),
            request(&["INCR", &short]),
            request(&["PEXPIRE", &short, "60000"]),
            request(&["XADD", &name("stream", hot), "*", "n", &value]),
            request(&["RENAME", &name("set", next), &name("set", hot)]),
        ] {
            // The connection is closed when the test ends.
            let Ok(reply) = client.try_call(&words) else { return };
            assert!(!matches!(reply, Value::Error(_)), "{words:?}: {reply:?}");
        }
        std::thread::sleep(ROUND_INTERVAL * (1 + n / ROUNDS_AT_ONE_PACE) as u32);
    }
}

fn import(cluster: &Cluster, redis: &Redis, spool: &Path, words: &[&str]) -> Child {
    let peer = format!("127.0.0.1:{}", cluster.ports()[0] + 10_000);
    let source = format!("redis://127.0.0.1:{}", redis.port);
    let mut command = Command::new(program());
    command.args(["admin", "--node", &peer, "import", &source, "--spool"]);
    command.arg(spool).args(words).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("the server's program runs")
}

/// What a client sees of a key, whatever its type.
fn look(call: &mut dyn FnMut(&[&str]) -> Value, key: &str) -> Vec<Value> {
    let read: &[&str] = match call(&["TYPE", key]).text().as_str() {
        "string" => &["GET", key],
        "list" => &["LRANGE", key, "0", "-1"],
        "set" => &["SORT_RO", key, "ALPHA"],
        "hash" => &["HGETALL", key],
        "zset" => &["ZRANGE", key, "0", "-1", "WITHSCORES"],
        "stream" => &["XRANGE", key, "-", "+"],
        other => panic!("{key} is a {other}"),
    };
    vec![call(read), call(&["PEXPIRETIME", key])]
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_running_redis_moves_into_a_cluster_without_losing_or_doubling_a_write() {
    let redis = Redis::start(&["--repl-diskless-sync-delay", "0"]);
    let mut source = Client::connect(redis.port).expect("Redis runs");
    for n in 0..500 {
        let (key, value) = (n.to_string(), "x".repeat(n));
        source.call(&["SET", &format!("string:{key}"), &value]);
        source.call(&["HSET", &format!("hash:{key}"), "field", &value, "other", &key]);
        source.call(&["ZADD", &format!("zset:{key}"), &key, "a", "1.5", "b"]);
        source.call(&["SET", &format!("later:{key}"), &key, "PXAT", "4102444800000"]);
    }
    let mut cluster = Cluster::start(2, 1, &[]);
    let spool = tempfile::tempdir().expect("a temporary folder");
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop { is_set: &stop, port: redis.port };
        scope.spawn(|| write(redis.port, &stop));
        // The importer is killed while it copies, and while it follows.
        let mut importer = import(&cluster, &redis, spool.path(), &[]);
        let mut client = ClusterClient::new(&cluster.ports(), STEP_LIMIT);
        wait::until_true("a counter to arrive", STEP_LIMIT, || {
            client.read(b"counter:1", &[b"GET", b"counter:1"]) != Value::Null
        });
        importer.kill().expect("it runs");
        importer.wait().expect("it ends");
        let mut importer = import(&cluster, &redis, spool.path(), &[]);
        let before = client.read(b"counter:1", &[b"GET", b"counter:1"]);
        wait::until_true("the importer to go on", STEP_LIMIT, || {
            client.read(b"counter:1", &[b"GET", b"counter:1"]) != before
        });
        // So is the node to which it is connected.
        cluster.kill_node(0);
        cluster.start_node(0);
        cluster.wait_for_node(0);
        let before = client.read(b"counter:1", &[b"GET", b"counter:1"]);
        wait::until_true("the importer to use another node", STEP_LIMIT, || {
            client.read(b"counter:1", &[b"GET", b"counter:1"]) != before
        });
        importer.kill().expect("it runs");
        importer.wait().expect("it ends");

        let mut last = import(&cluster, &redis, spool.path(), &["--switch", "--compare", "all"]);
        let started = Instant::now();
        while last.try_wait().expect("our own child").is_none() {
            if started.elapsed() > SWITCH_LIMIT {
                // It would never end if the source were faster.
                last.kill().expect("it runs");
            }
            std::thread::sleep(ROUND_INTERVAL);
        }
        let output = last.wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{text}");
        assert!(text.contains("it has every write of the source"), "{text}");
        assert!(text.contains("all are equal"), "{text}");

        // Writes at the source are paused, so both have the same keys.
        let Value::Array(keys) = source.call(&["KEYS", "*"]) else { panic!("an array") };
        assert!(keys.len() > 2_000);
        for key in keys.iter().map(Value::text) {
            let at_source = look(&mut |words| source.call(words), &key);
            let read = &mut |words: &[&str]| {
                let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
                client.read(key.as_bytes(), &args)
            };
            assert_eq!(look(read, &key), at_source, "{key}");
        }
    });
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn commands_over_several_slots_are_transactions_at_the_time_of_the_source() {
    let redis = Redis::start(&["--repl-diskless-sync-delay", "0"]);
    let mut source = Client::connect(redis.port).expect("Redis runs");
    let (cluster, spool) = (Cluster::start(2, 1, &[]), tempfile::tempdir().expect("a folder"));
    let mut client = ClusterClient::new(&cluster.ports(), STEP_LIMIT);
    let mut importer = import(&cluster, &redis, spool.path(), &[]);
    let mut await_key = |source: &mut Client, key: &str| {
        source.call(&["SET", key, "1"]);
        wait::until_true("the key to arrive", STEP_LIMIT, || {
            client.read(key.as_bytes(), &[b"GET", key.as_bytes()]) != Value::Null
        });
    };
    await_key(&mut source, "first");
    // Time stands still in a script, so the keys have expired by the time they reach the cluster.
    // But PEXPIRE of Redis 7.0 deletes a key if the clock moves on during that command.
    let script = "for n = 1, 20 do
        repeat redis.call('SADD', 'a' .. n, n) redis.call('PEXPIRE', 'a' .. n, 1)
        until redis.call('EXISTS', 'a' .. n) == 1
        redis.call('SUNIONSTORE', 'b' .. n, 'a' .. n) redis.call('RENAME', 'a' .. n, 'c' .. n)
        redis.call('SMOVE', 'c' .. n, 'd' .. n, n)
    end";
    assert_eq!(source.call(&["EVAL", script, "0"]), Value::Null);
    (0..64).for_each(|n| await_key(&mut source, &format!("last{n}")));
    importer.kill().expect("it runs");
    importer.wait().expect("it ends");
    for (n, name) in (1..=20).flat_map(|n| ["b", "d"].map(|name| (n, format!("{name}{n}")))) {
        let members = client.read(name.as_bytes(), &[b"SMEMBERS", name.as_bytes()]);
        assert_eq!(members, Value::Array(vec![Value::Bulk(n.to_string().into())]), "{name}");
    }
    let (executed, failed) =
        cluster.ports().into_iter().fold((0, 0), |(executed, failed), port| {
            let info =
                Client::connect(port).expect("the node runs").call(&["INFO", "everything"]).text();
            let number = |name: &str| -> u64 {
                let value = info.lines().find_map(|line| line.strip_prefix(name));
                value.expect("INFO has it").trim().parse().expect("a number")
            };
            (
                executed + number("cross_shard_transactions:"),
                failed + number("cross_shard_transactions_failed:"),
            )
        });
    assert!(executed > 10 && failed == 0, "{executed} executed, {failed} failed");
}
