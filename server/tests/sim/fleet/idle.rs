//! What a machine sends and receives while nothing happens does not grow with the fleet.

use std::env;
use std::process::Command;
use std::time::Duration;

use super::Fleet;
use crate::net::Traffic;
use crate::{os, runs, stories};

/// The number of machines, in the process that counts.
const MACHINES: &str = "SIM_MACHINES";
const COUNTS_PREFIX: &str = "counted: ";

/// Until then, the connections of the cluster's birth are closed.
const SETTLING_MS: u64 = 22_000;
/// As long as the rarest of a machine's regular calls takes to come again.
const COUNTED_S: u64 = 5;

/// Messages and bytes in a second that a machine with one replica may have, among ten.
const BUDGET: [u64; 2] = [200, 20_000];

/// Each machine has one replica, or none. With more, their heartbeats would hide what grows.
fn count(machines: usize) -> Result<[u64; 2], String> {
    let dir = tempfile::tempdir().expect("a temporary folder");
    os::begin(1);
    let (mut fleet, hosts) = (Fleet::new(machines, dir.path()), Vec::from_iter(0..machines));
    fleet.found(&hosts, &format!("--shards {} --single-redis", machines / 3))?;
    fleet.run_for(SETTLING_MS)?;
    os::net(|net| net.traffic.clear());
    fleet.run_for(COUNTED_S * 1_000)?;
    let has_meta =
        |host: &usize| fleet.members[*host].replicas().iter().any(|node| node.shard.id() == 0);
    let others = hosts.iter().copied().filter(|host| !has_meta(host));
    let traffic: Vec<Traffic> = others.map(|host| os::net(|net| net.traffic[&host])).collect();
    assert_eq!(traffic.len(), machines - 3);
    // The last machine still finds the leaders of all shards.
    for key in 0..machines {
        let words = ["INCR".to_owned(), key.to_string()].into();
        let (reply, _) = fleet
            .complete("a reply", stories::send(machines - 1, words, Duration::from_secs(1)))?;
        assert_eq!(reply, "1");
    }
    let busiest = |of: fn(&Traffic) -> u64| traffic.iter().map(of).max().unwrap_or(0) / COUNTED_S;
    Ok([busiest(|it| it.messages), busiest(|it| it.bytes)])
}

/// Counts in a process of its own, which runs the test `name`.
fn counts_of(name: &str, machines: usize) -> [u64; 2] {
    let mut run = Command::new(env::current_exe().expect("it runs"));
    run.args([
        "--exact",
        &format!("fleet::idle::{name}"),
        "--ignored",
        "--nocapture",
        "--test-threads=1",
    ]);
    let ended =
        run.env(MACHINES, machines.to_string()).output().expect("a program can start itself");
    let (stdout, stderr) =
        (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    let counts = stdout
        .lines()
        .find_map(|line| serde_json::from_str(line.split_once(COUNTS_PREFIX)?.1).ok());
    let counts = counts.unwrap_or_else(|| panic!("{machines} machines:\n{stdout}\n{stderr}"));
    println!("{machines} machines: messages and bytes a second: {counts:?}");
    counts
}

fn expect_the_share_of_ten(name: &str, machines: usize) {
    if let Some(machines) = env::var(MACHINES).ok().and_then(|text| text.parse::<u64>().ok()) {
        runs::abort_if_spinning(machines);
        let counts = count(machines as usize).expect("the cluster forms");
        return println!("{COUNTS_PREFIX}{counts:?}");
    }
    let (of_ten, of_many) = (counts_of(name, 10), counts_of(name, machines));
    for ((of_ten, of_many), budget) in of_ten.into_iter().zip(of_many).zip(BUDGET) {
        assert!((1..=budget).contains(&of_ten), "{of_ten} among ten machines");
        assert!(
            of_many <= 2 * of_ten,
            "{of_many} among {machines} machines, and {of_ten} among ten"
        );
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn one_of_thirty_machines_has_at_most_twice_the_traffic_of_one_of_ten() {
    expect_the_share_of_ten(
        "one_of_thirty_machines_has_at_most_twice_the_traffic_of_one_of_ten",
        30,
    );
}

#[test]
#[ignore = "cargo xtask long"]
fn one_of_a_hundred_machines_has_at_most_twice_the_traffic_of_one_of_ten() {
    expect_the_share_of_ten(
        "one_of_a_hundred_machines_has_at_most_twice_the_traffic_of_one_of_ten",
        100,
    );
}
