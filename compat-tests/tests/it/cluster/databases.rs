//! Numbered databases of a cluster (`cluster-databases`).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::clients::python;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::{resp, wait};

const DATABASES: usize = 4;
const KEYS: usize = 100;
/// Checks of the number of databases are up to seconds apart.
const LIMIT: Duration = Duration::from_secs(30);

/// Reads the keys of every database through a node that forwards.
fn expect_keys(cluster: &Cluster, index: usize) {
    let mut client = cluster.client(index);
    assert_eq!(client.call(&["CONFIG", "SET", "redirect", "forward"]).text(), "OK");
    for database in 0..DATABASES {
        select(&mut client, database);
        for number in 0..KEYS {
            let value = client.call(&["GET", &format!("key:{number}")]).text();
            assert_eq!(value, format!("{database}:{number}"));
        }
        assert_eq!(client.call(&["DBSIZE"]).integer(), KEYS as i64);
    }
}

fn select(client: &mut Client, database: usize) {
    assert_eq!(client.call(&["SELECT", &database.to_string()]).text(), "OK");
}

#[test]
#[ignore = "cargo xtask long: python"]
fn databases_move_with_their_slots_and_survive_a_restart_and_a_restore() {
    let settings = ["cluster-databases=4", "checkpoint-entries=100", "fsync=no"];
    let mut cluster = Cluster::start(3, 2, &settings);
    let words = [cluster.ports()[0] as usize, DATABASES, KEYS].map(|word| word.to_string());
    let output = python("databases.py").args(words).output().expect("Python runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.ends_with("redis-py used 4 databases\n"), "{text}");

    // A database is written while its slots move.
    let mut client = cluster.client(0);
    select(&mut client, 3);
    std::thread::scope(|scope| {
        let moved = scope.spawn(|| cluster.admin(&["scale", "--wait", "--shards", "2"]));
        let mut rounds = 0;
        while !moved.is_finished() || rounds == 0 {
            rounds += 1;
            for number in 0..20 {
                let count = client.call(&["INCR", &format!("count:{number}")]);
                assert_eq!(count.to_string(), format!(":{rounds}"));
            }
        }
        let (moved, output) = moved.join().expect("it does not panic");
        assert!(moved && output.ends_with("done\n"), "{output}");
    });
    cluster.remove_shard();
    for number in 0..20 {
        assert_eq!(client.call(&["DEL", &format!("count:{number}")]).integer(), 1);
    }
    expect_keys(&cluster, 0);
    cluster.wait_until_replicas_agree();

    cluster.stop_all();
    (0..cluster.nodes.len()).for_each(|index| cluster.start_node(index));
    cluster.wait_until_ready();
    expect_keys(&cluster, 3);

    let dir = tempfile::tempdir().expect("a temporary folder");
    let backup = dir.path().join("backup");
    let (made, output) = cluster.admin(&["backup", &backup.display().to_string()]);
    assert!(made, "{output}");
    let files = [0, 1].map(|shard| backup.join(format!("shard-{shard}.rdb")).display().to_string());
    let mut client = cluster.client(0);
    assert_eq!(client.call(&["CONFIG", "SET", "redirect", "forward"]).text(), "OK");
    select(&mut client, 1);
    assert_eq!(client.call(&["FLUSHDB"]).text(), "OK");
    let (restored, output) = cluster.admin(&["restore", &files[0], &files[1]]);
    assert!(restored, "{output}");
    expect_keys(&cluster, 0);
    assert_eq!(client.call(&["FLUSHALL"]).text(), "OK");
    for database in 0..DATABASES {
        select(&mut client, database);
        assert_eq!(client.call(&["DBSIZE"]).integer(), 0);
    }
}

/// Sends lines to a node that does not lead the key's shard, from two clients in different databases.
fn expect_separate_databases(cluster: &Cluster, key: &str) {
    let [mut first, mut second] = [(); 2].map(|()| cluster.client(0));
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970");
    let token = format!("{}-databases", since.as_millis());
    select(&mut second, 2);
    let lines = [
        // The client, its command, and the reply.
        (2, "SET k 1", "+OK"),
        (2, "WATCH k", "+OK"),
        (1, "SET k other", "+OK"),
        (2, "MULTI", "+OK"),
        (2, "INCR k", "+QUEUED"),
        (2, "SELECT 0", "+QUEUED"),
        (2, "GET k", "+QUEUED"),
        (2, "EXEC", r#"[:2, +OK, "other"]"#),
        (2, "SELECT 2", "+OK"),
        (2, "WATCH k", "+OK"),
        (2, "ONCE k TOKEN INCR k", ":3"),
        (2, "ONCE k TOKEN INCR k", ":3"),
        (2, "MULTI", "+OK"),
        (2, "GET k", "+QUEUED"),
        (2, "EXEC", "null"),
        (2, "MOVE k 0", ":0"),
        (2, "COPY k k DB 1", ":1"),
        (2, "MOVE k 3", "-ERR DB index is out of range"),
        (1, "SWAPDB 0 1", "-ERR SWAPDB is not allowed in cluster mode"),
        (1, "EVAL redis.call('SELECT',1);return{redis.call('GET',KEYS[1])} 1 k", r#"["3"]"#),
        (2, "SET k 1 PX 1", "+OK"),
        (1, "DBSIZE", ":1"),
        (1, "FLUSHDB", "+OK"),
    ];
    for (client, line, wanted) in &lines {
        let words = line.split(' ').map(|word| match word {
            "k" => key,
            "TOKEN" => &token,
            word => word,
        });
        let words: Vec<&str> = words.collect();
        let client = if *client == 1 { &mut first } else { &mut second };
        assert_eq!(client.call(&words).to_string(), *wanted, "{line}");
    }
    wait::until_true("the key to expire", LIMIT, || second.call(&["DBSIZE"]).integer() == 0);

    let list = format!("{key}:list");
    let mut requests = Vec::new();
    resp::request(&["BLPOP", &list, "0"], &mut requests);
    second.send(&requests).expect("it is connected");
    assert_eq!(first.call(&["RPUSH", &list, "not this"]).integer(), 1);
    select(&mut first, 2);
    assert_eq!(first.call(&["RPUSH", &list, "this"]).integer(), 1);
    let popped = second.reply().expect("an answer").to_string();
    assert_eq!(popped, format!(r#"["{list}", "this"]"#));
    assert_eq!(first.call(&["FLUSHALL"]).text(), "OK");
}

#[test]
fn nodes_with_other_settings_keep_every_key_and_say_what_to_change() {
    let mut cluster = Cluster::start(2, 1, &["redirect=forward"]);
    let key = format!("{{{}}}k", cluster.tags()[1]);
    let refused = cluster.client(0).call(&["SELECT", "1"]).to_string();
    assert_eq!(refused, "-ERR SELECT is not allowed in cluster mode");
    let restart_with = |cluster: &mut Cluster, index: usize, databases: usize| {
        cluster.stop_node(index);
        cluster.configure(index, "cluster-databases", &databases.to_string());
        cluster.start_node(index);
        cluster.wait_for_node(index);
    };
    let has = |cluster: &Cluster, databases: usize| {
        let number = |node| info_field(node, "cluster", "cluster_databases");
        let all = |databases: &str| {
            cluster.ports().into_iter().all(|port| number(port).as_deref() == Some(databases))
        };
        wait::until_true("another number of databases", LIMIT, || all(&databases.to_string()));
    };

    // The first node with a higher number raises that of the cluster.
    restart_with(&mut cluster, 0, 3);
    has(&cluster, 3);
    expect_separate_databases(&cluster, &key);
    let mut client = cluster.client(0);
    select(&mut client, 2);
    assert_eq!(client.call(&["SET", &key, "v"]).text(), "OK");
    wait::until_true("a warning", LIMIT, || {
        cluster
            .log(1)
            .contains("cluster-databases=1, but the cluster has 3 databases, as node 1 is")
    });

    // No node has the higher number any more, but there is a key.
    restart_with(&mut cluster, 0, 1);
    wait::until_true("a warning", LIMIT, || {
        cluster.log(0).contains("keys in database 2: set cluster-databases=3, or delete")
    });
    let mut client = cluster.client(0);
    select(&mut client, 2);
    assert_eq!(client.call(&["GETDEL", &key]).text(), "v");
    has(&cluster, 1);
}
