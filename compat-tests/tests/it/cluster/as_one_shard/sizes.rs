//! Whatever ends on one shard ends on many.

use std::time::{Duration, Instant};

use compat_tests::cluster::{Cluster, Site};
use compat_tests::network::Network;
use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::timing;

use super::{SINGLE_REDIS, ask, encode, meanwhile, patient, pipeline, scale, tags, total};

#[test]
#[ignore = "cargo xtask test"]
fn a_pipeline_has_replies_of_more_bytes_than_a_transaction_may_have() {
    let cluster = Cluster::start(3, 1, &[SINGLE_REDIS, &["transaction-max-bytes=16mb"]].concat());
    let mut client = patient(&cluster, 0);
    let sets = (0..20).map(|key| format!("SETRANGE large{key} {} x", (1 << 20) + key));
    pipeline(&mut client, &sets.collect::<Vec<_>>());
    let lines = (0..100).flat_map(|get| [format!("GET large{}", get % 20), "INCR gets".into()]);
    let replies = pipeline(&mut client, &lines.collect::<Vec<_>>());
    for (get, replies) in replies.chunks(2).enumerate() {
        assert_eq!(replies[0].text().len(), (1 << 20) + get % 20 + 1);
        assert_eq!(replies[1].integer(), get as i64 + 1);
    }
}

#[test]
#[ignore = "cargo xtask long"]
fn a_long_script_and_a_long_multi_end_and_cause_no_election() {
    let cluster = Cluster::start(3, 3, SINGLE_REDIS);
    let (terms, mut client) = (total(&cluster, "raft_term"), patient(&cluster, 0));
    let script = "for~n=1,45000~do~redis.call('set','undeclared'..n,n)~end~return~1";
    assert_eq!(ask(&mut client, &format!("EVAL {script} 0")), Value::Integer(1));
    let queued = (0..15_000).map(|key| format!("INCR queued{}", key / 2));
    let lines = ["MULTI".into()].into_iter().chain(queued).chain(["EXEC".into()]);
    let replies = pipeline(&mut client, &lines.collect::<Vec<_>>());
    let counts = replies.last().unwrap().items().iter().map(Value::integer);
    assert!(counts.eq([1, 2].repeat(7_500)));
    assert_eq!(ask(&mut client, "DBSIZE").integer(), 52_500);
    timing::expect(total(&cluster, "raft_term") == terms, "a shard has held an election");
}

#[test]
#[ignore = "cargo xtask long: alone"]
fn large_values_in_several_shards_cause_no_election() {
    let cluster = Cluster::start(2, 3, SINGLE_REDIS);
    let [a, b] = &tags(&cluster)[..] else { panic!("two shards") };
    let (terms, value) = (total(&cluster, "raft_term"), "v".repeat(30 << 20));
    for node in [0, 1, 4] {
        let mut client = patient(&cluster, node);
        assert_eq!(client.call(&["MSET", a, &value, b, &value]).text(), "OK");
        // The client would decode the first value again with each packet of the second.
        client.send(&encode(&[format!("MGET {a} {b}"), "PING".into()])).unwrap();
        let bulk = format!("${}\r\n{value}\r\n", value.len());
        let expected = format!("*2\r\n{bulk}{bulk}+PONG\r\n");
        assert!(client.read_until(b"+PONG\r\n").unwrap() == expected.as_bytes());
    }
    timing::expect(total(&cluster, "raft_term") == terms, "a shard has held an election");
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn a_wide_read_is_whole_and_soon_answered_while_slots_move() {
    let mut cluster = Cluster::start(2, 1, SINGLE_REDIS);
    let keys: Vec<String> = (0..2_000).map(|key| format!("key{key}")).collect();
    let mut client = patient(&cluster, 0);
    ask(&mut client, &format!("MSET {} 1", keys.join(" 1 ")));
    cluster.add_shard();
    let (read, mut longest) = (format!("MGET {}", keys.join(" ")), Duration::ZERO);
    let read = || {
        let began = Instant::now();
        let values = ask(&mut client, &read);
        longest = longest.max(began.elapsed());
        assert_eq!(values.items(), vec![Value::Bulk("1".into()); keys.len()]);
    };
    meanwhile(read, || scale(&cluster, 3));
    timing::expect(longest < Duration::from_secs(1), &format!("a read took {longest:?}"));
}

/// A message that travels for longer than a session lasts without one.
#[test]
#[ignore = "cargo xtask test: root"]
fn a_large_value_crosses_a_slow_link() {
    let network = Network::create(2);
    let site = |host| Site { through: network.on(host), ..Site::default() };
    let cluster = Cluster::start_at(network.port(0), 2, 1, SINGLE_REDIS, site);
    let [near, far] = &tags(&cluster)[..] else { panic!("two shards") };
    let mut client = patient(&cluster, 0);
    ask(&mut client, &format!("SETRANGE {far} 3999999 x"));
    network.throttle(1, "16mbit");
    assert_eq!(ask(&mut client, &format!("MGET {near} {far}")).items()[1].text().len(), 4_000_000);
    client
        .send(&encode(&[format!("RENAME {far} {near}"), format!("RENAME {near} {far}")]))
        .unwrap();
    assert_eq!([(); 2].map(|()| client.reply().unwrap().to_string()), ["+OK", "+OK"]);
    assert_eq!(ask(&mut client, &format!("STRLEN {far}")).integer(), 4_000_000);
}

/// As pottery asks a HyperLogLog for many elements.
#[test]
fn a_multi_that_copies_a_key_many_times_sends_it_a_few_times() {
    let (cluster, alone) = (Cluster::start(2, 1, SINGLE_REDIS), Standalone::start(&[]));
    let [a, b] = &tags(&cluster)[..] else { panic!("two shards") };
    let mut lines = vec![format!("PFADD {a} 1 2 3"), format!("SET {a}s 0"), "MULTI".into()];
    for round in 0..1_500 {
        lines.extend([
            format!("COPY {a} {b}"),
            format!("PFADD {b} {round}"),
            format!("UNLINK {b}"),
        ]);
        if round % 300 == 299 {
            lines.extend([
                format!("RENAME {a}s {b}s"),
                format!("INCR {b}s"),
                format!("PEXPIREAT {b}s 9999999999999"),
            ]);
            lines.extend([
                format!("COPY {b}s {a}s"),
                format!("MGET {a}s {b}s other"),
                "DBSIZE".into(),
            ]);
        }
    }
    lines.extend([format!("COPY {a} {b}"), format!("PFADD {b} last"), "EXEC".into()]);
    lines.extend([format!("PFCOUNT {b}"), format!("PEXPIRETIME {a}s"), format!("GET {b}s")]);
    assert!(pipeline(&mut patient(&cluster, 0), &lines) == pipeline(&mut alone.client(), &lines));
    let steps = total(&cluster, "cross_shard_steps");
    assert!(steps < 400, "{steps} steps");
}

#[test]
fn a_scan_takes_as_many_requests_as_it_has_pages() {
    let cluster = Cluster::start(4, 1, SINGLE_REDIS);
    let mut client = cluster.client(0);
    let keys: Vec<String> = (0..1_000).map(|key| format!("key{key}")).collect();
    ask(&mut client, &format!("MSET {} 1", keys.join(" 1 ")));
    for (count, requests_max) in [(10, 200), (100, 20), (10_000, 4)] {
        let (mut cursor, mut found, mut requests) = ("0".to_owned(), Vec::new(), 0);
        while requests == 0 || cursor != "0" {
            let page = ask(&mut client, &format!("SCAN {cursor} COUNT {count}"));
            found.extend(page.items()[1].items().iter().map(Value::text));
            (cursor, requests) = (page.items()[0].text(), requests + 1);
        }
        found.sort_by_key(|key| key[3..].parse::<u32>().unwrap());
        assert_eq!(found, keys);
        assert!(requests <= requests_max, "COUNT {count}: {requests} requests");
    }
}
