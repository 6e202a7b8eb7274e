//! Rolling restart: the nodes are restarted one after the other while clients work.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::timing;
use rustix::process::Signal;

use super::expect_no_disruption;
use super::steady::SteadyLoad;

/// A node waits up to ten seconds for its clients to disconnect, by default. These do so at once.
const STOP_MAX: Duration = Duration::from_secs(9);

#[test]
#[ignore = "cargo xtask long: python, node, alone"]
fn clients_work_undisturbed_during_a_rolling_restart() {
    let mut cluster = Cluster::start(3, 3, &[]);
    let load = SteadyLoad::start(cluster.nodes[0].port, &cluster.tags());
    let mut stops = Vec::new();
    for index in 0..cluster.nodes.len() {
        let led = cluster.leader(cluster.nodes[index].shard) == index;
        stops.push((index, led, cluster.stop_node(index)));
        cluster.start_node(index);
        cluster.wait_for_node(index);
    }
    let report = load.stop();
    println!("node, whether it led, how long it took to stop: {stops:?}");
    expect_no_disruption(&report, &mut cluster.cluster_client());
    cluster.wait_until_replicas_agree();
    let slowest = stops.iter().map(|(_, _, took)| *took).max().expect("nodes were stopped");
    timing::expect(slowest < STOP_MAX, &format!("a node took {slowest:.1?} to stop"));
}

/// Some clients never ask for the slots again after a refused connection.
#[test]
fn a_stopping_leader_accepts_clients_until_the_others_name_its_successor() {
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let port = cluster.nodes[leader].port;
    let mut follower = cluster.client((leader + 1) % 3);
    // The handover waits a second for this node's answer.
    cluster.signal((leader + 2) % 3, Signal::STOP);
    cluster.signal(leader, Signal::TERM);
    timing::until_true("a refused connection", STOP_MAX, || Client::connect(port).is_err());
    let slots = follower.call(&["CLUSTER", "SLOTS"]);
    let master_port = slots.items()[0].items()[2].items()[1].integer();
    assert_ne!(master_port, i64::from(port));
}
