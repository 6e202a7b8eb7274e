//! `ringfort admin scale`: refused requests, dry runs, and cancelled migrations.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use compat_tests::cluster::{Cluster, info_field};
use compat_tests::cluster_client::{ClusterClient, Outcome};
use compat_tests::resp::Value as Reply;
use compat_tests::standalone::{Standalone, program};
use compat_tests::{timing, wait};
use serde_json::Value;

/// Enough that some keys are in every range of slots that moves.
const KEYS: usize = 2_000;

/// More than there are nodes that can lead.
const KILLS: usize = 4;

/// Enough for an election, and for a node to notice that it has no leader.
const LEADER_LIMIT: Duration = Duration::from_secs(30);

/// Enough to move thousands of slots on a loaded machine while nodes die.
const MOVED_LIMIT: Duration = Duration::from_secs(120);

#[test]
fn impossible_requests_are_refused_with_a_reason_and_change_nothing() {
    let mut cluster = Cluster::start(3, 1, &[]);
    for (words, reason) in [
        (&["scale", "--shards", "0"][..], "a cluster has at least one shard"),
        (&["scale", "--shards", "4"], "there are 3 shards, not 4: start the nodes of the others"),
        (&["scale", "--shards", "4", "--dry-run"], "there are 3 shards, not 4"),
        (&["scale", "--shards", "0", "--dry-run"], "there are 3 shards, not 0"),
        (&["scale", "--shards", "4294967295"], "there are 3 shards, not 4294967295"),
        (&["scale", "--shards", "4294967296"], "invalid value"),
        (&["scale", "--shards", "two"], "invalid value"),
        (&["scale", "--cancel"], "no slots are moving"),
        (&["scale", "--cancel", "--shards", "2"], "cannot be used with"),
        (&["scale"], "required"),
    ] {
        let (done, output) = cluster.admin(words);
        assert!(!done && output.contains(reason), "{words:?}: {output}");
    }
    let (done, output) = cluster.admin(&["scale", "--shards", "3"]);
    assert!(done && output.contains("no slots have to move"), "{output}");

    let last = cluster.nodes.len() - 1;
    cluster.kill_node(last);
    let (done, output) = cluster.admin(&["scale", "--shards", "2"]);
    assert!(!done && output.contains("shard 2 has no leader that is ready"), "{output}");
    for index in 0..last {
        assert_eq!(field(&cluster, index, "cluster_epoch"), "1");
        assert_eq!(field(&cluster, index, "migration_in_progress"), "0");
    }
}

#[test]
fn a_removed_replica_that_has_missed_the_moves_does_not_hang_its_clients() {
    let mut cluster = Cluster::start(1, 2, &["redirect=forward"]);
    let removed = 1 - cluster.leader(0);
    let mut client = cluster.client(removed);
    let keys: Vec<String> = (0..20).map(|number| format!("key:{number}")).collect();
    keys.iter().for_each(|key| drop(client.call(&["SET", key, "value"])));
    cluster.add_shard();
    for words in
        [&["remove-replica", &(removed + 1).to_string()][..], &["scale", "--wait", "--shards", "2"]]
    {
        // The new shard's nodes may still be reporting their settings.
        let run = || compat_tests::standalone::admin(cluster.nodes[1 - removed].port, words);
        let mut outcomes = std::iter::repeat_with(run).take(5);
        let (done, output) =
            outcomes.find(|(_, output)| !output.contains("changed meanwhile")).unwrap();
        assert!(done, "{output}");
    }
    for key in &keys {
        assert_eq!(client.call(&["GET", key]).text(), "value", "{key}");
    }
}

#[test]
#[ignore = "cargo xtask long"]
fn shards_can_be_added_removed_and_added_again() {
    let mut cluster = Cluster::start(1, 1, &[]);
    let key = |number: usize| format!("key:{number}");
    let mut client = cluster.client(0);
    for number in 0..KEYS {
        client.call(&["SET", &key(number), &number.to_string()]);
    }
    for shards in [2, 3, 1, 2] {
        while cluster.shards < shards {
            cluster.add_shard();
        }
        let (done, output) = cluster.admin(&["scale", "--wait", "--shards", &shards.to_string()]);
        assert!(done && output.ends_with("done\n"), "{output}");
        while cluster.shards > shards {
            cluster.remove_shard();
        }
        let mut clients = ClusterClient::new(&cluster.ports(), LEADER_LIMIT);
        for number in 0..KEYS {
            let key = key(number);
            let wanted = Reply::Bulk(number.to_string().into());
            let answer = clients.call(key.as_bytes(), &[b"GET", key.as_bytes()]);
            assert_eq!(answer, Outcome::Answered(wanted), "{key} with {shards} shards");
        }
        let keys = (0..shards).map(|index| cluster.client(index).call(&["DBSIZE"]).integer());
        assert_eq!(keys.sum::<i64>(), KEYS as i64, "each key is on one shard");
    }
    let epoch = field(&cluster, 0, "cluster_epoch");
    for index in 0..cluster.nodes.len() {
        cluster.kill_node(index);
        cluster.start_node(index);
    }
    cluster.wait_until_ready();
    for index in 0..cluster.nodes.len() {
        assert_eq!(field(&cluster, index, "cluster_epoch"), epoch, "remembered after a crash");
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn a_migration_completes_although_meta_leaders_are_killed() {
    // Frequent checkpoints, so that a restarted node loads one of its own or gets one from a peer.
    let mut cluster = Cluster::start(2, 3, &["checkpoint-entries=50"]);
    let (done, output) = cluster.admin(&["scale", "--shards", "1"]);
    assert!(done, "{output}");
    for _ in 0..KILLS {
        let leader = timing::until("a leader of the meta group", LEADER_LIMIT, || {
            let leaders: BTreeSet<String> =
                (0..3).map(|index| field(&cluster, index, "cluster_meta_leader")).collect();
            let agree = leaders.len() == 1;
            agree.then(|| leaders.first()?.parse::<usize>().ok()).flatten()
        });
        cluster.kill_node(leader - 1);
        cluster.start_node(leader - 1);
        cluster.wait_for_node(leader - 1);
    }
    for index in 0..cluster.nodes.len() {
        wait::until_true("every node to learn that the migration is complete", MOVED_LIMIT, || {
            field(&cluster, index, "cluster_shards") == "1"
                && field(&cluster, index, "migration_in_progress") == "0"
        });
    }
    let (_, output) = cluster.admin(&["status"]);
    assert!(output.contains("16384"), "{output}");
}

#[test]
fn a_standalone_node_refuses_to_scale() {
    let node = Standalone::start(&[]);
    let peer = format!("127.0.0.1:{}", node.port + 10_000);
    let mut command = Command::new(program());
    let output = command.args(["admin", "--node", &peer, "scale", "--shards", "1"]).output();
    let output = output.expect("the server's program runs").stderr;
    let output = String::from_utf8_lossy(&output);
    assert!(output.contains("this is a standalone node"), "{output}");
}

#[test]
fn a_dry_run_moves_as_many_slots_as_admin_ring_shows() {
    let cluster = Cluster::start(4, 1, &[]);
    let (_, ring) = cluster.admin(&["--json", "ring", "--shards", "4", "--to", "3"]);
    let ring: Value = serde_json::from_str(&ring).expect("JSON");
    let (_, plan) = cluster.admin(&["--json", "scale", "--shards", "3", "--dry-run"]);
    let plan: Value = serde_json::from_str(&plan).expect("JSON");
    let pairs = plan.as_array().expect("pairs of shards");
    let slots: u64 = pairs.iter().filter_map(|pair| pair["slots"].as_u64()).sum();
    assert_eq!(Some(slots), ring["growth"]["slots_moved"].as_u64(), "{plan}\n{ring}");
    assert_eq!(field(&cluster, 0, "cluster_epoch"), "1", "a plan changes nothing");
}

#[test]
fn a_second_migration_is_refused_until_the_first_ends_or_is_cancelled() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let (done, output) = cluster.admin(&["scale", "--shards", "2"]);
    assert!(done && output.contains("migration 1 to 2 shards: "), "{output}");
    // Without the shard whose slots move, the migration cannot end in the meantime.
    cluster.kill_node(2);
    let (done, output) = cluster.admin(&["scale", "--shards", "1"]);
    assert!(
        !done && output.contains("slots are moving already (migration 1, to 2 shards)"),
        "{output}"
    );
    let (done, output) = cluster.admin(&["scale", "--shards", "2"]);
    assert!(done, "repeating the same request is allowed: {output}");
    let (done, output) = cluster.admin(&["scale", "--cancel"]);
    assert!(done && output.contains(", cancelled"), "{output}");
    for index in 0..2 {
        wait::until_true("every node to learn of the cancellation", LEADER_LIMIT, || {
            field(&cluster, index, "migration_cancelled") == "1"
        });
    }
    let (_, output) = cluster.admin(&["status"]);
    assert!(
        output.contains("migration 1 to 2 shards: ") && output.contains(", cancelled"),
        "{output}"
    );

    cluster.start_node(2);
    cluster.wait_for_node(2);
    for index in 0..3 {
        wait::until_true("the migration to be over", MOVED_LIMIT, || {
            field(&cluster, index, "migration_in_progress") == "0"
        });
        assert_eq!(
            field(&cluster, index, "cluster_shards"),
            "3",
            "a cancelled migration removes no shard"
        );
    }
}

fn field(cluster: &Cluster, index: usize, name: &str) -> String {
    info_field(cluster.nodes[index].port, "cluster", name).unwrap_or_default()
}
