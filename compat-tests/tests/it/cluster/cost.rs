//! What a command costs, in counts that hardly depend on the machine. The limits leave room for what varies, so they
//! show a change that makes commands clearly more expensive, and not one more system call.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::cost::{Instructions, SYSTEM_CALLS, kernel_events};
use compat_tests::resp;
use compat_tests::standalone::Standalone;
use compat_tests::timing;

const COMMANDS: u64 = 1_000;
/// The least of these counts: the node's own work comes and goes meanwhile.
const ROUNDS: u64 = 5;

/// For each write: the log's thread, and Raft's for the client, the disk and the followers.
const REPLICATED_WAKEUPS_MAX: u64 = 8;
/// Of the leader and of a follower, for each write.
const REPLICATED_CALLS_MAX: [u64; 2] = [20, 16];

/// The most instructions for each. The tests' build takes about twice as many as a release.
const INSTRUCTIONS_MAX: [(&[&str], u64); 2] =
    [(&["GET", "k"], 4_000), (&["SET", "k", "v"], 13_000)];
/// Commands sent at once, so that the node's own work in the background hardly counts.
const PIPELINE: usize = 50;
/// In each round. That work goes on while valgrind is asked, and adds up to a million instructions.
const PIPELINED_COMMANDS: u64 = 10_000;

#[test]
#[ignore = "cargo xtask test: root, profilers, alone"]
fn a_replicated_write_takes_few_system_calls_and_wake_ups() {
    // On larger machines clients have threads of their own.
    let cluster = Cluster::start(1, 3, &["io-threads=1"]);
    let leader = cluster.leader(0);
    let port = |node: usize| cluster.nodes[node].port;
    let nodes = [leader, (leader + 1) % 3].map(|node| process(port(node)));
    let mut client = Client::connect(port(leader)).expect("the node answers");
    send(&mut client, &["SET", "k", "v"], 1, 100);
    let mut calls = [u64::MAX; 2];
    let mut wakeups = [0; 2];
    for _ in 0..ROUNDS {
        let mut of_follower = [0];
        let of_leader = kernel_events(nodes[0], [SYSTEM_CALLS], || {
            of_follower = kernel_events(nodes[1], [SYSTEM_CALLS], || {
                let before = nodes.map(sleeps);
                send(&mut client, &["SET", "k", "v"], 1, COMMANDS / ROUNDS);
                wakeups =
                    [0, 1].map(|node| wakeups[node] + sleeps_since(nodes[node], &before[node]));
                Ok(())
            })?;
            Ok(())
        });
        let of_leader = of_leader.expect("perf counts");
        let round = [of_leader[0], of_follower[0]].map(|calls| calls * ROUNDS / COMMANDS);
        calls = [0, 1].map(|node| calls[node].min(round[node]));
    }
    let wakeups = wakeups.map(|wakeups| wakeups / COMMANDS);
    println!("leader and follower, for each write: {calls:?} system calls, {wakeups:?} wake-ups");
    // Both grow when a write is slow, since heartbeats and timers count, too.
    let are_few = wakeups.iter().all(|wakeups| *wakeups <= REPLICATED_WAKEUPS_MAX);
    timing::expect(are_few, &format!("{wakeups:?} wake-ups"));
    let are_few = calls.iter().zip(REPLICATED_CALLS_MAX).all(|(calls, max)| *calls <= max);
    timing::expect(are_few, &format!("{calls:?} system calls"));
}

/// A thread that waits for clients does everything else, too: it waits, receives, writes the log, and answers.
#[test]
#[ignore = "cargo xtask test: root, profilers, alone"]
fn a_write_of_a_standalone_node_takes_four_system_calls_on_one_thread() {
    let node = Standalone::start(&["fsync=no", "io-threads=1"]);
    let mut client = node.client();
    send(&mut client, &["SET", "k", "v"], 1, 100);
    let process = node.process.id();
    let before = sleeps(process);
    let calls = kernel_events(process, [SYSTEM_CALLS], || {
        send(&mut client, &["SET", "k", "v"], 1, COMMANDS);
        Ok(())
    });
    let [calls] = calls.expect("perf counts");
    let sleeps = sleeps_since(process, &before);
    println!("{sleeps} wake-ups and {calls} system calls for {COMMANDS} writes");
    timing::expect(sleeps < COMMANDS * 3 / 2, &format!("{sleeps} wake-ups for {COMMANDS} writes"));
    timing::expect(calls < COMMANDS * 9 / 2, &format!("{calls} calls for {COMMANDS} writes"));
}

#[test]
#[ignore = "cargo xtask test: profilers, alone"]
fn a_command_takes_few_instructions() {
    let instructions = Instructions::new().expect("a temporary folder");
    let flags = ["--set", "fsync=no", "--set", "io-threads=1"];
    let node = Standalone::start_through(&instructions.prefix(), &flags);
    let mut client = node.client();
    let count = || instructions.count(node.process.id()).expect("valgrind counts");
    for (command, max) in INSTRUCTIONS_MAX {
        let rounds = (0..ROUNDS).map(|_| {
            count();
            send(&mut client, command, PIPELINE, PIPELINED_COMMANDS);
            count() / PIPELINED_COMMANDS
        });
        let least = rounds.min().expect("a round");
        println!("{command:?}: {least} instructions");
        assert!(least <= max, "{command:?}: {least} instructions");
    }
}

/// Sends a command a number of times, `at_once` before their replies.
fn send(client: &mut Client, command: &[&str], at_once: usize, times: u64) {
    let mut requests = Vec::new();
    (0..at_once).for_each(|_| resp::request(command, &mut requests));
    for _ in 0..times / at_once as u64 {
        client.send(&requests).expect("the node listens");
        for _ in 0..at_once {
            assert!(!client.reply().expect("the node answers").is_error(), "{command:?}");
        }
    }
}

fn process(port: u16) -> u32 {
    let id = info_field(port, "server", "process_id").expect("it answers");
    id.parse().expect("a number")
}

/// How often the threads of a process went to sleep since `before`. A thread that has ended meanwhile is left out.
fn sleeps_since(process: u32, before: &BTreeMap<OsString, u64>) -> u64 {
    sleeps(process).iter().map(|(thread, now)| now - before.get(thread).unwrap_or(&0)).sum()
}

/// How often each thread of a process went to sleep, by its id.
fn sleeps(process: u32) -> BTreeMap<OsString, u64> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("it runs");
    let sleeps_of = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let count =
            status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        Some((thread.file_name(), count.trim().parse().ok()?))
    };
    threads.flatten().filter_map(sleeps_of).collect()
}
