//! Injects each fault of `cargo xtask faults` once.

use std::fs::File;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Duration;

use compat_tests::disk::Disk;
use compat_tests::faults::{FAULTS, Fault, FaultTest, GAP_MAX};
use compat_tests::random::seed;
use compat_tests::timing;

const KILLS: usize = 5;

#[test]
#[ignore = "cargo xtask test: root"]
fn acknowledged_writes_survive_every_fault() {
    let seed = seed();
    println!("COMPAT_SEED={seed}");
    let mut test = FaultTest::start(1, seed);
    let mut stalled = Vec::new();
    for fault in &FAULTS {
        println!("{}: {}", fault.name, fault.about);
        let mut has_stalled = || fault.has_stalled(test.run_round(fault));
        // A single delay may come from a busy machine. Clients that wait for a dead leader are late each time.
        if has_stalled() && has_stalled() {
            stalled.push(fault.name);
        }
    }
    println!("{}", test.finish());
    timing::expect(stalled.is_empty(), &format!("clients waited for a silent leader: {stalled:?}"));
}

#[test]
#[ignore = "cargo xtask long: root"]
fn transactions_across_shards_survive_the_loss_of_a_leader_while_slots_move() {
    let seed = seed();
    println!("COMPAT_SEED={seed}");
    let mut test = FaultTest::start_with_transactions(2, seed);
    for name in ["cut-at-step", "kill-beside-step", "pause-at-step", "isolate-leader"] {
        test.run_round(Fault::named(name).expect("it is in the list"));
    }
    println!("{}", test.finish());
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_killed_leader_is_replaced_soon() {
    let mut test = FaultTest::start(2, seed());
    let kill = Fault::named("kill-leader").expect("it is in the list");
    let mut gaps: Vec<Duration> = (0..KILLS).map(|_| test.run_round(kill)).collect();
    println!("{}", test.finish());
    println!("longest gap without a successful write, by round: {gaps:.0?}");
    gaps.sort_unstable();
    timing::expect(gaps[KILLS / 2] < GAP_MAX, "the median gap is too long");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_disk_gets_its_power_back_while_another_namespace_has_its_mount() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Disk::create(folder.path(), "disk", 16);
    let synced = disk.path().join("synced");
    File::create(&synced).unwrap().sync_all().unwrap();
    let mut other = Command::new("unshare");
    other.args(["--mount", "sh", "-c", "echo; read line"]);
    let mut other = other.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    other.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

    disk.cut_power();
    disk.restore_power();
    assert!(synced.exists());
    std::fs::write(synced, "the disk works").unwrap();
    other.wait().unwrap();
}
