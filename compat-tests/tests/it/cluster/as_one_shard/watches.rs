//! A WATCH fails when its key was changed, and for no other reason.

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;

use super::{SINGLE_REDIS, ask, patient, pipeline, scale};

/// Enough that every shard has some of each kind, and that some move.
const WATCHERS: usize = 36;

/// Clients of one node that watch a key each. A third of the keys is changed before an event, a third after it.
fn expect_watches_to_outlive(cluster: &mut Cluster, node: usize, event: impl FnOnce(&mut Cluster)) {
    let watch = |key: usize| {
        let mut client = patient(cluster, node);
        assert_eq!(ask(&mut client, &format!("WATCH watched{key}")).to_string(), "+OK");
        client
    };
    let mut watchers: Vec<Client> = (0..WATCHERS).map(watch).collect();
    let mut other = patient(cluster, node);
    let mut change = |first: usize| {
        for key in (first..WATCHERS).step_by(3) {
            ask(&mut other, &format!("SET watched{key} 1"));
            // The key is as it was, and has been changed all the same.
            ask(&mut other, &format!("DEL watched{key}"));
        }
    };
    change(1);
    event(cluster);
    change(2);
    for (key, watcher) in watchers.iter_mut().enumerate() {
        let write =
            if key % 2 == 0 { format!("PSETEX watched{key} 1 1") } else { format!("INCR n{key}") };
        let exec = pipeline(watcher, &["MULTI", &write, "EXEC"]).remove(2);
        assert!(!exec.is_error(), "{exec}");
        assert_eq!(matches!(exec, Value::Array(_)), key % 3 == 0, "watched{key}: {exec}");
    }
    // So that they do not expire in the next round.
    (0..WATCHERS).for_each(|key| drop(ask(&mut other, &format!("DEL watched{key}"))));
}

#[test]
#[ignore = "cargo xtask test"]
fn a_watch_lives_through_growth_and_shrinking() {
    let mut cluster = Cluster::start(1, 1, SINGLE_REDIS);
    for shards in [2, 3, 2, 1] {
        expect_watches_to_outlive(&mut cluster, 0, |cluster| {
            (cluster.shards..shards).for_each(|_| cluster.add_shard());
            scale(cluster, shards);
            (shards..cluster.shards).for_each(|_| cluster.remove_shard());
        });
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn a_watch_lives_through_the_failover_of_another_shard() {
    let mut cluster = Cluster::start(2, 3, SINGLE_REDIS);
    expect_watches_to_outlive(&mut cluster, 0, |cluster| {
        let leader = cluster.leader(1);
        cluster.kill_node(leader);
        cluster.successor(leader);
    });
}
