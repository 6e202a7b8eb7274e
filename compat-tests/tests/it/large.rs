//! A large value in a cluster delays other clients, but causes no election.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::timing;

/// Large enough that copies and checksums of it could delay heartbeats beyond the election timeout.
const VALUE_BYTES: usize = 100 << 20;
/// Enough for three replicas on one slow disk.
const WRITE_LIMIT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "cargo xtask test: alone"]
fn a_value_of_100_mb_causes_no_election() {
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let term = cluster.status(leader, "term");
    let port = cluster.nodes[leader].port;
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let others = scope.spawn(|| {
            let mut client = Client::connect_within(port, WRITE_LIMIT).unwrap();
            let mut longest = Duration::ZERO;
            while !is_done.load(Ordering::Relaxed) {
                let started = Instant::now();
                assert_eq!(client.call(&["SET", "small", "value"]), Value::Status("OK".into()));
                longest = longest.max(started.elapsed());
            }
            longest
        });
        let mut client = Client::connect_within(port, WRITE_LIMIT).unwrap();
        let value = vec![b'v'; VALUE_BYTES];
        let set = client.call(&[&b"SET"[..], b"large", &value]);
        is_done.store(true, Ordering::Relaxed);
        println!("another client waited for up to {:?}", others.join().unwrap());
        assert_eq!(set, Value::Status("OK".into()));
        assert_eq!(client.call(&["STRLEN", "large"]), Value::Integer(VALUE_BYTES as i64));
    });
    let after = (cluster.leader(0), cluster.status(leader, "term"));
    timing::expect(after == (leader, term), "the value caused an election");
}
