//! Workers whose machine is cut off just when their jobs are popped, so that only the replicas know the replies.

use std::time::Duration;

use super::Testbed;
use crate::client::Client;
use crate::machines::{LIMIT, PASSWORD};
use crate::resp::Value;
use crate::{timing, wait};

/// The ways to pop from the queue `{}`.
pub const POPS: [&str; 3] =
    ["BRPOP {} 0\r\n", "RPOP {}\r\n", "EVAL \"return redis.call('RPOP', KEYS[1])\" 1 {}\r\n"];

/// Until the leader stops serving a machine that it cannot reach, at the latest.
const POPS_LIMIT: Duration = Duration::from_secs(4);

/// Much longer than it takes to cut a machine off.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub struct Stranded {
    workers: Vec<Client>,
    shard: usize,
    /// The shard's entry that follows the pops.
    pub applied: u64,
}

impl Stranded {
    /// The cluster's options. Commands that do not block wait as long as a trial takes.
    pub const OPTIONS: &str = "--single-redis --set forward-timeout-ms=120000";

    /// Leaves the workers' machine cut off from all others.
    pub fn at(testbed: &Testbed, host: usize, shard: usize) -> Stranded {
        let (leader, queue) = (testbed.leader_of(shard), testbed.key_in(shard));
        let mut producer = patient_client(testbed, leader);
        let mut workers = POPS.map(|_| patient_client(testbed, host));
        let pops = POPS.map(|pop| pop.replace("{}", &queue));
        workers[0].send(pops[0].as_bytes()).expect("it reads");
        wait::until_true("a worker to block", LIMIT, || {
            workers[1].call(&["INFO", "clients"]).text().contains("blocked_clients:1")
        });
        let network = testbed.machines.network();
        network.cut(leader, host);
        producer.call(&["LPUSH", &queue, "job", "job", "job"]).integer();
        (1..3).for_each(|it| workers[it].send(pops[it].as_bytes()).expect("it reads"));
        timing::until_true("the pops", POPS_LIMIT, || {
            producer.call(&["LLEN", &queue]).integer() == 0
        });
        network.isolate(host);
        let applied = testbed.metric(leader, "ringfort_raft_applied_index")[&shard];
        Stranded { workers: workers.into(), shard, applied }
    }

    /// On three machines, one worker at the leader of shard 0. The followers get its entry, and their answers are lost.
    pub fn at_leader(testbed: &Testbed, pop: &str) -> Stranded {
        let (leader, queue) = (testbed.leader_of(0), testbed.key_in(0));
        let followers = [1, 2].map(|it| (leader + it) % 3);
        let mut worker = patient_client(testbed, leader);
        worker.call(&["LPUSH", &queue, "job"]).integer();
        let network = testbed.machines.network();
        followers.iter().for_each(|follower| network.cut(*follower, leader));
        worker.send(pop.replace("{}", &queue).as_bytes()).expect("it reads");
        let mut client = patient_client(testbed, followers[0]);
        timing::until_true("the pop", 2 * POPS_LIMIT, || {
            client.call(&["LLEN", &queue]).integer() == 0
        });
        network.isolate(leader);
        let applied = testbed.metric(followers[0], "ringfort_raft_last_log_index")[&0];
        Stranded { workers: vec![worker], shard: 0, applied }
    }

    /// One worker that also waits for a queue of shard 0. It is cut off during its Commit, for which the machines need
    /// intercepted syncs.
    pub fn across_shards(testbed: &Testbed, host: usize, shard: usize) -> Stranded {
        let (leader, queue) = (testbed.leader_of(shard), testbed.key_in(shard));
        let [mut producer, mut worker] = [leader, host].map(|it| patient_client(testbed, it));
        let pop = format!("BRPOP {} {queue} 0\r\n", testbed.key_in(0));
        let last_index = || testbed.metric(leader, "ringfort_raft_last_log_index")[&shard];
        let delay_syncs =
            |delay| (0..testbed.hosts).for_each(|it| testbed.machines.delay_syncs(it, delay));
        producer.call(&["LPUSH", &queue, "job"]).integer();
        let pushed = last_index();
        delay_syncs(SLOW_SYNC);
        worker.send(pop.as_bytes()).expect("it reads");
        timing::until_true("the Commit", POPS_LIMIT, || last_index() > pushed);
        testbed.machines.network().isolate(host);
        delay_syncs(Duration::ZERO);
        timing::until_true("the pop", POPS_LIMIT, || {
            producer.call(&["LLEN", &queue]).integer() == 0
        });
        Stranded { workers: vec![worker], shard, applied: last_index() }
    }

    /// On six machines with two shards, at one without a replica of shard 1. Also returns that machine, and those of
    /// the replicas, the leader's first.
    pub fn without_replica(testbed: &Testbed) -> (Stranded, usize, [usize; 3]) {
        let leader = testbed.leader_of(1);
        let (followers, strangers): (Vec<usize>, Vec<usize>) = (0..6)
            .filter(|host| *host != leader)
            .partition(|host| testbed.node_of(*host, 1).is_some());
        (Stranded::at(testbed, strangers[0], 1), strangers[0], [leader, followers[0], followers[1]])
    }

    /// Restarts a replica's machine from a checkpoint, so that it does not apply the pops again.
    pub fn restart(&self, testbed: &mut Testbed, host: usize) {
        wait::until_true("a checkpoint", LIMIT, || {
            patient_client(testbed, host).call(&["SAVE"]);
            testbed.metric(host, "ringfort_raft_checkpoint_index")[&self.shard] >= self.applied
        });
        testbed.machines.kill(host);
        testbed.machines.start(host);
        testbed.machines.wait_until_ready(host);
    }

    /// Panics unless each worker gets its job.
    pub fn expect_jobs(mut self) {
        self.workers.iter_mut().for_each(|worker| assert_eq!(popped(worker).text(), "job"));
    }
}

/// A client that is logged in, and waits long for replies.
pub fn patient_client(testbed: &Testbed, host: usize) -> Client {
    let mut client =
        Client::connect_within(testbed.machines.port(host), LIMIT).expect("it listens");
    assert_eq!(client.call(&["AUTH", PASSWORD]).text(), "OK");
    client
}

/// The job in the reply to one of [`POPS`].
pub fn popped(worker: &mut Client) -> Value {
    match worker.reply().expect("the worker gets its job") {
        Value::Array(mut popped) => popped.remove(1),
        job => job,
    }
}
