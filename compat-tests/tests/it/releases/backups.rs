//! This version restores the backups of every release, and then gives the release's own replies.

use compat_tests::cluster::Cluster;
use compat_tests::golden::backups::{Backups, Kind};
use compat_tests::golden::folders::{CLUSTER, CLUSTER_SETTINGS, STANDALONE};
use compat_tests::golden::{Release, answers};
use compat_tests::standalone::{Standalone, admin};

/// Runs a test with each backup of a folder, its description, and the answers that it has to give.
fn backups(folder: &str, test: impl Fn(&Backups, Kind, &str, &str)) {
    for release in Release::after_the_first() {
        let backups = Backups::open(&release, folder);
        let wanted = answers::restorable(&release.answers(folder));
        for kind in Kind::ALL {
            test(&backups, kind, &format!("{}, {kind:?}", release.version), &wanted);
        }
    }
}

#[test]
fn a_node_restores_the_backups_of_every_release() {
    backups(STANDALONE, |backups, kind, which, wanted| {
        let node = Standalone::start(&["fsync=no"]);
        backups.restore(kind, node.port);
        answers::expect_same(&mut node.client(), wanted, which);
    });
}

#[test]
fn a_cluster_of_another_size_restores_the_backups_of_every_release() {
    backups(CLUSTER, |backups, kind, which, wanted| {
        let cluster = Cluster::start(3, 1, &[&CLUSTER_SETTINGS[..], &["fsync=no"]].concat());
        backups.restore(kind, cluster.nodes[0].port);
        answers::expect_same(&mut cluster.client(0), wanted, which);
    });
}

#[test]
fn the_encrypted_archive_of_every_release_is_verified_only_with_its_key() {
    let node = Standalone::start(&["fsync=no"]);
    for release in Release::after_the_first() {
        let backups = Backups::open(&release, CLUSTER);
        let location = backups.location(Kind::Encrypted);
        let location: Vec<&str> = location.iter().map(String::as_str).collect();
        let verify = |words: &[&str]| admin(node.port, &[&["backups", "--verify"], words].concat());
        let (is_whole, said) = verify(&location);
        assert!(is_whole && said.contains("can be restored"), "{}: {said}", release.version);
        let (is_read, said) = verify(&location[..1]);
        assert!(!is_read && said.contains("--key-file"), "{}: {said}", release.version);
    }
}
