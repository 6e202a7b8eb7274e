//! A replacement of a machine's replica is cut short while that machine is cut off.

use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::process::Process;
use compat_tests::wait;

const META_GROUP: u32 = u32::MAX;

/// A replica of shard 0 has left the meta group, but not yet its shard.
struct HalfDone {
    testbed: Testbed,
    admin: Process,
    node: u64,
    /// The machines that are not cut off.
    hosts: [usize; 2],
}

impl HalfDone {
    fn new() -> HalfDone {
        let mut testbed = Testbed::new(Machines::create(3, 3), 3);
        testbed.form(1);
        let leader = testbed.leader_of(0);
        let (host, hosts) = ((leader + 1) % 3, [leader, (leader + 2) % 3]);
        let node = testbed.node_of(host, 0).expect("every machine has a replica");
        // Each group then waits for two seconds that the replica learns of its removal.
        testbed.machines.network().isolate(host);
        let admin = testbed.machines.start_admin(leader, &format!("replace {node}"));
        let half_done = HalfDone { testbed, admin, node, hosts };
        wait_for_line(
            &half_done.testbed,
            hosts,
            &format!("RemoveVoters({{{node}}}) group={META_GROUP}"),
        );
        half_done
    }
}

fn wait_for_line(testbed: &Testbed, hosts: [usize; 2], line: &str) {
    wait::until_true(line, LIMIT, || {
        hosts.iter().any(|host| testbed.machines.started(*host).log().contains(line))
    });
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_replacement_goes_on_when_its_command_is_killed() {
    let HalfDone { testbed, mut admin, node, hosts } = HalfDone::new();
    admin.kill();
    wait_for_line(&testbed, hosts, &format!("a replica was removed node={node}"));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn the_meta_group_gets_its_voter_back_when_the_machines_are_killed_during_a_replacement() {
    let HalfDone { mut testbed, mut admin, node, hosts } = HalfDone::new();
    admin.kill();
    hosts.iter().for_each(|host| testbed.machines.kill(*host));
    hosts.iter().for_each(|host| testbed.machines.start(*host));
    testbed.machines.network().heal();
    wait_for_line(&testbed, hosts, &format!("AddVoterIds({{{node}}}) group={META_GROUP}"));
}
