//! A timeout that the user has set keeps its effect.

use std::time::{Duration, Instant};

use compat_tests::cluster::Cluster;
use compat_tests::timing;
use rustix::process::Signal;

#[test]
#[ignore = "cargo xtask test: alone"]
fn a_read_without_a_quorum_does_not_wait_for_a_long_election_timeout() {
    let settings =
        ["raft-election-ms=4000", "forward-timeout-ms=500", "read-consistency=read-index"];
    let cluster = Cluster::start(1, 3, &settings);
    let leader = cluster.leader(0);
    let mut client = cluster.client(leader);
    assert_eq!(client.call(&["SET", "key", "1"]).text(), "OK");
    (1..3).for_each(|other| cluster.signal((leader + other) % 3, Signal::STOP));
    let (sent, reply) = (Instant::now(), client.call(&["GET", "key"]));
    assert!(reply.to_string().starts_with("-CLUSTERDOWN"), "{reply}");
    let took = sent.elapsed();
    timing::expect(took < Duration::from_secs(3), &format!("the refusal took {took:.1?}"));
}
