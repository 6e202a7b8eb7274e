//! Replicas compare their data, while scripts, expiry and eviction could make it differ.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::wait;

/// Comparisons to wait for at every node.
const COMPARISONS: u64 = 8;
/// A comparison follows each checkpoint, at most one a second.
const LIMIT: Duration = Duration::from_secs(90);
/// Commands between two reads of the metrics.
const ROUND: usize = 200;

fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let mut http = Client::connect(cluster.nodes[node].port + 20_000).expect("it serves HTTP");
    http.send(b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n").expect("it reads");
    let page = String::from_utf8(http.read_to_close().expect("it answers")).expect("it is text");
    let line = page.lines().find(|line| line.starts_with(&format!("{name}{{")));
    let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in\n{page}"))
}

#[test]
#[ignore = "cargo xtask test"]
fn replicas_stay_equal_under_scripts_expiry_and_eviction() {
    let settings = ["checkpoint-entries=50", "maxmemory=3mb", "maxmemory-policy=allkeys-lru"];
    let cluster = Cluster::start(1, 3, &settings);
    let mut client = cluster.cluster_client();
    let value = vec![b'v'; 20_000];
    let script = b"redis.call('ZADD', KEYS[1], math.random(1000), ARGV[1]); \
                   return redis.call('SPOP', KEYS[2])";
    let mut done: usize = 0;
    wait::until_true("the replicas to be compared", LIMIT, || {
        for number in done..done + ROUND {
            let [key, set, other] =
                ["k", "{t}set", "{t}other"].map(|name| format!("{name}{}", number % 7_000));
            let (key, set, other) = (key.as_bytes(), set.as_bytes(), other.as_bytes());
            let text = number.to_string();
            let commands: [&[&[u8]]; 6] = [
                &[b"SET", key, &value],
                &[b"SET", key, text.as_bytes(), b"PX", b"20"],
                &[b"SADD", set, b"a", b"b", text.as_bytes()],
                &[b"EVAL", script, b"2", other, set, text.as_bytes()],
                &[b"XADD", b"stream", b"MAXLEN", b"100", b"*", b"field", text.as_bytes()],
                &[b"PFADD", b"sketch", text.as_bytes()],
            ];
            let args = commands[number % commands.len()];
            let key = if args[0] == b"EVAL" { args[3] } else { args[1] };
            // A write may fail while there is no leader. That does not matter here.
            let _ = client.call(key, args);
        }
        done += ROUND;
        let compared = |node| metric(&cluster, node, "ringfort_replica_comparisons_total");
        (0..3).all(|node| compared(node) >= COMPARISONS)
    });
    for node in 0..3 {
        assert_eq!(metric(&cluster, node, "ringfort_replica_differs"), 0, "node {node}");
        assert!(!cluster.log(node).contains("the replicas differ"), "{}", cluster.log(node));
    }
    let port = cluster.nodes[cluster.leader(0)].port;
    let stat = |field| info_field(port, "stats", field).expect("it is in INFO");
    let (expired, evicted) = (stat("expired_keys"), stat("evicted_keys"));
    println!("{done} commands; the leader expired {expired} keys and evicted {evicted}");
    let digested = metric(&cluster, 0, "ringfort_replica_slots_digested_total");
    println!("node 0 digested {digested} slots");
    assert!(evicted != "0", "nothing was evicted");
}
