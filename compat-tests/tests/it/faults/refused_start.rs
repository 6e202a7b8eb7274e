//! A start that fails at damaged data leaves no trace at other nodes.

use std::time::Duration;

use compat_tests::cluster::Cluster;
use compat_tests::disk::{copy, files};
use compat_tests::wait;

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn a_shard_has_a_leader_after_two_damaged_folders_were_put_back() {
    let mut cluster = Cluster::start(1, 3, &["checkpoint-entries=10", "redirect=forward"]);
    let mut client = cluster.client(0);
    assert_eq!(client.call(&["SET", "kept", "1"]).text(), "OK");
    // The meta group is opened last, after the node's shard.
    let meta_pack = |cluster: &Cluster, node: usize| {
        let packs = files(&cluster.nodes[node].data_dir.join("packs")).into_iter();
        packs.filter(|file| file.to_string_lossy().contains("/ffffffff-")).min()
    };
    let mut limits = (1_u64 << 40..).map(|bytes| bytes.to_string());
    wait::until_true("checkpoints of the meta group", PATIENCE, || {
        client.call(&["CONFIG", "SET", "maxmemory", &limits.next().unwrap()]);
        (1..3).all(|node| meta_pack(&cluster, node).is_some())
    });
    cluster.wait_until_replicas_agree();
    for node in 1..3 {
        cluster.kill_node(node);
        let (data, intact) = (cluster.nodes[node].data_dir.clone(), tempfile::tempdir().unwrap());
        copy(&data, &intact.path().join("data"));
        let pack = meta_pack(&cluster, node).unwrap();
        let mut bytes = std::fs::read(&pack).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(pack, bytes).unwrap();
        // As under a supervisor.
        for _ in 0..10 {
            cluster.start_node(node);
            wait::until_true("the node to refuse its data", PATIENCE, || cluster.has_ended(node));
        }
        std::fs::remove_dir_all(&data).unwrap();
        copy(&intact.path().join("data"), &data);
    }
    (1..3).for_each(|node| cluster.start_node(node));
    wait::until_true("the shard to serve", PATIENCE, || {
        client.call(&["INCRBY", "kept", "0"]).to_string() == ":1"
    });
}
