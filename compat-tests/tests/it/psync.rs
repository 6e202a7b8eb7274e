//! Redis and Valkey as replicas of a Ringfort node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::redis::{self, Redis};
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use crate::backup::{KEYS, keys, read_one};

/// Redis connects again a second after it has lost its master.
const SYNC_LIMIT: Duration = Duration::from_secs(30);

/// Writes whose effects depend on time or chance, or on what is there.
const CHANGES: [&str; 12] = [
    "INCRBYFLOAT sum 0.1",
    "EXPIRE list:7 1000",
    "SPOP members",
    "SADD members a b c d e f g",
    "XADD stream:3 MAXLEN ~ 10 * f v",
    "BLPOP list:5 0",
    "HINCRBYFLOAT hash:4 sum 0.1",
    "SET short x PX 1",
    "APPEND short y",
    "ZPOPMAX zset:9",
    "GETDEL string:8",
    "RENAME set:1 set:2",
];

fn follow(redis: &Redis, port: u16) {
    let mut client = Client::connect(redis.port).expect("it runs");
    assert_eq!(client.call(&["REPLICAOF", "127.0.0.1", &port.to_string()]).text(), "OK");
}

fn wait_for(redis: &Redis, key: &str) {
    wait::until_true("the replica to have the last write", SYNC_LIMIT, || {
        let client = Client::connect(redis.port);
        client.is_ok_and(|mut client| client.call(&["EXISTS", key]).to_string() == ":1")
    });
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn redis_and_valkey_follow_a_node_under_writes() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    for (_, write, _) in (0..KEYS).flat_map(keys) {
        assert!(!client.call(&write).is_error());
    }
    let json = redis::newer("rejson.so").display().to_string();
    let newer = Redis::start_newer(&["--loadmodule", &json]);
    let servers = [Redis::start(&[]), newer, Redis::start_valkey(&[])];
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = node.client();
            while !is_done.load(Ordering::Relaxed) {
                for line in CHANGES {
                    client.call(&line.split(' ').collect::<Vec<_>>());
                }
                client.call(&["RPUSH", "list:5", "more"]);
            }
        });
        servers.iter().for_each(|server| follow(server, node.port));
        client.call(&["SET", "first", "1"]);
        servers.iter().for_each(|server| wait_for(server, "first"));
        // They come back, and continue where they were.
        for server in &servers {
            let mut client = Client::connect(server.port).expect("it runs");
            client.call(&["CLIENT", "KILL", "TYPE", "master"]);
        }
        client.call(&["SET", "second", "1"]);
        servers.iter().for_each(|server| wait_for(server, "second"));
        is_done.store(true, Ordering::Relaxed);
    });
    client.call(&["SET", "last", "1"]);
    for server in &servers {
        wait_for(server, "last");
        let mut replica = Client::connect(server.port).expect("it runs");
        assert_eq!(read_one(&mut replica), read_one(&mut client), "{}", server.version());
        for question in [&["GET", "sum"][..], &["SCARD", "members"], &["GET", "short"]] {
            assert_eq!(replica.call(question), client.call(question), "{question:?}");
        }
    }
    let copies = node.process.log().matches("a server follows by PSYNC: sent it").count();
    assert_eq!(copies, servers.len(), "nobody needed a second copy");
    assert!(client.call(&["INFO", "replication"]).text().contains("psync2:id="));

    // Redis 7.0 has no JSON documents. It loses its place, and is told why when it comes back.
    client.call(&["JSON.SET", "json", "$", "1"]);
    wait_for(&servers[1], "json");
    wait::until_true("the oldest server to be refused", SYNC_LIMIT, || {
        servers[0].process.log().contains("too old for key \"json\"")
    });
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_shard_of_a_cluster_sends_its_own_keys() {
    let cluster = Cluster::start(2, 1, &[]);
    let redis = Redis::start(&[]);
    let mut client = cluster.client(0);
    let own = (0..KEYS).map(|n| format!("key:{n}"));
    let own: Vec<String> =
        own.filter(|key| client.call(&["SET", key, "1"]).to_string() == "+OK").collect();
    assert!(!own.is_empty() && own.len() < KEYS);
    follow(&redis, cluster.ports()[0]);
    wait_for(&redis, &own[0]);
    let mut replica = Client::connect(redis.port).expect("it runs");
    assert_eq!(replica.call(&["DBSIZE"]).integer(), own.len() as i64);
}
