//! A disk that neither finishes nor fails.

use compat_tests::cluster::{Cluster, Site};
use compat_tests::disk::Disk;
use compat_tests::{http, ports, wait};
use tempfile::TempDir;

use super::{LIMIT, insist, metric, try_call};

#[test]
#[ignore = "cargo xtask test: root"]
fn a_leader_whose_disk_hangs_hands_over_and_is_not_ready() {
    let folder = TempDir::new().unwrap();
    let disk = Disk::create(folder.path(), "disk", 256);
    let site =
        |node| Site { data_dir: (node == 0).then(|| disk.path().join("data")), ..Site::default() };
    let mut cluster = Cluster::start_at(ports::free_block(3), 1, 3, &["redirect=forward"], site);
    wait::until_true("node 1 to lead", LIMIT, || {
        cluster.leader(0) == 0 || cluster.admin(&["transfer-leader", "0", "1"]).0
    });
    let port = cluster.nodes[0].port;

    let frozen = disk.freeze();
    wait::until_true("another node to lead", LIMIT, || {
        try_call(port, "SET during 1");
        cluster.leader_now(0).is_some_and(|leader| leader != 0)
    });
    assert!(http::get(port, "/readyz").unwrap().contains("503"));
    assert_eq!(metric(port, "ringfort_disk_hangs"), Some(1.0));
    assert!(cluster.admin(&["status"]).1.contains("has a disk that hangs"));
    assert_eq!(insist(port, "SET forwarded 1"), "OK", "its clients reach the new leader");

    drop(frozen);
    cluster.wait_until_ready();
    cluster.wait_until_replicas_agree();
}
