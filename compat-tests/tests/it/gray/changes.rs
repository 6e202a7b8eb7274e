//! A cluster is changed and backed up while a link is broken, also from a machine at an end of that link, and
//! while disks are slow.

use std::time::Duration;

use compat_tests::gray::{Fault, POLL_INTERVAL, Roles, Testbed};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::standalone::{Standalone, admin};
use compat_tests::timing;

const SHARDS: usize = 3;

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn scaling_and_backups_go_around_a_broken_link() {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_local_admin(LIMIT), 3);
    testbed.form(SHARDS);
    // It plans the changes, and `ringfort admin` runs there. The peer leads another shard.
    let victim = testbed.leader_of(0);
    let (peer, dir) = (testbed.leader_of(1), tempfile::tempdir().expect("a temporary folder"));
    let backup = dir.path().join("backup").display().to_string();
    let keys = Vec::from_iter((0..SHARDS).map(|shard| testbed.key_in(shard)));
    Fault::Cut.during(&mut testbed, Roles { victim, peer }, |testbed| {
        for shard in 0..SHARDS {
            let written = testbed.time_to_write(victim, shard, LIMIT);
            timing::expect(written.is_some(), &format!("shard {shard} takes no write"));
        }
        let machines = &testbed.machines;
        machines.admin(victim, &format!("scale --shards {} --wait", SHARDS + 1));
        machines.admin(victim, &format!("backup {backup}"));
        machines.admin(peer, "digest");
        let status = machines.admin(victim, "status");
        assert!(status.contains("3 of 3 processes and 4 of 6 links are healthy"), "{status}");
        assert_eq!(testbed.metric(peer, "ringfort_raft_term").len(), SHARDS + 1);
    });
    let node = Standalone::start(&["fsync=no"]);
    let (is_restored, output) = admin(node.port, &["restore", &backup]);
    assert!(is_restored, "{output}");
    keys.iter().for_each(|key| assert_eq!(node.client().call(&["GET", key]).text(), "1"));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn admin_commands_reach_a_shard_through_the_machines_of_another() {
    const HOSTS: usize = 6;
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS).with_local_admin(LIMIT), HOSTS);
    testbed.form(2);
    let (near, far): (Vec<_>, Vec<_>) =
        (0..HOSTS).partition(|host| testbed.node_of(*host, 0).is_none());
    far.iter().for_each(|host| testbed.machines.network().cut(*host, near[0]));
    timing::until_true("a status with the leaders of all shards", LIMIT, || {
        let (is_ok, status) = testbed.machines.try_admin(near[0], "status");
        is_ok && status.contains("6 of 6 processes and 24 of 30 links are healthy")
    });
    testbed.machines.admin(near[0], "digest");
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn admin_commands_find_the_only_machine_that_reaches_another() {
    const HOSTS: usize = 6;
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS).with_local_admin(LIMIT), HOSTS);
    testbed.form(2);
    // The relay is the last one that the topology names.
    let relay = (0..HOSTS).max_by_key(|host| testbed.node_of(*host, 1)).expect("there are hosts");
    let of_shard_0 = Vec::from_iter((0..HOSTS).filter(|host| testbed.node_of(*host, 0).is_some()));
    let (victim, admin) = (of_shard_0[0], of_shard_0[1]);
    let others = (0..HOSTS).filter(|host| ![victim, relay].contains(host));
    others.for_each(|host| testbed.machines.network().cut(host, victim));
    timing::until_true("a status with the links of all machines", LIMIT, || {
        let (is_ok, status) = testbed.machines.try_admin(admin, "status");
        is_ok && status.contains("6 of 6 processes and 22 of 30 links are healthy")
    });
    testbed.machines.admin(admin, "digest");
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_new_replica_on_a_slow_disk_does_not_pause_its_machine() {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_intercepted_syncs(), 3);
    testbed.form(SHARDS);
    let (machines, leaders) = (&testbed.machines, testbed.leaders());
    (0..3).for_each(|host| machines.delay_syncs(host, Duration::from_millis(300)));
    machines.admin(0, &format!("scale --shards {}", SHARDS + 1));
    timing::until_true("the first replica of the new shard", LIMIT, || {
        std::thread::sleep(POLL_INTERVAL);
        (0..3).any(|host| testbed.led_by(host).contains_key(&SHARDS))
    });
    let mut now = testbed.leaders();
    now.iter_mut().for_each(|led| _ = led.remove(&SHARDS));
    timing::expect(now == leaders, &format!("the leaders were {leaders:?}, and are {now:?}"));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_drained_machine_finishes_its_commands_at_a_leader_that_came_after_it_left() {
    const HOSTS: usize = 4;
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    testbed.form_with(1, "--single-redis --set shutdown-timeout=120");
    let (machines, leader) = (&testbed.machines, testbed.leader_of(0));
    let follows = |host: &usize| {
        *host != leader && testbed.metric(*host, "ringfort_raft_term").contains_key(&0)
    };
    let followers = Vec::from_iter((0..HOSTS).filter(follows));
    let (drained, successor) = (followers[1], followers[0]);
    // An open transaction keeps the replica running, as a late pop does.
    let mut client = machines.client(drained);
    assert_eq!(client.call(&["MULTI"]).text(), "OK");
    assert_eq!(client.call(&["LPUSH", "queue", "job"]).text(), "QUEUED");
    machines.admin(leader, &format!("drain {}:{}", machines.ip(drained), machines.port(drained)));
    testbed.transfer_leader(0, successor);
    assert_eq!(client.call(&["EXEC"]).to_string(), "[:1]");
}
