//! Popped jobs reach their workers although the leader changes while the replies are on their way.

use std::process::Command;

use compat_tests::gray::Testbed;
use compat_tests::gray::stranded::{POPS, Stranded, patient_client, popped};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::resp::Value;
use compat_tests::wait;

/// Not the shard whose replicas accept the connections, so that they have to ask its followers.
const SHARD: usize = 1;
const WORKERS: usize = 24;
/// The replies need five seconds.
const LARGE: Case = Case { shard: SHARD, options: "--single-redis", rate: "56mbit", last_mib: 10 };
const KEPT_BYTES: &str = "ringfort_standby_replies_bytes";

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
fn workers_get_their_jobs_although_every_replica_has_restarted() {
    let mut testbed = Testbed::new(Machines::create(6, 6), 6);
    testbed.form_with(2, Stranded::OPTIONS);
    let (stranded, _, replicas) = Stranded::without_replica(&testbed);
    replicas.into_iter().for_each(|host| stranded.restart(&mut testbed, host));
    testbed.machines.network().heal();
    stranded.expect_jobs();
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_get_their_jobs_although_their_replica_needs_a_snapshot() {
    expect_jobs_after_snapshot(1, |testbed, host| Stranded::at(testbed, host, 0));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_worker_gets_its_job_although_its_leader_needs_a_snapshot() {
    expect_jobs_after_snapshot(0, |testbed, _| Stranded::at_leader(testbed, POPS[0]));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_worker_gets_its_job_although_its_leader_is_replaced() {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(3, Stranded::OPTIONS);
    let host = testbed.leader_of(0);
    let (old, stranded) =
        (testbed.node_of(host, 0).unwrap(), Stranded::at_leader(&testbed, POPS[2]));
    replace_and_heal(&testbed, (0, &[old]), host, (host + 1) % 3);
    stranded.expect_jobs();
}

/// The workers' machine comes `step` places after the one that leads shard 0.
fn expect_jobs_after_snapshot(step: usize, strand: fn(&Testbed, usize) -> Stranded) {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(3, &format!("{} --set checkpoint-log-bytes=1mb", Stranded::OPTIONS));
    let (host, key) = ((testbed.leader_of(0) + step) % 3, testbed.key_in(0));
    let others = [2, 1].map(|it| (host + it) % 3);
    let snapshots = || testbed.machines.started(host).log().matches("receiving a snapshot").count();
    let (before, stranded) = (snapshots(), strand(&testbed, host));
    let mut client = patient_client(&testbed, others[0]);
    wait::until_true("the logs to be purged", LIMIT, || {
        (0..16).for_each(|_| _ = client.call(&[b"SET", key.as_bytes(), &vec![0; 1 << 19]]));
        others
            .iter()
            .all(|it| testbed.metric(*it, "ringfort_raft_purged_index")[&0] > stranded.applied)
    });
    heal_after_connections_end(&testbed, host, others[0]);
    stranded.expect_jobs();
    wait::until_true("the snapshot", LIMIT, || snapshots() > before);
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_get_their_jobs_although_their_replica_is_replaced() {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(3, Stranded::OPTIONS);
    let leader = testbed.leader_of(0);
    let host = (leader + 1) % 3;
    let (old, stranded) = (testbed.node_of(host, 0).unwrap(), Stranded::at(&testbed, host, 0));
    replace_and_heal(&testbed, (0, &[old]), host, leader);
    stranded.expect_jobs();
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_get_their_jobs_although_every_replica_is_replaced() {
    let mut testbed = Testbed::new(Machines::create(6, 6), 6);
    testbed.form_with(2, Stranded::OPTIONS);
    let (stranded, host, [leader, ..]) = Stranded::without_replica(&testbed);
    replace_and_heal(&testbed, (SHARD, &replicas(&testbed, leader, SHARD)), host, leader);
    stranded.expect_jobs();
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_get_their_jobs_although_the_shard_is_removed() {
    expect_jobs_after_removal(Stranded::at);
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_worker_of_two_shards_gets_its_job_although_one_is_removed() {
    expect_jobs_after_removal(Stranded::across_shards);
}

fn expect_jobs_after_removal(strand: fn(&Testbed, usize, usize) -> Stranded) {
    let mut testbed = Testbed::new(Machines::create(7, 7).with_intercepted_syncs(), 7);
    testbed.form_with(2, Stranded::OPTIONS);
    // A spare, since slots move only to complete shards.
    let folders = Vec::from_iter((0..7).map(|host| testbed.machines.data_dir(host)));
    let lacks = |host: usize, shard| !folders[host].join(format!("shard-{shard}")).exists();
    let host = (0..7).find(|it| lacks(*it, 0) && lacks(*it, SHARD)).expect("a spare");
    let (leader, other) = (testbed.leader_of(SHARD), testbed.leader_of(0));
    let stranded = strand(&testbed, host, SHARD);
    // While there are subscribers, a reply waits for the messages of its shard.
    let mut subscriber = patient_client(&testbed, host);
    subscriber.send(b"SUBSCRIBE news\r\n").expect("it reads");
    testbed.machines.admin(other, "scale --shards 1");
    wait::until_true("the shard to be removed", LIMIT, || {
        testbed.status(other)["shards"].as_array().is_some_and(|shards| shards.len() == 1)
    });
    wait::until_true("its replicas to leave", LIMIT, || (0..7).all(|it| lacks(it, SHARD)));
    for heir in (0..7).filter(|it| !lacks(*it, 0)) {
        testbed.machines.kill(heir);
        testbed.machines.start(heir);
        testbed.machines.wait_until_ready(heir);
    }
    heal_after_connections_end(&testbed, host, leader);
    stranded.expect_jobs();
}

/// The nodes of a shard, as a machine sees them.
fn replicas(testbed: &Testbed, host: usize, shard: usize) -> Vec<u64> {
    let status = testbed.status(host);
    let replicas = status["shards"][shard]["replicas"].as_array().into_iter().flatten();
    replicas.filter_map(|it| it["node"].as_u64()).collect()
}

/// Replaces nodes of a shard one after the other, while `host` is cut off.
fn replace_and_heal(
    testbed: &Testbed,
    (shard, nodes): (usize, &[u64]),
    host: usize,
    leader: usize,
) {
    /// Also after a panic, since `admin replace` waits until the cluster is complete.
    struct Heals<'a>(&'a Testbed);
    impl Drop for Heals<'_> {
        fn drop(&mut self) {
            self.0.machines.network().heal();
        }
    }
    std::thread::scope(|scope| {
        let _heals = Heals(testbed);
        for old in nodes {
            let replace = || {
                scope.spawn(move || testbed.machines.try_admin(leader, &format!("replace {old}")))
            };
            let mut attempt = replace();
            wait::until_true("the replica to leave", LIMIT, || {
                // It is refused until the last one's successor votes.
                if attempt.is_finished() {
                    attempt = replace();
                }
                !replicas(testbed, leader, shard).contains(old)
            });
        }
        heal_after_connections_end(testbed, host, leader);
    });
}

/// The leader's connections to a machine that was cut off would still deliver the entries and the replies.
fn heal_after_connections_end(testbed: &Testbed, host: usize, leader: usize) {
    let on = testbed.machines.network().on(host);
    // Those that it has accepted. Its own streams have the same keepalive.
    let filter = format!("dst {} and sport lt :32768", testbed.machines.ip(leader));
    let ss = ["ss", "-Htn", "state", "established", &filter];
    wait::until_true("the connections to the leader to end", LIMIT, || {
        let listed = Command::new(&on[0]).args(&on[1..]).args(ss).output().expect("ss runs");
        listed.status.success() && listed.stdout.is_empty()
    });
    testbed.machines.network().heal();
}

/// Calls `change` with the leader's machine and the one without workers, once all jobs are popped.
fn expect_every_job(case: &Case, change: impl FnOnce(&mut Testbed, usize, usize)) {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(3, case.options);
    let (leader, queue) = (testbed.leader_of(case.shard), testbed.key_in(case.shard));
    let [host, other] = [1, 2].map(|it| (leader + it) % 3);
    let mut producer = patient_client(&testbed, other);
    for number in 0..WORKERS {
        producer.call(&[b"LPUSH", queue.as_bytes(), &case.job(number)]).integer();
    }
    let applied = |host| testbed.metric(host, "ringfort_raft_applied_index")[&case.shard];
    let pushed = applied(leader);
    wait::until_true("the jobs to be replicated", LIMIT, || applied(host) >= pushed);
    let mut workers = Vec::from_iter((0..WORKERS).map(|_| patient_client(&testbed, host)));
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
