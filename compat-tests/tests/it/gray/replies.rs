//! Popped jobs reach their workers although the leader changes while the replies are on their way.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines, PASSWORD};
use compat_tests::resp::Value;
use compat_tests::{timing, wait};
use rustix::process::Signal;

/// Not the shard whose replicas accept the connections, so that they have to ask its followers.
const SHARD: usize = 1;
const WORKERS: usize = 24;
/// The replies need five seconds.
const LARGE: Case = Case { shard: SHARD, options: "--single-redis", rate: "56mbit", last_mib: 10 };
const POPS: [&str; 3] =
    ["BRPOP {} 0\r\n", "RPOP {}\r\n", "EVAL \"return redis.call('RPOP', KEYS[1])\" 1 {}\r\n"];
const KEPT_BYTES: &str = "ringfort_standby_replies_bytes";

fn log_in(machines: &Machines, host: usize) -> Client {
    let mut client = Client::connect_within(machines.port(host), LIMIT).expect("it listens");
    assert_eq!(client.call(&["AUTH", PASSWORD]).text(), "OK");
    client
}

/// Jobs of 1 MiB on their way to a machine with a slow link.
struct Case {
    shard: usize,
    options: &'static str,
    rate: &'static str,
    /// The size of the last job.
    last_mib: usize,
}

impl Case {
    fn job(&self, number: usize) -> Vec<u8> {
        vec![number as u8; if number == WORKERS - 1 { self.last_mib << 20 } else { 1 << 20 }]
    }
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn large_jobs_reach_their_workers_when_the_leader_hands_over() {
    expect_every_job(&LARGE, |testbed, _, next| testbed.transfer_leader(SHARD, next));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn large_jobs_reach_their_workers_when_the_leader_is_killed() {
    expect_every_job(&LARGE, |testbed, leader, _| testbed.machines.kill(leader));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn large_jobs_reach_their_workers_although_they_take_longer_than_the_forward_timeout() {
    for shard in [0, SHARD] {
        let slow = Case {
            shard,
            options: "--single-redis --set forward-timeout-ms=4000",
            rate: "20mbit",
            last_mib: 1,
        };
        expect_every_job(&slow, |testbed, _, next| testbed.transfer_leader(shard, next));
    }
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_wait_for_a_follower_that_alone_has_their_jobs() {
    expect_jobs_from(|[_, follower, _]| follower);
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_wait_for_a_leader_that_alone_has_their_jobs() {
    expect_jobs_from(|[leader, _, _]| leader);
}

/// While the workers' machine is cut off, all replicas but one restart. That one is chosen from the machines of the
/// leader and the followers, and pauses when the workers' machine is back.
fn expect_jobs_from(choose: fn([usize; 3]) -> usize) {
    /// Several times as long as a node takes to call another unresponsive.
    const PAUSE: Duration = Duration::from_secs(4);
    let mut testbed = Testbed::new(Machines::create(6, 6), 6);
    testbed.form_with(2, "--single-redis --set forward-timeout-ms=120000");
    let (leader, queue) = (testbed.leader_of(SHARD), testbed.key_in(SHARD));
    let (followers, strangers): (Vec<usize>, Vec<usize>) = (0..6)
        .filter(|host| *host != leader)
        .partition(|host| testbed.node_of(*host, SHARD).is_some());
    let (host, replicas) = (strangers[0], [leader, followers[0], followers[1]]);
    let mut producer = log_in(&testbed.machines, leader);
    let mut workers = POPS.map(|_| log_in(&testbed.machines, host));
    let pops = POPS.map(|pop| pop.replace("{}", &queue));
    workers[0].send(pops[0].as_bytes()).expect("it reads");
    wait::until_true("a worker to block", LIMIT, || {
        workers[1].call(&["INFO", "clients"]).text().contains("blocked_clients:1")
    });
    let network = testbed.machines.network();
    network.cut(leader, host);
    producer.call(&["LPUSH", &queue, "job", "job", "job"]).integer();
    (1..3).for_each(|it| workers[it].send(pops[it].as_bytes()).expect("it reads"));
    timing::until_true("the pops", PAUSE, || producer.call(&["LLEN", &queue]).integer() == 0);
    network.isolate(host);

    let applied = testbed.metric(leader, "ringfort_raft_applied_index")[&SHARD];
    for restarted in replicas.into_iter().filter(|it| *it != choose(replicas)) {
        // A start from a later checkpoint leaves nothing of the replies.
        wait::until_true("a checkpoint", LIMIT, || {
            log_in(&testbed.machines, restarted).call(&["SAVE"]);
            testbed.metric(restarted, "ringfort_raft_checkpoint_index")[&SHARD] >= applied
        });
        testbed.machines.kill(restarted);
        testbed.machines.start(restarted);
        testbed.machines.wait_until_ready(restarted);
    }
    testbed.machines.started(choose(replicas)).signal(Signal::STOP);
    testbed.machines.network().heal();
    assert_eq!(log_in(&testbed.machines, host).call(&["LLEN", &queue]).integer(), 0);
    std::thread::sleep(PAUSE);
    testbed.machines.started(choose(replicas)).signal(Signal::CONT);
    workers.iter_mut().for_each(|worker| assert_eq!(popped(worker).text(), "job"));
}

fn popped(worker: &mut Client) -> Value {
    match worker.reply().expect("the worker gets its job") {
        Value::Array(mut popped) => popped.remove(1),
        job => job,
    }
}

/// Calls `change` with the leader's machine and the one without workers, once all jobs are popped.
fn expect_every_job(case: &Case, change: impl FnOnce(&mut Testbed, usize, usize)) {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(3, case.options);
    let (leader, queue) = (testbed.leader_of(case.shard), testbed.key_in(case.shard));
    let [host, other] = [1, 2].map(|it| (leader + it) % 3);
    let mut producer = log_in(&testbed.machines, other);
    for number in 0..WORKERS {
        producer.call(&[b"LPUSH", queue.as_bytes(), &case.job(number)]).integer();
    }
    let applied = |host| testbed.metric(host, "ringfort_raft_applied_index")[&case.shard];
    let pushed = applied(leader);
    wait::until_true("the jobs to be replicated", LIMIT, || applied(host) >= pushed);
    let mut workers = Vec::from_iter((0..WORKERS).map(|_| log_in(&testbed.machines, host)));
    testbed.machines.network().throttle(host as u16, case.rate);
    for (worker, pop) in workers.iter_mut().zip(POPS.iter().cycle()) {
        worker.send(pop.replace("{}", &queue).as_bytes()).expect("it reads");
    }
    wait::until_true("the pops", LIMIT, || producer.call(&["LLEN", &queue]).integer() == 0);
    change(&mut testbed, leader, other);

    let mut jobs = Vec::from_iter(workers.iter_mut().map(popped));
    for number in 0..WORKERS {
        let job = Value::Bulk(case.job(number));
        jobs.swap_remove(jobs.iter().position(|it| *it == job).expect("each job is delivered"));
    }
    wait::until_true("the replicas to drop the replies", LIMIT, || {
        let mut running = (0..3).filter(|host| testbed.machines.page(*host, "/metrics").is_some());
        running.all(|host| testbed.metric(host, KEPT_BYTES)[&case.shard] < 1 << 20)
    });
}
