//! Replicas are added, replaced and removed while clients work.

use std::time::{Duration, Instant};

use compat_tests::load::tags_for;
use compat_tests::up::Up;

use super::expect_no_disruption;
use super::steady::SteadyLoad;

/// Pause between two changes, in which the clients work with the cluster as it is.
const PAUSE: Duration = Duration::from_secs(1);

#[test]
#[ignore = "cargo xtask long: python, node, alone"]
fn clients_work_undisturbed_while_replicas_are_added_replaced_and_removed() {
    let (shards, replicas) = (2, 3);
    // Room for two more replicas of each shard, twice, and for the replacements of two original ones.
    let up = Up::start_with_room(shards, replicas, shards * 2 * 2 + 2);
    let mut client = up.client();
    let leaders: Vec<u16> = client.leaders().into_iter().collect();
    let tags = tags_for(leaders.len(), |slot| {
        let leader = client.ports_of(slot)[0];
        leaders.iter().position(|port| *port == leader).expect("every slot has a leader")
    });
    // The requests go to a node that remains: the newest nodes are removed first, and nodes 1 and 4 replaced.
    let remaining = up.port + shards * replicas - 2;
    let load = SteadyLoad::start(remaining, &tags);
    let changes: [&[&str]; 6] = [
        &["replicas", "5"],
        &["replace", "1"],
        &["replace", "4"],
        &["replicas", "3"],
        &["replicas", "1"],
        &["replicas", "3"],
    ];
    for change in changes {
        std::thread::sleep(PAUSE);
        let started = Instant::now();
        let (made, output) = up.admin(remaining, change);
        assert!(made, "{change:?}: {output}");
        println!("{change:?} took {:.1?}:\n{output}", started.elapsed());
    }
    std::thread::sleep(PAUSE);
    let report = load.stop();
    let (fine, status) = up.admin(remaining, &["status"]);
    println!("{status}");
    assert!(fine && status.matches("  ok").count() == usize::from(shards * replicas), "{status}");
    let mut client = compat_tests::cluster_client::ClusterClient::new(&[remaining], PAUSE * 5);
    expect_no_disruption(&report, &mut client);
    let (agree, output) = up.admin(remaining, &["digest"]);
    assert!(agree, "{output}");
}
