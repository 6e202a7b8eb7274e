//! `ringfort admin backup` and `restore`. A real Redis checks the RDB files.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::ClusterClient;
use compat_tests::redis::Redis;
use compat_tests::resp::Value;
use compat_tests::standalone::{Standalone, program};
use compat_tests::wait;

/// Number of keys of each type.
pub(crate) const KEYS: usize = 100;
/// A leader without a quorum steps down within an election timeout.
const NO_LEADER_LIMIT: std::time::Duration = std::time::Duration::from_secs(30);
/// A Unix time in the year 2100.
const LATER_MS: &str = "4102444800000";

/// Key number `n` of each type: its name, the command that writes it, and the command that reads it.
pub(crate) fn keys(n: usize) -> Vec<(String, Vec<String>, Vec<String>)> {
    let key = |kind: &str| format!("{kind}:{n}");
    let number = n.to_string();
    let long = "long ".repeat(n);
    let row = |kind: &str, write: &[&str], read: &[&str]| {
        let request = |words: &[&str]| {
            let mut request: Vec<String> = words.iter().map(|&word| word.into()).collect();
            request.insert(1, key(kind));
            request
        };
        (key(kind), request(write), request(read))
    };
    vec![
        row("string", &["SET", &long], &["GET"]),
        row("number", &["SET", &number, "PXAT", LATER_MS], &["PEXPIRETIME"]),
        row("list", &["RPUSH", "a", &number, &long], &["LRANGE", "0", "-1"]),
        row("set", &["SADD", &number], &["SMEMBERS"]),
        row("hash", &["HSET", "field", &long], &["HGETALL"]),
        row("zset", &["ZADD", &number, "member"], &["ZRANGE", "0", "-1", "WITHSCORES"]),
        row("stream", &["XADD", "7-7", "field", &number], &["XRANGE", "-", "+"]),
    ]
}

fn read_all(mut read: impl FnMut(&str, &[String]) -> Value) -> Vec<(String, Value)> {
    let all = (0..KEYS).flat_map(keys);
    all.map(|(key, _, request)| (key.clone(), read(&key, &request))).collect()
}

pub(crate) fn read_one(client: &mut Client) -> Vec<(String, Value)> {
    read_all(|_, request| client.call(request))
}

fn read_cluster(client: &mut ClusterClient) -> Vec<(String, Value)> {
    read_all(|key, request| {
        let args: Vec<&[u8]> = request.iter().map(String::as_bytes).collect();
        client.read(key.as_bytes(), &args)
    })
}

fn admin(port: u16, words: &[&str]) -> String {
    let peer = format!("127.0.0.1:{}", port + 10_000);
    let output = Command::new(program()).args(["admin", "--node", &peer]).args(words).output();
    let output = output.expect("the server's program runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{words:?}: {text}");
    text
}

/// Checks an RDB file with `redis-check-rdb` and starts a Redis that loads it.
fn load_into_redis(dir: &Path, file: &str) -> Redis {
    let check = Command::new("redis-check-rdb").arg(dir.join(file)).output().expect("it runs");
    let text = String::from_utf8_lossy(&check.stdout).into_owned();
    assert!(check.status.success() && text.contains("RDB looks OK"), "{text}");
    Redis::start(&["--dir", &dir.display().to_string(), "--dbfilename", file])
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_backup_made_under_writes_is_read_by_redis_and_restored_elsewhere() {
    let mut cluster = Cluster::start(2, 2, &[]);
    let mut client = ClusterClient::new(&cluster.ports(), std::time::Duration::from_secs(10));
    for (key, write, _) in (0..KEYS).flat_map(keys) {
        let args: Vec<&[u8]> = write.iter().map(String::as_bytes).collect();
        client.call(key.as_bytes(), &args);
    }
    let wanted = read_cluster(&mut client);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let backup = dir.path().join("backup");
    let shown = backup.display().to_string();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client =
                ClusterClient::new(&cluster.ports(), std::time::Duration::from_secs(10));
            for n in (0..1_000).cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                client
                    .call(format!("hot:{n}").as_bytes(), &[b"INCR", format!("hot:{n}").as_bytes()]);
            }
        });
        admin(cluster.ports()[0], &["backup", &shown]);
        done.store(true, Ordering::Relaxed);
    });

    let mut matching = 0;
    for file in ["shard-0.rdb", "shard-1.rdb"] {
        let redis = load_into_redis(&backup, file);
        let mut client = Client::connect(redis.port).expect("it runs");
        let loaded = read_one(&mut client);
        let equal = loaded.iter().zip(&wanted).filter(|(loaded, wanted)| loaded == wanted);
        matching += equal.count();
    }
    assert_eq!(matching, wanted.len(), "each key is in one of the files");

    let other = Standalone::start(&["fsync=no"]);
    let files = ["shard-0.rdb", "shard-1.rdb"].map(|file| backup.join(file).display().to_string());
    let restore = |more: &[&str]| {
        let words = [&["restore", &files[0], &files[1]][..], more].concat();
        admin(other.port, &words)
    };
    assert!(!restore(&[]).contains("exist"));
    assert_eq!(read_one(&mut other.client()), wanted);
    assert!(restore(&[]).contains("already existed and were kept"));
    other.client().call(&["SET", "string:1", "changed"]);
    assert!(!restore(&["--replace"]).contains("exist"));
    assert_eq!(read_one(&mut other.client()), wanted);

    // Both shards lose their quorum. The remaining replica of each still has all its data.
    for shard in 0..2 {
        cluster.kill_node(cluster.leader(shard));
    }
    let rescue = dir.path().join("rescue").display().to_string();
    wait::until_true("the shards to have no leader", NO_LEADER_LIMIT, || {
        cluster.admin(&["backup", &rescue]).1.contains("shard 0 has no leader")
    });
    let (saved, output) = cluster.admin(&["backup", &rescue, "--without-leader"]);
    assert!(saved, "{output}");
    let another = Standalone::start(&["fsync=no"]);
    let files = ["shard-0.rdb", "shard-1.rdb"].map(|file| format!("{rescue}/{file}"));
    admin(another.port, &["restore", &files[0], &files[1]]);
    assert_eq!(read_one(&mut another.client()), wanted);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn an_rdb_file_of_redis_is_restored_into_a_cluster() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let redis = Redis::start(&["--dir", &dir.path().display().to_string()]);
    let mut client = Client::connect(redis.port).expect("it runs");
    for (_, write, _) in (0..KEYS).flat_map(keys) {
        assert!(!client.call(&write).is_error());
    }
    let library = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";
    client.call(&["FUNCTION", "LOAD", library]);
    assert_eq!(client.call(&["SAVE"]).text(), "OK");
    let wanted = read_one(&mut client);

    let cluster = Cluster::start(2, 1, &[]);
    let file = dir.path().join("dump.rdb").display().to_string();
    let output = admin(cluster.ports()[0], &["restore", &file]);
    assert!(output.contains(&format!("{} keys restored", wanted.len())), "{output}");
    let mut client = ClusterClient::new(&cluster.ports(), std::time::Duration::from_secs(10));
    assert_eq!(read_cluster(&mut client), wanted);
    for index in 0..2 {
        assert_eq!(cluster.client(index).call(&["FCALL", "seven", "0"]).integer(), 7);
    }

    // The file has a key that expired in 1970; the cluster has a newer key of that name.
    let expired = b"REDIS0009\xfc\x01\0\0\0\0\0\0\0\x00\x08string:1\x03old\xff\0\0\0\0\0\0\0\0";
    let expired_file = dir.path().join("expired.rdb");
    std::fs::write(&expired_file, expired).expect("the folder is writable");
    let output =
        admin(cluster.ports()[0], &["restore", "--replace", &expired_file.display().to_string()]);
    assert!(output.contains("0 keys restored") && output.contains("1 keys skipped"), "{output}");
    assert_eq!(read_cluster(&mut client), wanted);

    // Every leader checks its own `maxmemory`: the node that gets the request leads only one of the shards.
    for index in 0..2 {
        cluster.client(index).call(&["CONFIG", "SET", "maxmemory", "1"]);
        let (restored, output) = cluster.admin(&["restore", "--replace", &file]);
        assert!(!restored && output.contains("OOM command not allowed"), "{output}");
        cluster.client(index).call(&["CONFIG", "SET", "maxmemory", "0"]);
    }
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn files_go_both_ways_between_ringfort_and_newer_and_older_servers() {
    let node = Standalone::start(&["fsync=no"]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let folder = dir.path().display().to_string();
    let fields = ["HSETEX", "hash:expiring", "PXAT", LATER_MS, "FIELDS", "1", "field", "value"];
    let servers = [
        Redis::start_newer(&["--dir", &folder, "--dbfilename", "redis"]),
        Redis::start_valkey(&["--dir", &folder, "--dbfilename", "valkey"]),
    ];
    for (server, name) in servers.iter().zip(["redis", "valkey"]) {
        let mut client = Client::connect(server.port).expect("it runs");
        for (_, write, _) in (0..KEYS).flat_map(keys) {
            assert!(!client.call(&write).is_error());
        }
        assert_eq!(client.call(&fields).integer(), 1);
        assert_eq!(client.call(&["SAVE"]).text(), "OK");
        node.client().call(&["FLUSHALL"]);
        admin(node.port, &["restore", &dir.path().join(name).display().to_string()]);
        assert_eq!(read_one(&mut node.client()), read_one(&mut client));
        let expiry = ["HPEXPIRETIME", "hash:expiring", "FIELDS", "1", "field"];
        assert_eq!(node.client().call(&expiry), client.call(&expiry));
    }

    // JSON documents are a module's in Redis 7, and Valkey has its own form of expiring fields.
    node.client().call(&["JSON.SET", "json", "$", "1"]);
    let back_up = |for_program: &str, version: &str| {
        let to = dir.path().join(version).display().to_string();
        (admin(node.port, &["backup", &to, for_program, version]), dir.path().join(version))
    };
    let (output, older) = back_up("--redis", "7.0");
    assert!(output.contains("left out: key \"json\" of database 0: its type needs"), "{output}");
    assert!(output.contains("left out: key \"hash:expiring\" of database 0: it has"), "{output}");
    let older = load_into_redis(&older, "shard-0.rdb");
    let (_, newer) = back_up("--valkey", "9.1");
    let newer = newer.display().to_string();
    let newer = Redis::start_valkey(&["--dir", &newer, "--dbfilename", "shard-0.rdb"]);
    for (server, has_expiring) in [(older, 0), (newer, 1)] {
        let mut client = Client::connect(server.port).expect("it runs");
        assert_eq!(read_one(&mut client), read_one(&mut node.client()));
        assert_eq!(client.call(&["EXISTS", "hash:expiring", "json"]).integer(), has_expiring);
    }
}
