//! Backups lack nothing: those that Redis' tools make of a single Redis with several shards, and those of large keys.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field, role};
use compat_tests::redis::Redis;
use compat_tests::standalone::{Standalone, admin};
use compat_tests::{timing, wait};
use rustix::process::Signal;

const SINGLE_REDIS: &[&str] = &["single-redis=yes", "fsync=no"];
const PATIENCE: Duration = Duration::from_secs(60);

/// Enough for some in every shard.
fn keys() -> impl Iterator<Item = String> {
    (0..30).map(|number| format!("key{number}"))
}

fn set_all(client: &mut Client, value: usize) {
    let pairs = keys().flat_map(|key| [key, value.to_string()]);
    let mset: Vec<String> = ["MSET".into()].into_iter().chain(pairs).collect();
    assert_eq!(client.call(&mset).text(), "OK");
}

fn save_rdb(port: u16, dir: &Path) -> Command {
    let mut save = Command::new("redis-cli");
    save.args(["-h", "127.0.0.1", "-p", &port.to_string(), "--rdb"]).arg(dir.join("dump.rdb"));
    save
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn redis_cli_saves_all_shards_at_one_moment_or_fails() {
    let mut cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let (dir, mut client) = (tempfile::tempdir().unwrap(), cluster.client(0));
    client.call(&[
        "FUNCTION",
        "LOAD",
        "#!lua name=l\nredis.register_function('f', function() return 7 end)",
    ]);
    client.call(&["SELECT", "5"]);
    set_all(&mut client, 0);
    // One shard's file needs a later version of the format.
    client.call(&["HSETEX", &cluster.tags()[1], "EX", "1000", "FIELDS", "1", "f", "v"]);
    client.call(&["SELECT", "0"]);
    set_all(&mut client, 0);
    let mut save = save_rdb(cluster.nodes[1].port, dir.path());
    let saved = std::thread::scope(|scope| {
        let saving = scope.spawn(|| save.output().unwrap());
        (1..).take_while(|_| !saving.is_finished()).for_each(|value| set_all(&mut client, value));
        saving.join().unwrap()
    });
    assert!(saved.status.success(), "{saved:?}");

    let redis = Redis::start_newer(&["--dir", dir.path().to_str().unwrap()]);
    let mut copy = Client::connect(redis.port).unwrap();
    assert_eq!(copy.call(&["DBSIZE"]).integer(), 30);
    let values: Vec<String> = keys().map(|key| copy.call(&["GET", &key]).text()).collect();
    assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
    assert_eq!(copy.call(&["FCALL", "f", "0"]).integer(), 7);
    copy.call(&["SELECT", "5"]);
    assert_eq!(copy.call(&["DBSIZE"]).integer(), 31);

    cluster.kill_node(2);
    let refused = save.output().unwrap();
    assert!(!refused.status.success());
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("shard 2 has no leader"),
        "{refused:?}"
    );
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn redis_cli_does_not_save_the_old_data_of_a_replica_without_a_leader() {
    let (mut cluster, dir) = (Cluster::start(1, 3, SINGLE_REDIS), tempfile::tempdir().unwrap());
    let leader = cluster.leader(0);
    let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.wait_until_replicas_agree();
    cluster.kill_node(behind);
    set_all(&mut cluster.client(leader), 0);
    cluster.kill_node(leader);
    cluster.kill_node(other);
    cluster.start_node(behind);
    let port = cluster.nodes[behind].port;
    wait::until_true("the node to accept clients", PATIENCE, || role(port).is_some());
    let refused = save_rdb(port, dir.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("has no leader"), "{refused:?}");

    cluster.start_node(leader);
    cluster.leader(0);
    let save = || save_rdb(port, dir.path()).output().unwrap().status.success();
    wait::until_true("a backup", PATIENCE, save);
    let redis = Redis::start_newer(&["--dir", dir.path().to_str().unwrap()]);
    assert_eq!(Client::connect(redis.port).unwrap().call(&["DBSIZE"]).integer(), 30);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn redis_cli_saves_all_shards_also_for_a_user_without_replconf() {
    let (cluster, dir) = (Cluster::start(2, 1, SINGLE_REDIS), tempfile::tempdir().unwrap());
    let mut client = cluster.client(0);
    set_all(&mut client, 0);
    client.call(&["CONFIG", "SET", "psync-one-shard", "yes"]);
    client.call(&["ACL", "SETUSER", "saver", "on", ">pear", "+sync"]);
    let mut save = save_rdb(cluster.nodes[0].port, dir.path());
    let saved = save.args(["--user", "saver", "--pass", "pear"]).output().unwrap();
    assert!(saved.status.success(), "{saved:?}");
    let redis = Redis::start_newer(&["--dir", dir.path().to_str().unwrap()]);
    assert_eq!(Client::connect(redis.port).unwrap().call(&["DBSIZE"]).integer(), 30);
}

#[test]
fn a_backup_that_lacks_the_file_of_a_shard_is_not_restored_as_if_it_were_whole() {
    let (cluster, dir) = (Cluster::start(3, 1, SINGLE_REDIS), tempfile::tempdir().unwrap());
    let mut client = cluster.client(0);
    set_all(&mut client, 0);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (folder, first, second) = (path(""), path("shard-0.rdb"), path("shard-1.rdb"));
    assert!(cluster.admin(&["backup", &folder]).0);
    let expect_warning = |words: &[&str], text: &str| {
        let (is_done, said) = cluster.admin(words);
        assert!(is_done && said.contains(text), "{said}");
    };
    std::fs::copy(&first, path("old.rdb")).unwrap();
    expect_warning(&["restore", &folder], "old.rdb is not part of the backup");
    std::fs::remove_file(path("old.rdb")).unwrap();
    client.call(&["FLUSHALL"]);
    let expect_refusal = |why: &str| {
        for words in [&["restore", &folder][..], &["restore", &first, &second]] {
            let (is_done, said) = cluster.admin(words);
            assert!(!is_done && said.contains(why), "{said}");
        }
    };
    std::fs::rename(path("shard-2.rdb"), path("elsewhere")).unwrap();
    expect_refusal("shard-2.rdb is missing");
    std::fs::copy(&first, &second).unwrap();
    expect_refusal("shard-1.rdb is not the file that this backup has written");
    std::fs::write(path("configuration"), "").unwrap();
    expect_refusal("configuration is damaged");
    // An interrupted backup of 0.3.0, which does not list its files.
    std::fs::remove_file(path("configuration")).unwrap();
    std::fs::rename(path("elsewhere"), path("shard-2.rdb.new")).unwrap();
    expect_refusal("shard-2.rdb is missing");
    assert_eq!(client.call(&["DBSIZE"]).integer(), 0);

    assert!(cluster.admin(&["restore", &first]).0, "one of several files is a choice");
    expect_warning(&["restore", &folder, "--partial"], "shard-2.rdb is missing");
    std::fs::remove_file(&first).unwrap();
    expect_warning(&["restore", &second, "--partial"], "may be only a part of a backup");
    assert!((1..30).contains(&client.call(&["DBSIZE"]).integer()));
}

#[test]
fn info_does_not_call_the_counts_of_shards_without_a_quorum_current() {
    let mut cluster = Cluster::start(2, 3, SINGLE_REDIS);
    let leaders = [cluster.leader(0), cluster.leader(1)];
    let mut client = cluster.client(leaders[0]);
    let mut expect_stale = |count: usize| {
        let line = format!("keyspace_stale_shards:{count}");
        wait::until_true(&line, PATIENCE, || client.call(&["INFO"]).text().contains(&line));
    };
    expect_stale(0);
    for (stale, nodes) in [(1, 3..6), (2, 0..3)] {
        nodes.filter(|node| !leaders.contains(node)).for_each(|node| cluster.kill_node(node));
        expect_stale(stale);
    }
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn info_lists_the_databases_of_all_shards_also_while_one_is_down() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let (mut client, tags) = (cluster.client(0), cluster.tags());
    set_all(&mut client, 0);
    assert!(client.call(&["INFO"]).text().contains("db0:keys=30,"));
    client.call(&["SELECT", "9"]);
    client.call(&["SET", &tags[2], "1", "EX", "1000"]);
    client.call(&["MULTI"]);
    client.call(&["INFO", "keyspace"]);
    assert!(client.call(&["EXEC"]).items()[0].text().contains("db9:keys=1,expires=1,"));
    let own = |port| info_field(port, "cluster", "shard_keys").unwrap().parse::<usize>().unwrap();
    assert_eq!(cluster.ports().into_iter().map(own).sum::<usize>(), 31);

    cluster.signal(2, Signal::STOP);
    let asked_at = Instant::now();
    let info = client.call(&["INFO"]).text();
    assert!(info.contains("db9:keys=1,") && info.contains("keyspace_stale_shards:1"), "{info}");
    timing::expect(asked_at.elapsed() < Duration::from_secs(2), "INFO waited for the shard");
}

#[test]
fn nobody_follows_one_shard_of_a_single_redis_unawares() {
    let psync = |cluster: &Cluster| {
        let mut client = cluster.client(1);
        // A shard that claims its first slots ends the streams of its followers.
        assert_eq!(client.call(&["SET", &cluster.tags()[1], "1"]).text(), "OK");
        client.send(b"PSYNC ? -1\r\n").unwrap();
        String::from_utf8_lossy(&client.read_until(b"\r\n").unwrap()).trim().to_owned()
    };
    let new = Cluster::start(2, 1, SINGLE_REDIS);
    assert!(psync(&new).starts_with("-ERR this node has only one of several shards"));
    assert_eq!(new.client(0).call(&["CONFIG", "SET", "psync-one-shard", "yes"]).text(), "OK");
    assert!(psync(&new).starts_with("+FULLRESYNC"));

    // It may have had followers before, as a cluster of 0.3.0 may.
    let mut older = Cluster::start(2, 1, &[]);
    older.kill_node(1);
    older.configure(1, "single-redis", "yes");
    older.start_node(1);
    older.wait_for_node(1);
    assert!(psync(&older).starts_with("+FULLRESYNC"));
    assert!(older.log(1).contains("gets only the keys of shard 1"));
}

#[test]
#[ignore = "cargo xtask test"]
fn a_key_beyond_one_log_entry_is_restored_from_files_and_archives() {
    let (dir, source) = (tempfile::tempdir().unwrap(), Standalone::start(&["fsync=no"]));
    let mut client = source.client();
    // A restore sends what has more than 64 MiB in parts.
    for number in 1..=66_u8 {
        let id = number.to_string();
        client.call(&[&b"XADD"[..], b"events", id.as_bytes(), b"f", &vec![number; 1 << 20]]);
    }
    let idempotent = ["XADD", "small", "IDMP", "producer", "message", "*", "f", "v"];
    let id = client.call(&idempotent).text();
    client.call(&["EXPIRE", "events", "10000"]);
    let files = dir.path().join("files").display().to_string();
    let archive = format!("file://{}/archive", dir.path().display());
    std::fs::create_dir(dir.path().join("archive")).unwrap();
    let succeeded = |(is_done, text): (bool, String)| {
        assert!(is_done, "{text}");
        text
    };
    succeeded(admin(source.port, &["backup", &files]));
    succeeded(admin(source.port, &["backup", &archive]));
    succeeded(admin(source.port, &["backups", &archive, "--verify"]));

    let read = |client: &mut Client| {
        [
            &["XLEN", "events"][..],
            &["XRANGE", "events", "60", "+"],
            &["PEXPIRETIME", "events"],
            &["DBSIZE"],
        ]
        .map(|command| client.call(command))
    };
    let target = Cluster::start(2, 1, SINGLE_REDIS);
    let mut copy = target.client(0);
    succeeded(target.admin(&["restore", &files]));
    assert!(read(&mut copy) == read(&mut client));
    copy.call(&["SET", "events", "newer"]);
    assert!(succeeded(target.admin(&["restore", &files])).contains("2 keys already existed"));
    succeeded(target.admin(&["restore", &archive, "--replace", "--spool", &files]));
    assert!(read(&mut copy) == read(&mut client));
    assert_eq!(copy.call(&idempotent).text(), id);
}
