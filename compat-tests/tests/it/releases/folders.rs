//! This version opens the data folders of every release, repeatedly, and gives the release's own replies.
//!
//! Before the last start, the upgrade is finished and a checkpoint is written in this version's format.

use std::time::SystemTime;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::faults::shifted_clock;
use compat_tests::golden::folders::{CLUSTER, RESENT, STANDALONE};
use compat_tests::golden::machines::{MACHINES, PORTS, RecordedMachines};
use compat_tests::golden::{Release, answers, folders, graphs, large_key, prepared};
use compat_tests::loopback::with_recorded_ports;
use compat_tests::machines::LIMIT;
use compat_tests::standalone::admin;
use compat_tests::trials::upgrade::finish_upgrade;
use compat_tests::wait;

/// Runs a test for each release.
fn releases(test: impl Fn(&Release)) {
    let all = Release::all();
    assert!(!all.is_empty(), "there was a release");
    all.iter().for_each(test);
}

/// Converts the data to this version's formats.
fn convert(port: u16) {
    finish_upgrade(port);
    let (made, said) = admin(port, &["checkpoint"]);
    assert!(made, "{said}");
}

#[test]
fn a_node_goes_on_with_the_data_of_every_release() {
    releases(|release| {
        let (version, wanted) = (&release.version, release.answers(STANDALONE));
        let mut node = folders::open_standalone(release, &[]);
        answers::expect_same(&mut node.client(), &wanted, version);
        if release.has_journals() {
            graphs::expect_loaded(&node.process);
        }
        assert_eq!(node.client().call(&["SET", "new", "v"]).text(), "OK");
        for when in ["opened again", "opened after the upgrade was finished"] {
            assert!(node.process.terminate().success());
            node.start_again();
            node.wait_until_ready();
            let mut client = node.client();
            assert_eq!(client.call(&["GETDEL", "new"]).text(), "v");
            answers::expect_same(&mut client, &wanted, &format!("{version}, {when}"));
            // A new client, since the other one has selected another database.
            assert_eq!(node.client().call(&["SET", "new", "v"]).text(), "OK");
            convert(node.port);
        }
    });
}

/// A client may resend a command during an upgrade. Replies are kept for minutes, so the node's clock is turned back.
#[test]
#[ignore = "cargo xtask test: faketime"]
fn a_command_that_a_release_has_run_once_is_not_run_again() {
    for release in Release::after_the_first() {
        let (resent, dir) = (release.answers(RESENT), tempfile::tempdir().expect("a folder"));
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs();
        // A minute later: after the last recorded write, and before the replies expire.
        let then = answers::time_of(&resent) + 60;
        let clock = shifted_clock(dir.path(), then - now.cast_signed());
        let clock: Vec<&str> = clock.iter().map(String::as_str).collect();
        let node = folders::open_standalone(&release, &clock);
        answers::expect_same(&mut node.client(), &resent, &release.version);
        answers::expect_same(&mut node.client(), &release.answers(STANDALONE), "after resending");
    }
}

#[test]
fn a_cluster_goes_on_with_the_data_and_the_migration_of_every_release() {
    with_recorded_ports(|| releases(open_cluster));
}

fn open_cluster(release: &Release) {
    let (dir, wanted) = (folders::unpack_cluster(release), release.answers(CLUSTER));
    // Without free memory, so that the migration does not continue.
    let mut cluster = folders::open_cluster(&dir, &["maxmemory=1"]);
    let expect_same = |cluster: &Cluster, when: &str| {
        // One node of each shard; each forwards commands to the other shard.
        for index in [0, cluster.replicas] {
            let when = format!("{}, node {index}, {when}", release.version);
            answers::expect_same(&mut cluster.client(index), &wanted, &when);
        }
        cluster.wait_until_replicas_agree();
    };
    assert!(folders::is_migrating(&cluster), "it was stopped while slots moved");
    expect_same(&cluster, "with slots half moved");
    folders::set_maxmemory(&cluster, "0");
    folders::wait_until_settled(&cluster);
    expect_same(&cluster, "after the migration");
    let select = |cluster: &Cluster| cluster.client(0).call(&["SELECT", "1"]).to_string();
    wait::until_true("the second database", LIMIT, || select(&cluster) == "+OK");
    for when in ["opened again", "opened after the upgrade was finished"] {
        cluster.stop_all();
        (0..cluster.nodes.len()).for_each(|index| cluster.start_node(index));
        cluster.wait_until_ready();
        expect_same(&cluster, when);
        convert(cluster.nodes[0].port);
    }
    assert_eq!(select(&cluster), "+OK", "the nodes have started after the upgrade");
}

#[test]
fn machines_go_on_with_the_folders_of_every_release() {
    with_recorded_ports(|| {
        for release in Release::with_machines() {
            let expect_same = |machines: &RecordedMachines, when: &str| {
                for (index, port) in PORTS.into_iter().enumerate() {
                    let when = format!("{}, machine {index}, {when}", release.version);
                    answers::expect_same(
                        &mut machines.client(index),
                        &release.answers(MACHINES),
                        &when,
                    );
                    let refused = Client::connect(port).expect("it serves").call(&["DBSIZE"]);
                    assert!(refused.to_string().starts_with("-NOAUTH"), "{when}: {refused}");
                }
            };
            let mut machines = RecordedMachines::open(&release);
            expect_same(&machines, "opened");
            machines.admin("upgrade --finish");
            machines.admin("checkpoint");
            machines.restart();
            expect_same(&machines, "opened after the upgrade was finished");
            assert_eq!(
                machines.client(0).call(&["MSET", "a", "1", "b", "2", "c", "3"]).text(),
                "OK"
            );
        }
    });
}

#[test]
fn a_transaction_that_a_release_has_prepared_ends_as_in_that_release() {
    with_recorded_ports(|| {
        for release in Release::with_machines() {
            for stage in prepared::STAGES {
                let dir = tempfile::tempdir().expect("a temporary folder");
                let cluster = prepared::open(&release, stage, &dir);
                for index in 0..cluster.nodes.len() {
                    let when = format!("{}, {stage}, node {index}", release.version);
                    answers::expect_same(
                        &mut cluster.client(index),
                        &release.answers(stage),
                        &when,
                    );
                }
                assert_eq!(cluster.client(0).call(&["FLUSHALL"]).text(), "OK", "no key is locked");
            }
        }
    });
}

#[test]
fn a_key_that_a_release_has_restored_in_parts_is_whole() {
    for release in Release::all().into_iter().filter(Release::has_journals) {
        let (node, wanted) = (large_key::open(&release), release.answers(large_key::LARGE_KEY));
        answers::expect_same(&mut node.client(), &wanted, &release.version);
    }
}
