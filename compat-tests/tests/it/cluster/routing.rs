//! Which node serves which key, and the order of replies.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::slot;
use compat_tests::resp::{self, Value};
use compat_tests::wait;
use rustix::process::Signal;

/// Commands of one pipeline.
const PIPELINE_COMMANDS: usize = 20_000;

#[test]
fn every_node_answers_for_its_shard_and_redirects_for_others() {
    let cluster = Cluster::start(3, 3, &[]);
    let tags = cluster.tags();
    let leaders: Vec<u16> = (0..3).map(|shard| cluster.nodes[cluster.leader(shard)].port).collect();
    for index in 0..cluster.nodes.len() {
        let mut client = cluster.client(index);
        for (shard, tag) in tags.iter().enumerate() {
            let key = format!("{{{tag}}}:{index}");
            let set = client.call(&["SET", &key, "v"]);
            if shard == cluster.nodes[index].shard {
                assert_eq!(set.to_string(), "+OK", "node {index} answers for its shard");
                assert_eq!(client.call(&["GET", &key]).text(), "v");
                assert_eq!(client.call(&["INCR", &format!("{key}:n")]).integer(), 1);
            } else {
                let moved = format!("-MOVED {} 127.0.0.1:{}", slot(key.as_bytes()), leaders[shard]);
                assert_eq!(set.to_string(), moved, "node {index} redirects to the leader");
            }
        }
        let both = [format!("{{{}}}a", tags[0]), format!("{{{}}}b", tags[1])];
        let crossed = client.call(&["MGET", &both[0], &both[1]]);
        let text = "-CROSSSLOT Keys in request don't hash to the same slot";
        assert_eq!(crossed.to_string(), text);
    }
}

#[test]
fn a_long_pipeline_is_answered_in_order_by_every_node() {
    let cluster = Cluster::start(2, 3, &[]);
    let tags = cluster.tags();
    for index in 0..cluster.nodes.len() {
        let shard = cluster.nodes[index].shard;
        let mut requests = Vec::new();
        let mut wanted = Vec::new();
        for number in 0..PIPELINE_COMMANDS / 5 {
            let key = format!("{{{}}}:{index}:{number}", tags[shard]);
            let counter = format!("{{{}}}:{index}", tags[shard]);
            let text = number.to_string();
            resp::request(&["SET", &key, &text], &mut requests);
            wanted.push(Some(Value::Status("OK".into())));
            resp::request(&["GET", &key], &mut requests);
            wanted.push(Some(Value::Bulk(text.clone().into_bytes())));
            resp::request(&["ECHO", &text], &mut requests);
            wanted.push(Some(Value::Bulk(text.into_bytes())));
            resp::request(&["INCR", &counter], &mut requests);
            wanted.push(Some(Value::Integer(number as i64 + 1)));
            resp::request(&["GET", &format!("{{{}}}", tags[1 - shard])], &mut requests);
            wanted.push(None);
        }
        let mut client = cluster.client(index);
        let replies = client.pipeline(&requests, wanted.len()).expect("all are answered");
        for (at, (reply, wanted)) in replies.iter().zip(&wanted).enumerate() {
            let reply = resp::decode(reply).expect("a whole reply").0;
            match wanted {
                Some(wanted) => assert_eq!(&reply, wanted, "reply {at} of node {index}"),
                None => assert!(reply.to_string().starts_with("-MOVED "), "reply {at}: {reply}"),
            }
        }
    }
}

#[test]
fn transactions_and_watches_work_through_followers() {
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let follower = (0..3).find(|index| *index != leader).expect("a follower");
    let (mut near, mut far) = (cluster.client(follower), cluster.client(leader));
    for name in ["a", "b"] {
        near.call(&["SET", name, "0"]);
    }
    assert_eq!(near.call(&["MULTI"]).to_string(), "+OK");
    assert_eq!(near.call(&["INCR", "{a}"]).to_string(), "+QUEUED");
    assert_eq!(near.call(&["GET", "{a}"]).to_string(), "+QUEUED");
    assert_eq!(near.call(&["EXEC"]).to_string(), "[:1, \"1\"]");

    near.call(&["WATCH", "a"]);
    far.call(&["SET", "a", "changed"]);
    near.call(&["MULTI"]);
    near.call(&["SET", "a", "lost update"]);
    assert_eq!(near.call(&["EXEC"]), Value::Null);
    assert_eq!(far.call(&["GET", "a"]).text(), "changed");

    near.call(&["WATCH", "a"]);
    near.call(&["MULTI"]);
    near.call(&["SET", "a", "mine"]);
    assert_eq!(near.call(&["EXEC"]).to_string(), "[+OK]");
    assert_eq!(far.call(&["GET", "a"]).text(), "mine");
}

#[test]
fn a_write_is_seen_by_the_next_read_on_any_node() {
    let cluster = Cluster::start(1, 3, &[]);
    let mut clients: Vec<Client> = (0..3).map(|index| cluster.client(index)).collect();
    for number in 0..300 {
        let value = number.to_string();
        clients[number % 3].call(&["SET", "k", &value]);
        let reader = &mut clients[(number + 1) % 3];
        assert_eq!(reader.call(&["GET", "k"]).text(), value, "a stale read");
    }
}

#[test]
fn a_follower_serves_readonly_clients_from_its_own_data() {
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let follower = (0..3).find(|index| *index != leader).expect("a follower");
    cluster.client(leader).call(&["SET", "k", "v"]);
    let mut client = cluster.client(follower);
    assert_eq!(client.call(&["READONLY"]).to_string(), "+OK");
    wait::until_true("the follower to have the write", Duration::from_secs(10), || {
        client.call(&["GET", "k"]) == Value::Bulk(b"v".to_vec())
    });
    assert_eq!(client.call(&["SET", "k", "w"]).to_string(), "+OK", "a write is still forwarded");
    assert_eq!(client.call(&["READWRITE"]).to_string(), "+OK");
    assert_eq!(client.call(&["GET", "k"]).text(), "w");
}

#[test]
fn a_replica_that_lags_too_much_leaves_reads_to_the_leader() {
    let cluster = Cluster::start(1, 3, &["replica-max-lag-ms=1000"]);
    let leader = cluster.leader(0);
    let follower = (leader + 1) % 3;
    cluster.client(leader).call(&["SET", "k", "v"]);
    let mut client = cluster.client(follower);
    assert_eq!(client.call(&["READONLY"]).to_string(), "+OK");
    let limit = Duration::from_secs(30);
    let forwarded = |client: &mut Client| {
        assert_eq!(client.call(&["GET", "k"]).text(), "v");
        let info = client.call(&["INFO", "stats"]).text();
        let line = info.lines().find(|line| line.starts_with("total_forwarded_requests:"));
        line.expect("the field").to_owned()
    };
    wait::until_true("the replica to answer itself", limit, || {
        forwarded(&mut client) == forwarded(&mut client)
    });

    let others = [leader, (leader + 2) % 3];
    others.iter().for_each(|node| cluster.signal(*node, Signal::STOP));
    wait::until_true("the replica to have no news", limit, || {
        client.call(&["GET", "k"]).to_string().starts_with("-CLUSTERDOWN ")
    });
    let set = client.call(&["CONFIG", "SET", "replica-max-lag-ms", "0"]);
    assert_eq!(set.to_string(), "+OK");
    assert_eq!(client.call(&["GET", "k"]).text(), "v", "without a limit it returns what it has");
    others.iter().for_each(|node| cluster.signal(*node, Signal::CONT));
}

#[test]
fn with_redirect_forward_any_node_answers_any_key() {
    let cluster = Cluster::start(3, 1, &["redirect=forward"]);
    let tags = cluster.tags();
    for index in 0..cluster.nodes.len() {
        let mut client = cluster.client(index);
        for tag in &tags {
            let key = format!("{{{tag}}}:{index}");
            assert_eq!(client.call(&["SET", &key, "v"]).to_string(), "+OK");
            assert_eq!(client.call(&["GET", &key]).text(), "v");
        }
    }
}

#[test]
fn unwatch_through_a_follower_does_not_log_a_refused_request() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let mut client = cluster.client((leader + 1) % 3);
    for command in [&["WATCH", "k"][..], &["UNWATCH"], &["SET", "k", "v"]] {
        assert_eq!(client.call(command).to_string(), "+OK");
    }
    let process = cluster.nodes[leader].process.as_mut().expect("a running node");
    assert!(!process.log().contains("refused"), "{}", process.tail());
}

#[test]
fn a_script_loaded_at_a_forwarding_node_runs_on_every_shard() {
    let cluster = Cluster::start(2, 1, &["redirect=forward"]);
    let mut client = cluster.client(0);
    let sha = client.call(&["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"]).text();
    for tag in cluster.tags() {
        let key = format!("{{{tag}}}n");
        assert_eq!(client.call(&["EVALSHA", &sha, "1", &key]).to_string(), ":1");
        client.call(&["MULTI"]);
        client.call(&["EVALSHA", &sha.to_uppercase(), "1", &key]);
        assert_eq!(client.call(&["EXEC"]).items()[0].to_string(), ":2");
    }
    let unknown = client.call(&["EVALSHA", &"0".repeat(40), "1", "k"]);
    assert!(unknown.to_string().starts_with("-NOSCRIPT"), "{unknown}");
}

#[test]
fn a_client_that_takes_a_follower_for_the_leader_is_redirected_after_some_seconds() {
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    let leader = cluster.leader(0);
    let mut client = cluster.client(leader);
    let mut readonly = cluster.client(leader);
    assert_eq!(readonly.call(&["READONLY"]).text(), "OK");
    let to = cluster.nodes[(leader + 1) % 3].port;
    let (done, output) =
        cluster.admin(&["transfer-leader", "0", &((leader + 1) % 3 + 1).to_string()]);
    assert!(done, "{output}");
    assert_eq!(client.call(&["SET", "k", "v"]).text(), "OK", "it is forwarded at first");
    let moved = format!("-MOVED {} 127.0.0.1:{to}", slot(b"k"));
    wait::until_true("a redirection", Duration::from_secs(30), || {
        client.call(&["SET", "k", "v"]).to_string() == moved
    });
    let mut pipeline = Vec::new();
    (0..2).for_each(|_| resp::request(&["SET", "k", "v"], &mut pipeline));
    let replies = client.pipeline(&pipeline, 2).unwrap();
    assert_eq!(replies, [b"+OK\r\n"; 2], "a single command tells it before a pipeline does");
    wait::until_true("a redirection of a pipeline", Duration::from_secs(30), || {
        client.pipeline(&pipeline, 2).unwrap()[0].starts_with(moved.as_bytes())
    });
    assert_eq!(readonly.call(&["GET", "k"]).text(), "v", "a replica serves reads");
    // A client without cluster support may connect to any node.
    assert_eq!(cluster.client(leader).call(&["SET", "k", "w"]).text(), "OK");
}
