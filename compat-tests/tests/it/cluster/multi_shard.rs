//! Commands that concern several shards, with `redirect = forward`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::slot;
use compat_tests::resp::{self, Value};

/// Many on every shard.
const KEYS: usize = 3_000;

/// Keys in one slot, so that a SCAN step ends within the slot.
const KEYS_IN_ONE_SLOT: usize = 1_500;

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn command(name: &str, args: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    std::iter::once(name.to_owned()).chain(args.into_iter().map(Into::into)).collect()
}

fn write(client: &mut Client, keys: &[String]) {
    let pairs = keys.iter().flat_map(|key| [key.clone(), format!("of {key}")]);
    assert_eq!(client.call(&command("MSET", pairs)).to_string(), "+OK");
}

#[test]
fn one_command_may_have_keys_of_several_shards() {
    let cluster = Cluster::start(3, 2, &["redirect=forward"]);
    for index in 0..cluster.nodes.len() {
        let mut client = cluster.client(index);
        let keys = names(&format!("{index}:"), 200);
        write(&mut client, &keys);
        let mut asked = keys.clone();
        asked.extend([keys[7].clone(), "nobody's".into()]);
        let values = client.call(&command("MGET", asked.clone()));
        for (key, value) in asked.iter().zip(values.items()) {
            match key.as_str() {
                "nobody's" => assert_eq!(value, &Value::Null),
                key => assert_eq!(value.text(), format!("of {key}")),
            }
        }
        assert_eq!(values.items().len(), 202);
        assert_eq!(client.call(&command("EXISTS", asked.clone())).integer(), 201);
        assert_eq!(client.call(&command("TOUCH", asked)).integer(), 201);
        assert_eq!(client.call(&command("DEL", keys[..150].to_vec())).integer(), 150);
        assert_eq!(client.call(&command("UNLINK", keys)).integer(), 50);
    }
    let mut client = cluster.client(0);
    assert_eq!(
        client.call(&["MSET", "a", "1", "b"]).to_string(),
        "-ERR wrong number of arguments for 'mset' command"
    );
    assert_eq!(client.call(&["SINTER", "a", "b"]).to_string(), "[]");
    assert_eq!(client.call(&["MSETNX", "a", "1", "b", "2"]).integer(), 1);
    client.call(&["MULTI"]);
    assert_eq!(client.call(&["MGET", "a", "b"]).to_string(), "+QUEUED");
    assert_eq!(client.call(&["EXEC"]).to_string(), "[[\"1\", \"2\"]]");
}

#[test]
fn debug_object_finds_the_keys_of_every_shard() {
    let cluster = Cluster::start(3, 1, &["redirect=forward", "enable-debug-command=yes"]);
    let (mut client, keys) = (cluster.client(0), names("key", 20));
    write(&mut client, &keys);
    for key in &keys {
        let reply = client.call(&["DEBUG", "OBJECT", key]).to_string();
        let length = "of ".len() + key.len() + 1;
        assert!(reply.contains(&format!("encoding:embstr serializedlength:{length} ")), "{reply}");
    }
    assert_eq!(client.call(&["DEBUG", "OBJECT", "missing"]).to_string(), "-ERR no such key");
}

#[test]
fn a_pipeline_with_multi_shard_commands_is_answered_in_order() {
    let cluster = Cluster::start(3, 1, &["redirect=forward"]);
    let mut client = cluster.client(1);
    let (mut requests, mut wanted) = (Vec::new(), Vec::new());
    for number in 0..60 {
        let [a, b, c] = ["a", "b", "c"].map(|name| format!("{name}{number}"));
        let text = number.to_string();
        let mut add = |args: &[&str], reply: String| {
            resp::request(args, &mut requests);
            wanted.push(reply);
        };
        add(&["SET", &a, &text], "+OK".into());
        add(&["MSET", &b, &text, &c, "x"], "+OK".into());
        add(&["INCR", &b], format!(":{}", number + 1));
        add(&["MGET", &c, &b, &a], format!("[\"x\", \"{}\", \"{text}\"]", number + 1));
        add(&["ECHO", &text], format!("\"{text}\""));
        add(&["DEL", &a, &b], ":2".into());
        add(&["DBSIZE"], format!(":{}", number + 1));
    }
    let replies = client.pipeline(&requests, wanted.len()).expect("all are answered");
    for (at, (reply, wanted)) in replies.iter().zip(&wanted).enumerate() {
        let reply = resp::decode(reply).expect("a whole reply").0.to_string();
        assert_eq!(&reply, wanted, "reply {at}");
    }
}

#[test]
#[ignore = "cargo xtask long"]
fn commands_about_all_keys_cover_the_whole_cluster() {
    let cluster = Cluster::start(3, 1, &["redirect=forward"]);
    let mut client = cluster.client(0);
    assert_eq!(client.call(&["RANDOMKEY"]), Value::Null);
    assert_eq!(client.call(&["SCAN", "0"]).to_string(), "[\"0\", []]");
    let keys = names("k", KEYS);
    write(&mut client, &keys);
    client.call(&["RPUSH", "list", "1"]);
    for index in 0..3 {
        let mut client = cluster.client(index);
        assert_eq!(client.call(&["DBSIZE"]).integer(), KEYS as i64 + 1);
        assert_eq!(client.call(&["KEYS", "k*"]).items().len(), KEYS);
        assert_eq!(scan_all(&mut client, &["COUNT", "7"]).len(), KEYS + 1);
        assert_eq!(scan_all(&mut client, &["MATCH", "k1*", "COUNT", "500"]).len(), 1111);
        assert_eq!(scan_all(&mut client, &["TYPE", "list"]), BTreeSet::from(["list".to_owned()]));
        let drawn: BTreeSet<String> = (0..60).map(|_| client.call(&["RANDOMKEY"]).text()).collect();
        assert!(drawn.len() > 30, "{drawn:?}");
    }
    for bad in [&["SCAN", "x"][..], &["SCAN", "0", "COUNT"], &["SCAN", "0", "COUNT", "0"]] {
        assert!(client.call(bad).is_error(), "{bad:?}");
    }
    client.call(&["MULTI"]);
    assert_eq!(client.call(&["FLUSHALL"]).to_string(), "+QUEUED");
    client.call(&["DISCARD"]);
    assert_eq!(client.call(&["FLUSHALL", "NOW"]).to_string(), "-ERR syntax error");
    assert_eq!(client.call(&["FLUSHALL", "ASYNC"]).to_string(), "+OK");
    for index in 0..3 {
        assert_eq!(cluster.client(index).call(&["DBSIZE"]).integer(), 0);
    }
}

#[test]
fn scripts_and_functions_are_loaded_into_every_shard() {
    let cluster = Cluster::start(3, 1, &["redirect=forward"]);
    let tags = cluster.tags();
    let mut client = cluster.client(2);
    let library = "#!lua name=mine\nredis.register_function('put', function(keys, args) return \
                   redis.call('SET', keys[1], args[1]) end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", library]).text(), "mine");
    let again = client.call(&["FUNCTION", "LOAD", library]);
    assert_eq!(again.to_string(), "-ERR Library 'mine' already exists");
    let sha = client.call(&["SCRIPT", "LOAD", "return redis.call('GET', KEYS[1])"]).text();
    for tag in &tags {
        assert_eq!(client.call(&["FCALL", "put", "1", tag, "v"]).to_string(), "+OK");
        assert_eq!(client.call(&["EVALSHA", &sha, "1", tag]).text(), "v");
    }
    assert_eq!(client.call(&["SCRIPT", "EXISTS", &sha, "0"]).to_string(), "[:1, :0]");
    assert_eq!(client.call(&["FUNCTION", "DELETE", "mine"]).to_string(), "+OK");
    assert_eq!(client.call(&["SCRIPT", "FLUSH"]).to_string(), "+OK");
    for tag in &tags {
        assert!(client.call(&["FCALL", "put", "1", tag, "v"]).is_error());
        assert!(client.call(&["EVALSHA", &sha, "1", tag]).to_string().starts_with("-NOSCRIPT"));
    }
}

#[test]
fn a_command_changes_no_shard_while_one_of_them_is_down() {
    let mut cluster = Cluster::start(3, 1, &["redirect=forward", "forward-timeout-ms=500"]);
    let keys = names("k", 100);
    write(&mut cluster.client(0), &keys);
    cluster.kill_node(2);
    let mut client = cluster.client(0);
    let read = client.call(&command("MGET", keys.clone())).to_string();
    assert!(read.starts_with("-CLUSTERDOWN "), "{read}");
    let refused = client.call(&command("DEL", keys.clone())).to_string();
    assert!(refused.starts_with("-CLUSTERDOWN "), "{refused}");
    assert!(client.call(&["DBSIZE"]).is_error(), "the count of some shards is not DBSIZE");
    let tag = &cluster.tags()[2];
    let alone = client.call(&["DEL", &format!("{{{tag}}}1"), &format!("{{{tag}}}2")]).to_string();
    assert!(alone.starts_with("-CLUSTERDOWN "), "{alone}");
    cluster.start_node(2);
    cluster.wait_until_ready();
    assert!(!cluster.cluster_client().get_all(&keys).contains(&Value::Null), "a key was deleted");
}

#[test]
fn clusterscan_covers_all_shards_even_if_clients_are_redirected() {
    let cluster = Cluster::start(3, 1, &["redirect=forward"]);
    let keys = names("k", KEYS);
    write(&mut cluster.client(0), &keys);
    let slot_of_k7 = slot(b"k7").to_string();
    let mut counted = 0;
    for index in 0..3 {
        let mut client = cluster.client(index);
        assert_eq!(client.call(&["CONFIG", "SET", "redirect", "moved"]).text(), "OK");
        assert_eq!(scan_with(&mut client, "CLUSTERSCAN", &["COUNT", "100"]).len(), KEYS);
        let in_slot = scan_with(&mut client, "CLUSTERSCAN", &["SLOT", &slot_of_k7]);
        assert!(in_slot.contains("k7"), "{in_slot:?}");
        assert!(in_slot.iter().all(|key| slot(key.as_bytes()) == slot(b"k7")), "{in_slot:?}");
        // Each node has the slots of its own shard.
        let stats = client.call(&["CLUSTER", "SLOT-STATS", "ORDERBY", "KEY-COUNT"]);
        let counts = stats.items().iter().map(|entry| entry.items()[1].items()[1].integer());
        counted += counts.sum::<i64>();
    }
    assert_eq!(counted, KEYS as i64);
}

/// All keys that SCAN returns until its cursor is 0.
fn scan_all(client: &mut Client, options: &[&str]) -> BTreeSet<String> {
    scan_with(client, "SCAN", options)
}

fn scan_with(client: &mut Client, name: &str, options: &[&str]) -> BTreeSet<String> {
    let (mut found, mut cursor) = (BTreeSet::new(), "0".to_owned());
    loop {
        let mut args = vec![name, cursor.as_str()];
        args.extend(options);
        let step = client.call(&args);
        assert!(!step.is_error(), "{step}");
        found.extend(step.items()[1].items().iter().map(Value::text));
        cursor = step.items()[0].text();
        if cursor == "0" {
            return found;
        }
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn scan_keys_and_dbsize_are_complete_while_slots_move() {
    let mut cluster = Cluster::start(2, 1, &["redirect=forward"]);
    let mut keys = names("k", KEYS);
    keys.extend(names("{one slot}", KEYS_IN_ONE_SLOT));
    write(&mut cluster.client(0), &keys);
    cluster.add_shard();
    let wanted: BTreeSet<String> = keys.iter().cloned().collect();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let check = |port: u16, count: &str| {
            let mut client = Client::connect(port).expect("a node");
            let (mut scans, mut is_last) = (0, false);
            while !is_last {
                // The last scan runs after the slots have moved.
                is_last = is_over.load(Ordering::Relaxed);
                let found = scan_all(&mut client, &["COUNT", count]);
                let missed: Vec<_> = wanted.difference(&found).take(5).collect();
                assert!(missed.is_empty(), "SCAN missed {missed:?} and possibly more");
                let listed = client.call(&["KEYS", "*"]);
                assert_eq!(listed.items().len(), keys.len(), "KEYS returns a wrong number of keys");
                assert_eq!(client.call(&["DBSIZE"]).integer(), keys.len() as i64);
                scans += 1;
            }
            assert!(scans > 1, "no scan started while slots moved");
        };
        for (node, count) in cluster.nodes.iter().zip(["20", "90", "400"]) {
            scope.spawn(move || check(node.port, count));
        }
        let scaled =
            ["3", "2"].map(|shards| cluster.admin(&["scale", "--wait", "--shards", shards]));
        is_over.store(true, Ordering::Relaxed);
        scaled.into_iter().for_each(|(done, output)| assert!(done, "{output}"));
    });
    cluster.remove_shard();
    cluster.add_shard();
    // FLUSHALL also deletes the keys that are in transit between shards.
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| cluster.admin(&["scale", "--wait", "--shards", "3"]));
        std::thread::sleep(Duration::from_millis(50));
        let mut client = cluster.client(0);
        assert_eq!(client.call(&["FLUSHALL"]).to_string(), "+OK");
        assert_eq!(client.call(&["DBSIZE"]).integer(), 0);
        assert!(moving.join().expect("the command runs").0);
    });
    assert_eq!(cluster.client(0).call(&["DBSIZE"]).integer(), 0);
}
