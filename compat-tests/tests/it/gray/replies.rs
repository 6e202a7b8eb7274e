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
const RATE: &str = "56mbit";
const POPS: [&str; 3] =
    ["BRPOP {} 0\r\n", "RPOP {}\r\n", "EVAL \"return redis.call('RPOP', KEYS[1])\" 1 {}\r\n"];
const KEPT_BYTES: &str = "ringfort_standby_replies_bytes";

fn log_in(machines: &Machines, host: usize) -> Client {
    let mut client = Client::connect_within(machines.port(host), LIMIT).expect("it listens");
    assert_eq!(client.call(&["AUTH", PASSWORD]).text(), "OK");
    client
}

fn job(number: usize) -> Vec<u8> {
    vec![number as u8; if number == WORKERS - 1 { 10 << 20 } else { 1 << 20 }]
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn large_jobs_reach_their_workers_when_the_leader_hands_over() {
    expect_every_job(|testbed, _, next| testbed.transfer_leader(SHARD, next));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn large_jobs_reach_their_workers_when_the_leader_is_killed() {
    expect_every_job(|testbed, leader, _| testbed.machines.kill(leader));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_worker_waits_for_the_only_follower_that_has_its_job() {
    /// Several times `forward-timeout-ms`.
    const PAUSE: Duration = Duration::from_secs(6);
    let mut testbed = Testbed::new(Machines::create(6, 6), 6);
    testbed.form_with(2, "--single-redis --set forward-timeout-ms=2000");
    let (leader, queue) = (testbed.leader_of(SHARD), testbed.key_in(SHARD));
    let (followers, strangers): (Vec<usize>, Vec<usize>) = (0..6)
        .filter(|host| *host != leader)
        .partition(|host| testbed.node_of(*host, SHARD).is_some());
    let (host, restarted, paused) = (strangers[0], followers[0], followers[1]);
    let [mut worker, mut client] = [host, restarted].map(|it| log_in(&testbed.machines, it));
    assert_eq!(worker.call(&["LPUSH", &queue, "job"]).integer(), 1);
    let network = testbed.machines.network();
    network.cut(leader, host);
    worker.send(format!("BRPOP {queue} 0\r\n").as_bytes()).unwrap();
    timing::until_true("the pop", LIMIT, || client.call(&["LLEN", &queue]).integer() == 0);
    network.isolate(host);

    // A restart from a later checkpoint leaves nothing of the reply.
    let applied = testbed.metric(leader, "ringfort_raft_applied_index")[&SHARD];
    wait::until_true("a checkpoint", LIMIT, || {
        client.call(&["SAVE"]);
        testbed.metric(restarted, "ringfort_raft_checkpoint_index")[&SHARD] >= applied
    });
    for it in [leader, restarted] {
        testbed.machines.kill(it);
        testbed.machines.start(it);
        testbed.machines.wait_until_ready(it);
    }
    testbed.machines.started(paused).signal(Signal::STOP);
    testbed.machines.network().heal();
    wait::until("the shard to be reached", LIMIT, || {
        log_in(&testbed.machines, host).try_call(&["LLEN", &queue]).ok().filter(|it| !it.is_error())
    });
    std::thread::sleep(PAUSE);
    testbed.machines.started(paused).signal(Signal::CONT);
    let popped = [queue.as_bytes(), b"job"].map(|it| Value::Bulk(it.into()));
    assert_eq!(worker.reply().expect("the worker gets its job"), Value::Array(popped.into()));
}

/// Calls `change` with the leader's machine and the one without workers, once all jobs are popped.
fn expect_every_job(change: impl FnOnce(&mut Testbed, usize, usize)) {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(3, "--single-redis");
    let (leader, queue) = (testbed.leader_of(SHARD), testbed.key_in(SHARD));
    let followers @ [host, other] = [1, 2].map(|it| (leader + it) % 3);
    let mut producer = log_in(&testbed.machines, other);
    for number in 0..WORKERS {
        producer.call(&[b"LPUSH", queue.as_bytes(), &job(number)]).integer();
    }
    let applied = |host| testbed.metric(host, "ringfort_raft_applied_index")[&SHARD];
    let pushed = applied(leader);
    wait::until_true("the jobs to be replicated", LIMIT, || applied(host) >= pushed);
    let mut workers = Vec::from_iter((0..WORKERS).map(|_| log_in(&testbed.machines, host)));
    testbed.machines.network().throttle(host as u16, RATE);
    for (worker, pop) in workers.iter_mut().zip(POPS.iter().cycle()) {
        worker.send(pop.replace("{}", &queue).as_bytes()).expect("it reads");
    }
    wait::until_true("the pops", LIMIT, || producer.call(&["LLEN", &queue]).integer() == 0);
    change(&mut testbed, leader, other);

    let mut jobs = Vec::from_iter(workers.iter_mut().map(|worker| {
        match worker.reply().expect("the worker gets its job") {
            Value::Array(mut popped) => popped.remove(1),
            job => job,
        }
    }));
    for number in 0..WORKERS {
        let job = Value::Bulk(job(number));
        jobs.swap_remove(jobs.iter().position(|it| *it == job).expect("each job is delivered"));
    }
    wait::until_true("the followers to drop the replies", LIMIT, || {
        followers.iter().all(|host| testbed.metric(*host, KEPT_BYTES)[&SHARD] < 1 << 20)
    });
}
