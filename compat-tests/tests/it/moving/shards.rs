//! Shards are added and removed while clients work and while nodes are killed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use compat_tests::client::is_closed;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::load::{Load, tags_for};
use compat_tests::random::number_from;
use compat_tests::{timing, wait};
use serde_json::Value;

use super::steady::SteadyLoad;
use super::{expect_no_disruption, misplaced};

/// Pause before and after a change, in which the clients work with the cluster as it is.
const PAUSE: Duration = Duration::from_secs(1);
/// Clients that write while leaders are killed.
const WRITERS: usize = 8;
/// Kills per migration. Each one delays the migration, which must still complete.
const KILLS_PER_MIGRATION: u64 = 5;
/// Enough to move thousands of slots on a loaded machine after nodes died.
const MOVED_LIMIT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "cargo xtask long: python, node, alone"]
fn clients_work_undisturbed_while_shards_are_added_and_removed() {
    let mut cluster = Cluster::start(3, 3, &[]);
    let load = SteadyLoad::start(cluster.nodes[0].port, &tags_half_moving(&cluster));
    for shards in [4, 2] {
        std::thread::sleep(PAUSE);
        while cluster.shards < shards {
            cluster.add_shard();
        }
        let started = Instant::now();
        scale(&cluster, shards);
        println!("to {shards} shards in {:.1?}", started.elapsed());
        while cluster.shards > shards {
            cluster.remove_shard();
        }
    }
    std::thread::sleep(PAUSE);
    let report = load.stop();
    expect_no_disruption(&report, &mut cluster.cluster_client());
    cluster.wait_until_replicas_agree();
}

#[test]
#[ignore = "cargo xtask test"]
fn subscribers_of_a_shard_channel_are_disconnected_when_its_slot_moves() {
    let cluster = Cluster::start(2, 1, &["fsync=no"]);
    let index = cluster.nodes.iter().position(|node| node.shard == 1).expect("the second shard");
    let mut subscriber = cluster.client(index);
    let mut names = (0..100).map(|number| format!("channel{number}"));
    let mut is_local =
        |name: &String| !subscriber.call(&["SSUBSCRIBE", name]).to_string().starts_with("-MOVED");
    assert!(names.any(|name| is_local(&name)), "the shard has half of the channels");
    scale(&cluster, 1);
    let ended = subscriber.reply().expect_err("it would receive no more messages");
    assert!(is_closed(&ended), "{ended}");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_transaction_is_aborted_when_its_watched_key_has_moved_and_changed() {
    let cluster = Cluster::start(2, 1, &["fsync=no", "redirect=forward"]);
    let key = &cluster.tags()[1];
    let mut client = cluster.client(0);
    assert_eq!(client.call(&["WATCH", key]).to_string(), "+OK");
    scale(&cluster, 1);
    cluster.client(0).call(&["SET", key, "other"]);
    assert_eq!(client.call(&["MULTI"]).to_string(), "+OK");
    assert_eq!(client.call(&["SET", key, "v"]).to_string(), "+QUEUED");
    assert_eq!(client.call(&["EXEC"]).to_string(), "null");
}

#[test]
#[ignore = "cargo xtask long"]
fn a_migration_completes_although_leaders_are_killed() {
    let rounds = number_from("COMPAT_ROUNDS").unwrap_or(3);
    let mut cluster = Cluster::start(3, 3, &["checkpoint-entries=2000"]);
    let load = Load::start("moving", &cluster.ports(), WRITERS, &tags_half_moving(&cluster));
    let mut kills = 0;
    let mut to = 4;
    while kills < rounds {
        while cluster.shards < to {
            cluster.add_shard();
        }
        // Without `--wait`: the node that the command waits for could be killed.
        let (accepted, output) = cluster.admin(&["scale", "--shards", &to.to_string()]);
        assert!(accepted, "{output}");
        for _ in 0..KILLS_PER_MIGRATION {
            if is_migrating(&cluster) {
                kill_and_restart(&mut cluster, kills);
                kills += 1;
            }
        }
        wait::until_true("the migration to end", MOVED_LIMIT, || !is_migrating(&cluster));
        while cluster.shards > to {
            cluster.remove_shard();
        }
        to = if to == 4 { 3 } else { 4 };
    }
    println!("{kills} leaders were killed while slots moved");
    let record = load.stop();
    let mut client = cluster.cluster_client();
    record.expect_consistent(&mut client);
    let (certain, possible) = record.keys();
    let wrong = misplaced(certain, &possible, &mut client);
    assert!(wrong.is_empty(), "{wrong:?}");
    cluster.wait_until_replicas_agree();
}

fn scale(cluster: &Cluster, shards: usize) {
    let (done, output) = cluster.admin(&["scale", "--wait", "--shards", &shards.to_string()]);
    assert!(done && output.ends_with("done\n"), "{output}");
}

/// Kills and restarts a leader: in turn one of the first three shards, that of the last shard, and that of the
/// meta group.
fn kill_and_restart(cluster: &mut Cluster, number: u64) {
    let victim = match number % 3 {
        0 => cluster.leader(number as usize / 3 % 3),
        1 => cluster.leader(3),
        _ => timing::until("a leader of the meta group", MOVED_LIMIT, || meta_leader(cluster)),
    };
    cluster.kill_node(victim);
    cluster.start_node(victim);
    cluster.wait_for_node(victim);
}

/// The node that leads the meta group, if the nodes of shard 0 agree on it.
fn meta_leader(cluster: &Cluster) -> Option<usize> {
    let field =
        |index: usize| info_field(cluster.nodes[index].port, "cluster", "cluster_meta_leader");
    let leaders: BTreeSet<String> = (0..cluster.replicas).filter_map(field).collect();
    let leader: usize = leaders.first().filter(|_| leaders.len() == 1)?.parse().ok()?;
    // Node ids start at 1; 0 means that there is no leader.
    leader.checked_sub(1)
}

fn is_migrating(cluster: &Cluster) -> bool {
    let field =
        |index: usize| info_field(cluster.nodes[index].port, "cluster", "migration_in_progress");
    wait::until("a node that answers", MOVED_LIMIT, || (0..cluster.nodes.len()).find_map(field))
        != "0"
}

/// Six hash tags, two in each of three shards. One of the two moves when a fourth shard is added.
fn tags_half_moving(cluster: &Cluster) -> Vec<String> {
    let (_, ring) = cluster.admin(&["--json", "ring", "--shards", "3", "--to", "4"]);
    let ring: Value = serde_json::from_str(&ring).expect("JSON");
    let moves = ring["growth"]["moves"].as_array().expect("ranges of slots");
    let number = |range: &Value, name: &str| range[name].as_u64().expect("a number");
    let is_moved = |slot: u16| {
        let holds = |range: &&Value| {
            (number(range, "first")..=number(range, "last")).contains(&u64::from(slot))
        };
        moves.iter().any(|range| holds(&range))
    };
    let client = cluster.cluster_client();
    let first = cluster.nodes[0].port;
    tags_for(6, |slot| {
        let shard = usize::from(client.ports_of(slot)[0] - first) / cluster.replicas;
        shard + if is_moved(slot) { 3 } else { 0 }
    })
}
