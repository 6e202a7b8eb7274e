//! Runs trials of `cargo xtask faults` once, with little data.

use std::time::Duration;

use compat_tests::random::seed;
use compat_tests::trials::{Trial, TrialOptions, resends};

const MEGABYTES: usize = 32;

#[test]
#[ignore = "cargo xtask long: python, node"]
fn commands_resent_after_a_frozen_leader_count_once() {
    println!("{}", resends::run(&["redis-py", "ioredis"], 2, 1, Duration::MAX));
}

#[test]
#[ignore = "cargo xtask long: root"]
fn replicas_are_equal_after_two_lost_power_and_one_was_paused() {
    once("everysec-cut");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_node_with_an_old_data_folder_loses_no_acknowledged_write() {
    once("old-folder");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_node_with_an_empty_data_folder_loses_no_acknowledged_write() {
    once("empty-folder");
}

#[test]
#[ignore = "cargo xtask test: redis, alone"]
fn large_values_do_not_cause_elections() {
    once("large-values");
}

#[test]
#[ignore = "cargo xtask long"]
fn a_standalone_node_keeps_its_data_over_a_hundred_kills() {
    once("kills");
}

fn once(name: &str) {
    let seed = seed();
    println!("COMPAT_SEED={seed}");
    let trial = Trial::named(name).expect("it is in the list");
    assert_eq!(trial.missing_requirement(), None);
    println!(
        "{}",
        trial.run(TrialOptions { rounds: 1, time: Duration::MAX, megabytes: MEGABYTES, seed })
    );
}
