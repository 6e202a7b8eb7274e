//! Nodes that start without their volumes, with `bootstrap = true` still in the first one's file.

use std::fs;

use compat_tests::cluster::Cluster;
use compat_tests::standalone::is_ready;
use compat_tests::wait;

use super::{LIMIT, insist, metric, try_call};

/// Three stopped nodes with one key.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::start(1, 3, &["redirect=forward"]);
    insist(cluster.nodes[0].port, "SET stored yes");
    cluster.wait_until_replicas_agree();
    cluster.stop_all();
    cluster
}

fn start_unmounted(cluster: &mut Cluster, node: usize) {
    let dir = &cluster.nodes[node].data_dir;
    fs::rename(dir, dir.with_extension("volume")).expect("a writable folder");
    cluster.start_node(node);
}

fn start_mounted(cluster: &mut Cluster, node: usize) {
    if cluster.has_ended(node) {
        cluster.nodes[node].process = None;
    } else {
        cluster.kill_node(node);
    }
    let dir = &cluster.nodes[node].data_dir;
    fs::remove_dir_all(dir).expect("a writable folder");
    fs::rename(dir.with_extension("volume"), dir).expect("a writable folder");
    cluster.start_node(node);
}

fn expect_data_everywhere(cluster: &mut Cluster) {
    cluster.wait_until_ready();
    cluster.wait_until_replicas_agree();
    for node in &cluster.nodes {
        assert_eq!(insist(node.port, "GET stored"), "yes");
        assert!(!node.data_dir.join("set-aside").exists(), "no node has given up its data");
    }
}

#[test]
fn two_nodes_that_start_without_their_volumes_do_not_erase_the_data() {
    let mut cluster = stopped_cluster();
    [0, 1].into_iter().for_each(|node| start_unmounted(&mut cluster, node));
    insist(cluster.nodes[0].port, "SET new 1");
    assert!(cluster.log(0).contains("forming a new, empty group without node 3"));

    cluster.start_node(2);
    wait::until_true("the new group to stop", LIMIT, || {
        cluster.has_ended(0) && cluster.has_ended(1)
    });
    assert!(
        cluster.log(0).contains("node 3 has data of the earlier cluster"),
        "{}",
        cluster.log(0)
    );
    [0, 1].into_iter().for_each(|node| start_mounted(&mut cluster, node));
    expect_data_everywhere(&mut cluster);
}

#[test]
fn bootstrap_forms_no_cluster_while_a_node_knows_the_earlier_one() {
    let mut cluster = stopped_cluster();
    cluster.start_node(2);
    [0, 1].into_iter().for_each(|node| start_unmounted(&mut cluster, node));
    wait::until_true("node 1 to say why it waits", LIMIT, || {
        cluster.log(0).contains("does not form the group")
    });
    assert!(try_call(cluster.nodes[0].port, "SET new 1").is_none_or(|reply| reply.is_error()));
    [1, 0].into_iter().for_each(|node| start_mounted(&mut cluster, node));
    expect_data_everywhere(&mut cluster);
}

#[test]
fn a_node_with_its_volume_does_not_follow_a_cluster_that_was_formed_anew() {
    let mut cluster = stopped_cluster();
    (0..3).for_each(|node| start_unmounted(&mut cluster, node));
    cluster.wait_until_ready();
    insist(cluster.nodes[0].port, "SET new 1");

    start_mounted(&mut cluster, 2);
    let port = cluster.nodes[2].port;
    wait::until_true("an alert", LIMIT, || metric(port, "ringfort_foreign_nodes") == Some(2.0));
    assert!(!is_ready(port));
    assert!(cluster.admin(&["status"]).1.contains("another cluster of this name"));
    [1, 0].into_iter().for_each(|node| start_mounted(&mut cluster, node));
    expect_data_everywhere(&mut cluster);
}
