//! Replicas are added, replaced and removed while clients work.

use std::time::{Duration, Instant};

use compat_tests::cluster::{Cluster, PEERS};
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::load::tags_for;
use compat_tests::machines::{LIMIT, log_in};
use compat_tests::up::Up;
use compat_tests::{ports, wait};
use proto::admin::admin_client::AdminClient;
use proto::admin::{ChangeMemberRequest, MemberChange, Replica, ReserveReplicaRequest};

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

#[tokio::test]
async fn a_group_drops_a_member_that_has_left_the_cluster_and_does_not_take_it_back() {
    let cluster = Cluster::start(2, 1, &[]);
    let address = format!("http://{}", ports::address(cluster.ports()[1], PEERS));
    let mut admin = AdminClient::connect(address).await.unwrap();
    let first = ports::free_block(3);
    let [client, peer, http] = [0, 1, 2].map(|at| format!("127.0.0.1:{}", first + at));
    let change = MemberChange::Add.into();
    let adding =
        ChangeMemberRequest { group: 1, node_id: 3, peer: peer.clone(), change, voters_min: 0 };
    assert!(admin.change_member(adding.clone()).await.unwrap().into_inner().made);
    // As a replica of the other shard, it leaves the topology but not this group.
    let replica = Some(Replica { node_id: 3, client, peer, http });
    admin.reserve_replica(ReserveReplicaRequest { shard: 0, replica }).await.unwrap();
    wait::until_true("it to leave", LIMIT, || cluster.admin(&["remove-replica", "3"]).0);
    wait::until_true("its removal", LIMIT, || cluster.log(1).contains("removed node 3 from"));
    let refusal = admin.change_member(adding).await.unwrap_err();
    assert_eq!(refusal.message(), "node 3 has left the cluster");
}

#[test]
#[ignore = "cargo xtask long"]
fn the_planner_of_machines_does_not_add_a_replica_that_is_being_replaced() {
    let mut fleet = Fleet::start(3, 3, AS_DEPLOYED);
    for node in 1..=24 {
        fleet.admin(0, &format!("replace {node}"));
    }
    for (_, machine) in &fleet.machines {
        assert!(!machine.log().contains("it had left the cluster"), "{}", machine.log());
    }
    fleet.machines[2].1.kill();
    wait::until_true("every shard to serve", LIMIT, || {
        let reply = log_in(fleet.ports()[0]).map(|mut client| client.try_call(&["FLUSHALL"]));
        reply.is_some_and(|reply| reply.is_ok_and(|reply| !reply.is_error()))
    });
}
