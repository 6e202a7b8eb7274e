//! `maxmemory`: keys are evicted by the policy, the same ones on all replicas, and writes continue.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::resp;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

const LIMIT: u64 = 24 << 20;
/// Memory above the limit, for a batch that is being executed.
const SLACK: u64 = 3 << 20;
const VALUE_BYTES: usize = 1_000;
/// Three times what fits.
const KEYS: usize = 70_000;
/// Half of what fits.
const MORE_KEYS: usize = 10_000;
const PIPELINE: usize = 500;

/// Writes keys, and reads the key `used` after every batch.
fn fill(port: u16, name: &str, keys: usize) {
    let mut client = Client::connect(port).expect("the server accepts connections");
    client.call(&["SET", "used", "1"]);
    for first in (0..keys).step_by(PIPELINE) {
        let mut requests = Vec::new();
        for number in first..first + PIPELINE {
            resp::request(
                &["SET", &format!("{name}:{number}"), &"v".repeat(VALUE_BYTES)],
                &mut requests,
            );
        }
        resp::request(&["GET", "used"], &mut requests);
        let replies = client.pipeline(&requests, PIPELINE + 1).expect("every write is answered");
        let wrong = replies.iter().find(|reply| reply.starts_with(b"-"));
        assert!(
            wrong.is_none(),
            "a write was refused: {:?}",
            wrong.map(|text| text.escape_ascii())
        );
    }
}

fn number(port: u16, section: &str, field: &str) -> u64 {
    info_field(port, section, field).and_then(|text| text.parse().ok()).expect("a number in INFO")
}

#[test]
#[ignore = "cargo xtask test"]
fn used_keys_are_kept_and_memory_stays_below_the_limit() {
    let limit = format!("maxmemory={LIMIT}");
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random"] {
        let server =
            Standalone::start(&["fsync=no", &limit, &format!("maxmemory-policy={policy}")]);
        fill(server.port, "key", KEYS);
        let mut client = server.client();
        // The time of a key's last use has a resolution of one second.
        let some = client.call(&["RANDOMKEY"]).text();
        compat_tests::wait::until_true("the keys to age", Duration::from_secs(10), || {
            policy != "allkeys-lru" || client.call(&["OBJECT", "IDLETIME", &some]).integer() > 1
        });
        fill(server.port, "more", MORE_KEYS);
        let (used, keys) = (number(server.port, "memory", "used_memory"), client.call(&["DBSIZE"]));
        let evicted = number(server.port, "stats", "evicted_keys");
        println!("{policy}: {used} bytes, {keys} keys left, {evicted} evicted");
        assert!(used < LIMIT + SLACK, "{policy}: {used} bytes are used");
        assert!(used > LIMIT / 2, "{policy}: only {used} bytes are used");
        let written = (KEYS + MORE_KEYS) as i64;
        let gone = evicted as i64 + keys.integer();
        // The key `used` may have been evicted and written again.
        assert!((written..=written + 2).contains(&gone), "{policy}: {gone} of {written}");
        if policy != "allkeys-random" {
            assert_eq!(client.call(&["GET", "used"]).text(), "1", "{policy}");
        }
    }
}

#[test]
fn volatile_policies_evict_only_keys_with_an_expiry() {
    let server = Standalone::start(&["fsync=no", "maxmemory=3mb", "maxmemory-policy=volatile-lru"]);
    let mut client = server.client();
    let value = "v".repeat(100_000);
    for number in 0..10 {
        assert_eq!(client.call(&["SET", &format!("kept:{number}"), &value]).to_string(), "+OK");
        client.call(&["SET", &format!("volatile:{number}"), &value, "EX", "1000"]);
    }
    let last = (10..100).map(|number| client.call(&["SET", &format!("kept:{number}"), &value]));
    let refused = last.into_iter().find(|reply| reply.is_error()).expect("the memory is full");
    assert!(refused.to_string().contains("OOM command not allowed"), "{refused}");
    // A transaction refuses the write too.
    client.call(&["MULTI"]);
    assert_eq!(client.call(&["SET", "kept:100", &value]), refused);
    assert!(client.call(&["EXEC"]).to_string().contains("EXECABORT"));
    assert_eq!(client.call(&["EXISTS", "kept:0", "kept:9"]).integer(), 2);
    assert_eq!(client.call(&["KEYS", "volatile:*"]).items().len(), 0);
    // Commands that only free memory are always allowed.
    for number in 0..10 {
        client.call(&["DEL", &format!("kept:{number}")]);
    }
    assert_eq!(client.call(&["SET", "kept:100", &value]).to_string(), "+OK");
    // A lower limit applies without another write.
    client.call(&["CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", "1200kb"]);
    compat_tests::wait::until_true("keys to be evicted", Duration::from_secs(10), || {
        number(server.port, "memory", "used_memory") < 1_300_000
    });
}

#[test]
#[ignore = "cargo xtask test"]
fn replicas_evict_the_same_keys() {
    let limit = format!("maxmemory={LIMIT}");
    let cluster = Cluster::start(1, 3, &["fsync=no", &limit, "maxmemory-policy=allkeys-lru"]);
    fill(cluster.nodes[cluster.leader(0)].port, "key", KEYS);
    cluster.wait_until_replicas_agree();
    let left = cluster.client(0).call(&["DBSIZE"]).integer();
    assert!(left > 0 && left < KEYS as i64 / 2, "{left} keys are left");
}

#[test]
fn scripts_succeed_while_other_clients_fill_the_memory() {
    let settings = ["fsync=no", "maxmemory=8mb", "maxmemory-policy=allkeys-random"];
    let server = Standalone::start(&settings);
    std::thread::scope(|scope| {
        let filling = scope.spawn(|| fill(server.port, "key", MORE_KEYS * 2));
        let mut client = server.client();
        while !filling.is_finished() {
            let reply = client.call(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]);
            assert!(!reply.is_error(), "{reply}");
        }
    });
}

#[test]
fn lazily_freed_objects_are_counted() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    let members: Vec<String> = (0..100_000).map(|number| number.to_string()).collect();
    let add: Vec<&str> = ["SADD", "big"].into_iter().chain(members.iter().map(|m| &**m)).collect();
    for ending in [["UNLINK", "big"], ["FLUSHDB", "ASYNC"]] {
        assert_eq!(client.call(&add).integer(), 100_000);
        client.call(&ending);
        wait::until_true("the set to be freed", Duration::from_secs(10), || {
            info_field(node.port, "memory", "lazyfree_pending_objects").as_deref() == Some("0")
        });
    }
    let freed = info_field(node.port, "memory", "lazyfreed_objects");
    assert_eq!(freed.as_deref(), Some("2"));
}

#[test]
#[ignore = "cargo xtask long"]
fn the_process_stays_near_maxmemory_when_values_grow_and_returns_freed_memory() {
    const MAXMEMORY: u64 = 128 << 20;
    let limit = format!("maxmemory={MAXMEMORY}");
    let node = Standalone::start(&["fsync=no", &limit, "maxmemory-policy=allkeys-random"]);
    let resident = || number(node.port, "memory", "used_memory_rss");
    let (mut client, idle, mut peak) = (node.client(), resident(), 0);
    // Random eviction leaves some of the first values in every page of the allocator.
    for (bytes, keys) in [(1_000, 140_000), (4_000, 40_000)] {
        let value = "v".repeat(bytes);
        for first in (0..keys).step_by(PIPELINE) {
            let mut requests = Vec::new();
            for key in first..first + PIPELINE {
                resp::request(&["SET", &format!("{bytes}:{key}"), &value], &mut requests);
            }
            client.pipeline(&requests, PIPELINE).expect("every write is answered");
            peak = peak.max(resident());
        }
    }
    // Without defragmenting, it is more than twice the limit.
    assert!(peak < idle + MAXMEMORY * 7 / 4, "{peak} bytes, and {idle} when it was empty");
    client.call(&["FLUSHALL"]);
    wait::until_true("the memory to return", Duration::from_secs(30), || {
        resident() < idle + MAXMEMORY / 2
    });
}
