//! `maxmemory`: pipelines, eviction, and the replies that ONCE keeps.

use std::time::{SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::resp::request;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::{LIMIT, insist};

/// Sends commands in one pipeline, and returns the replies as they were encoded.
fn pipeline(client: &mut Client, lines: impl Iterator<Item = String>) -> Vec<String> {
    let (mut requests, mut count) = (Vec::new(), 0);
    for line in lines {
        request(&line.split(' ').collect::<Vec<_>>(), &mut requests);
        count += 1;
    }
    let replies = client.pipeline(&requests, count).expect("the node answers");
    replies.iter().map(|reply| String::from_utf8_lossy(reply).into_owned()).collect()
}

#[test]
fn a_pipeline_does_not_pass_maxmemory() {
    let cluster = Cluster::start(1, 3, &["maxmemory=10mb"]);
    let mut client = cluster.client(cluster.leader(0));
    client.call(&["SETRANGE", "{k}source", "3999999", "x"]);
    for command in ["SETBIT {k}# 32000000 1", "SETRANGE {k}# 4000000 x", "COPY {k}source {k}#"] {
        let replies = pipeline(&mut client, (0..10).map(|n| command.replace('#', &n.to_string())));
        let refused = replies.iter().filter(|reply| reply.starts_with("-OOM")).count();
        assert_eq!(refused, 8, "{command}: {replies:?}");
        client.call(&["DEL", "{k}0", "{k}1"]);
    }
    let in_turn =
        (0..10).flat_map(|_| ["COPY {k}source {k}copy".to_owned(), "DEL {k}copy".to_owned()]);
    assert!(
        pipeline(&mut client, in_turn).iter().all(|reply| reply == ":1\r\n"),
        "what is freed counts"
    );
    cluster.wait_until_replicas_agree();
}

#[test]
fn eviction_beside_a_large_hash_tag_keeps_the_hot_keys_also_after_a_failover() {
    const HOT: usize = 200;
    let mut cluster =
        Cluster::start(1, 3, &["maxmemory-policy=allkeys-lfu", "fsync=no", "redirect=forward"]);
    let leader = cluster.leader(0);
    let mut client = cluster.client(leader);
    pipeline(&mut client, (0..HOT).map(|n| format!("SET session:{n} v")));
    pipeline(&mut client, (0..20_000).map(|n| format!("SET {{t}}:{n} v")));
    // A follower answers OBJECT FREQ from its own data after READONLY.
    let knows_hot_keys = |node: usize| {
        let mut follower = cluster.client(node);
        follower.call(&["READONLY"]);
        let replies = pipeline(&mut follower, (0..HOT).map(|n| format!("OBJECT FREQ session:{n}")));
        replies.iter().all(|reply| reply[1..].trim_end().parse::<u8>().is_ok_and(|count| count > 5))
    };
    wait::until_true("the followers to know the hot keys", LIMIT, || {
        pipeline(&mut client, (0..HOT * 5).map(|n| format!("GET session:{}", n % HOT)));
        (0..3).all(knows_hot_keys)
    });

    cluster.kill_node(leader);
    let port = cluster.nodes[cluster.successor(leader)].port;
    let used = info_field(port, "memory", "used_memory").unwrap();
    insist(port, &format!("CONFIG SET maxmemory {used}"));
    let mut client = Client::connect(port).unwrap();
    pipeline(&mut client, (0..10_000).map(|n| format!("SET {{t}}:new{n} v")));
    assert!(info_field(port, "stats", "evicted_keys").unwrap().parse::<u64>().unwrap() > 5_000);
    let left = pipeline(&mut client, (0..HOT).map(|n| format!("EXISTS session:{n}")));
    assert_eq!(left.iter().filter(|reply| *reply == ":1\r\n").count(), HOT);
}

fn token(name: impl std::fmt::Display) -> String {
    format!(
        "{}-{name}",
        SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970").as_millis()
    )
}

#[test]
fn a_resent_once_gets_its_reply_when_memory_is_full() {
    let server = Standalone::start(&[]);
    let (mut client, first) = (server.client(), token("first"));
    assert_eq!(client.call(&["ONCE", "n", &first, "INCR", "n"]).integer(), 1);
    client.call(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(client.call(&["ONCE", "n", &first, "INCR", "n"]).integer(), 1);
    assert!(client.call(&["ONCE", "n", &token("new"), "INCR", "n"]).to_string().contains("OOM"));
    assert_eq!(client.call(&["ONCE", "n", &token("frees"), "DEL", "n"]).integer(), 1);
}

#[test]
fn the_replies_of_once_evict_no_key() {
    let server = Standalone::start(&["maxmemory=4mb", "maxmemory-policy=allkeys-lru"]);
    let mut client = server.client();
    client.call(&["SET", "large", &"x".repeat(20_000)]);
    let replies =
        pipeline(&mut client, (0..200).map(|n| format!("ONCE large {} GET large", token(n))));
    assert!(replies[0].starts_with("$20000") && replies[199].contains("once-maxmemory"));
    assert_eq!(client.call(&["SET", "other", "1"]).text(), "OK");
    assert_eq!(client.call(&["DBSIZE"]).integer(), 2);
}

#[test]
fn once_shows_no_password_in_the_slow_log() {
    let server = Standalone::start(&["slowlog-log-slower-than=0"]);
    let mut client = server.client();
    client.call(&["ONCE", "k", &token("a"), "AUTH", "user", "hunter2"]);
    let logged = client.call(&["SLOWLOG", "GET"]).to_string();
    assert!(logged.contains("AUTH") && !logged.contains("hunter2"), "{logged}");
}
