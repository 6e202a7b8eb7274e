//! No client is served below feature level 3.

use compat_tests::cluster::{Cluster, Site};
use compat_tests::golden::{Release, folders};
use compat_tests::machines::LIMIT;
use compat_tests::trials::upgrade::feature_level;
use compat_tests::{ports, wait};

#[test]
fn a_new_cluster_with_an_absent_node_does_not_serve_as_the_first_release() {
    let mut cluster =
        Cluster::configure_at(ports::free_block(6), 2, 3, &["single-redis=yes"], |_| {
            Site::default()
        });
    let (present, absent) = ([0, 1, 3, 4], [2, 5]);
    present.into_iter().for_each(|index| cluster.start_node(index));
    for index in present {
        cluster.wait_for_node(index);
        let mut client = cluster.client(index);
        for command in ["SELECT 1", "JSON.SET j $ 1", "MSETNX a 1 b 1 c 1 d 1 e 1", "RENAME j k"] {
            let reply = client.call(&command.split(' ').collect::<Vec<_>>());
            assert!(!reply.is_error(), "node {index}, {command}: {reply}");
        }
    }
    let port = cluster.nodes[0].port;
    assert_eq!(feature_level(port), 3, "an absent node may run an older release");
    absent.into_iter().for_each(|index| cluster.start_node(index));
    wait::until_true("the level to rise further", LIMIT, || feature_level(port) > 3);
}

#[test]
fn older_data_is_raised_before_the_first_client_and_only_as_far_as_clients_need() {
    for release in Release::all().iter().filter(|release| !release.has_machines()) {
        let node = folders::open_standalone(release, &[]);
        assert_eq!(node.client().call(&["JSON.SET", "new", "$", "1"]).to_string(), "+OK");
        assert_eq!(feature_level(node.port), 3, "{}", release.version);
    }
}
