//! One shard has shrunk, and another has grown into its room. No machine may need the old and the new data at once.

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::wait;

use super::MB;

/// Of each process, and of a list that nearly fills it.
const LIMIT_MB: usize = 400;
const LIST_MB: usize = 210;

fn start(hosts: usize, options: &str) -> Testbed {
    let mut testbed = Testbed::new(Machines::create(hosts, hosts), hosts);
    let options =
        format!("--single-redis --replicas {hosts} --set memory-limit={LIMIT_MB}mb {options}");
    testbed.form_with(3, options.trim_end());
    testbed
}

/// Writes are refused until the other shard has made a checkpoint.
fn fill(client: &mut Client, list: &str) {
    let element = "x".repeat(MB / 4);
    for _ in 0..4 * LIST_MB {
        wait::until_true("room", LIMIT, || !client.call(&["RPUSH", list, &element]).is_error());
    }
}

/// Fills shard 0.
fn grow(testbed: &Testbed) {
    fill(&mut testbed.machines.client(0), &testbed.key_in(0));
}

/// Replaces those data by as many in shard 1.
fn shift(testbed: &Testbed) {
    let mut client = testbed.machines.client(0);
    assert_eq!(client.call(&["DEL", &testbed.key_in(0)]).integer(), 1);
    fill(&mut client, &testbed.key_in(1));
}

fn expect_start_within_limit(testbed: &mut Testbed, host: usize) {
    testbed.machines.start(host);
    wait::until_true("the new data", LIMIT, || {
        let used = testbed.metric(host, "ringfort_memory_used_bytes");
        used.get(&0).is_some_and(|bytes| *bytes < MB as u64)
            && used.get(&1) >= Some(&((LIST_MB * MB) as u64))
    });
    let peak_mb = testbed.machines.started(host).peak_bytes() as usize / MB;
    assert!(peak_mb < LIMIT_MB, "its start took {peak_mb} MB");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_restart_does_not_load_the_deleted_data() {
    let mut testbed = start(1, "");
    grow(&testbed);
    shift(&testbed);
    testbed.machines.kill(0);
    expect_start_within_limit(&mut testbed, 0);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_machine_that_returns_drops_the_old_data_first() {
    // The new data come as a log, and then as a snapshot.
    for options in ["", "--set checkpoint-entries=100"] {
        let mut testbed = start(3, options);
        grow(&testbed);
        testbed.machines.kill(2);
        shift(&testbed);
        expect_start_within_limit(&mut testbed, 2);
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_machine_that_has_missed_both_replays_them_in_turn() {
    // The leaders keep their logs.
    let mut testbed = start(3, "--set checkpoint-log-bytes=1gb");
    testbed.machines.kill(2);
    grow(&testbed);
    shift(&testbed);
    expect_start_within_limit(&mut testbed, 2);
}
