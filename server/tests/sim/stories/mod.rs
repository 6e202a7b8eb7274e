//! Tests of one fault at a fixed moment. They check exactly what clients get, and when.
//!
//! Each runs in a process of its own, as the seeds do (`runs`).

mod failover;

use std::cell::RefCell;
use std::env;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use raft::{SkippedSyncs, Survival};
use resp::{ReplyDecoder, Value, encode_request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::faults::Faults;
use super::net::{Host, address};
use super::node::{Death, Plan};
use super::world::World;
use super::{CLIENT_PORT, CONVERGE_NS, MS, NOW_US, START_NS, invariants, os, runs, trace};
use test_support::Random;

/// The environment variable of a process that runs the test itself, instead of starting another process.
const IN_PROCESS: &str = "SIM_STORY";
/// Clients that resend commands time out after two seconds or more.
const CLIENT_TIMEOUT_MS: u64 = 2_000;
/// Maximum latency of an immediate reply. A round trip in an idle cluster takes a few milliseconds.
const IMMEDIATE_MS_MAX: u64 = 50;

/// Seconds of writes after which the other nodes detect an older copy of a data folder, even if they restart: ten
/// until the folder has a new mark, and ten until the others have saved it (decision 0021).
const MARK_SAVED_S: u64 = 24;

/// The reply that a client got, and its latency in milliseconds; `None` while the client waits.
type PendingReply = Rc<RefCell<Option<(String, u64)>>>;

/// A setting's name and value.
type Setting = (&'static str, &'static str);

/// A cluster without random faults and random clients.
struct TestCluster {
    world: World,
}

impl TestCluster {
    /// Starts a cluster of shards with three replicas each. Every node forwards commands to other shards.
    fn new(shards: usize, setting: Setting, dir: &std::path::Path) -> TestCluster {
        os::begin(1);
        trace::begin(env::var_os("SIM_TRACE").is_some(), || {
            (NOW_US.load(std::sync::atomic::Ordering::Relaxed), format!("at {}", os::host() + 1))
        });
        let settings = [("tls-cluster", "no"), ("redirect", "forward"), setting];
        let plan = Plan {
            shards,
            replicas: 3,
            joins: false,
            all_bootstrap: false,
            settings: settings.map(|(name, value)| (name, value.to_owned())).to_vec(),
            settings_next: Vec::new(),
            is_full: true,
            sync_time_max: Duration::from_millis(1),
            dir: dir.to_owned(),
            transactions: None,
            planted: None,
        };
        let world = World::new(plan, Faults::none(), (0, 0, 0), &mut Random::new(1));
        let mut cluster = TestCluster { world };
        if setting.0 == "fsync" && setting.1 != "always" {
            cluster.world.allow_losses();
        }
        cluster.run_for(START_NS / MS);
        cluster
    }

    fn run_for(&mut self, ms: u64) {
        self.world.run(self.world.now_ns + ms * MS).expect("nothing is wrong with the logs");
    }

    /// The leader of a shard.
    fn leader(&self, shard: usize) -> Host {
        let leads =
            |host: &Host| self.world.nodes[*host].server().is_some_and(|n| n.shard.group().leads());
        (shard * 3..shard * 3 + 3).find(leads).expect("a leader")
    }

    /// The other replicas of a leader's shard.
    fn followers(&self, leader: Host) -> [Host; 2] {
        let first = leader / 3 * 3;
        let mut others = (first..first + 3).filter(|host| *host != leader);
        [(); 2].map(|()| others.next().expect("there are three"))
    }

    fn freeze(&mut self, host: Host, ms: u64) {
        let now_ns = self.world.now_ns;
        self.world.nodes[host].machine.freeze(now_ns, ms * MS);
    }

    /// Kills a node, which stays down until `start`.
    fn kill(&mut self, host: Host, death: Death) {
        let (plan, now_ns) = (&self.world.plan, self.world.now_ns);
        self.world.nodes[host].die(plan, now_ns, death, u64::MAX - now_ns);
    }

    fn start(&mut self, host: Host) {
        self.world.nodes[host].starts_ns = Some(self.world.now_ns);
    }

    /// Waits until all replicas are running and have the same data.
    fn converge(&mut self) {
        let mut different = String::new();
        for _ in 0..CONVERGE_NS / (100 * MS) {
            self.run_for(100);
            let servers = self.world.servers();
            different = match servers.len() < self.world.nodes.len() {
                true => "a node is not running".into(),
                false => match invariants::differences(&servers) {
                    None => return,
                    Some(what) => what,
                },
            };
        }
        panic!("the replicas still differ: {different}");
    }

    /// Connects to a node, sends a command shortly afterwards, and disconnects after `time_limit_ms`.
    fn send(&mut self, host: Host, line: &str, time_limit_ms: u64) -> PendingReply {
        let pending = PendingReply::default();
        let (finished, words) = (pending.clone(), line.split(' ').map(str::to_owned).collect());
        self.world.add_client(async move {
            let reply = send(host, words, Duration::from_millis(time_limit_ms)).await;
            *finished.borrow_mut() = Some(reply);
        });
        pending
    }

    /// Sends commands one after the other, each after a pause in milliseconds; returns the last reply.
    fn converse(&mut self, host: Host, lines: &'static [(u64, &str)]) -> PendingReply {
        let pending = PendingReply::default();
        let finished = pending.clone();
        self.world.add_client(async move {
            let mut stream = TcpStream::connect(address(host, CLIENT_PORT)).await.expect("it runs");
            let mut reply = None;
            for (pause_ms, line) in lines {
                sleep(Duration::from_millis(*pause_ms)).await;
                let words = line.split(' ').map(str::to_owned).collect();
                reply = Some(exchange(&mut stream, words, Duration::from_secs(60)).await);
            }
            *finished.borrow_mut() = reply;
        });
        pending
    }

    /// Sends a command, and waits for the reply.
    fn call(&mut self, host: Host, line: &str) -> (String, u64) {
        let pending = self.send(host, line, 60_000);
        while pending.borrow().is_none() {
            self.run_for(10);
        }
        pending.take().expect("just seen")
    }
}

/// Time between a client's connection and its command.
const COMMAND_DELAY: Duration = Duration::from_millis(20);

/// Sends one command over a new connection. Returns the reply as text, and its latency in milliseconds.
pub async fn send(host: Host, words: Vec<String>, time_limit: Duration) -> (String, u64) {
    let Ok(mut stream) = TcpStream::connect(address(host, CLIENT_PORT)).await else {
        return ("refused".to_owned(), 0);
    };
    sleep(COMMAND_DELAY).await;
    exchange(&mut stream, words, time_limit).await
}

async fn exchange(
    stream: &mut TcpStream,
    words: Vec<String>,
    time_limit: Duration,
) -> (String, u64) {
    let started = Instant::now();
    let mut bytes = BytesMut::new();
    encode_request(&words, &mut bytes);
    stream.write_all(&bytes).await.expect("no fault of the network");
    bytes.clear();
    let mut decoder = ReplyDecoder::new(1 << 20);
    let answered = async {
        loop {
            if let Some(reply) = decoder.decode(&mut bytes).expect("RESP") {
                return match reply {
                    Value::Status(text) | Value::Error(text) => text,
                    Value::Integer(number) => number.to_string(),
                    Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
                    // A pop's reply.
                    Value::Array(mut values) if matches!(values.last(), Some(Value::Bulk(_))) => {
                        let Some(Value::Bulk(text)) = values.pop() else { unreachable!() };
                        String::from_utf8_lossy(&text).into_owned()
                    }
                    other => format!("{other:?}"),
                };
            }
            if !matches!(stream.read_buf(&mut bytes).await, Ok(1..)) {
                return "closed".to_owned();
            }
        }
    };
    let answer = timeout(time_limit, answered).await.unwrap_or_else(|_| "no reply".to_owned());
    (answer, started.elapsed().as_millis() as u64)
}

/// Runs a test in a process of its own.
fn run_in_process(name: &str, shards: usize, story: fn(TestCluster)) {
    run_in_process_with(name, shards, ("fsync", "always"), story);
}

fn run_in_process_with(name: &str, shards: usize, setting: Setting, story: fn(TestCluster)) {
    if env::var_os(IN_PROCESS).is_some() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        runs::abort_if_spinning(runs::SECONDS);
        return story(TestCluster::new(shards, setting, dir.path()));
    }
    let mut run = Command::new(env::current_exe().expect("it runs"));
    run.args(["--exact", &format!("stories::{name}"), "--nocapture", "--test-threads=1"]);
    let ended = run.env(IN_PROCESS, "1").output().expect("a program can start itself");
    let (stdout, stderr) =
        (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success() && stdout.contains(" 1 passed"), "{stdout}\n{stderr}");
}

#[test]
fn a_frozen_leader_does_not_execute_commands_of_disconnected_clients_when_it_resumes() {
    let name = "a_frozen_leader_does_not_execute_commands_of_disconnected_clients_when_it_resumes";
    run_in_process(name, 1, |mut cluster| {
        let leader = cluster.leader(0);
        let [other, _] = cluster.followers(leader);
        let given_up = cluster.send(leader, "INCR n", CLIENT_TIMEOUT_MS);
        let awaited = cluster.send(leader, "INCR m", 10_000);
        cluster.run_for(10);
        cluster.freeze(leader, 5_000);
        cluster.run_for(CLIENT_TIMEOUT_MS + 100);
        assert_eq!(given_up.take().expect("the client has timed out").0, "no reply");
        assert_eq!(cluster.call(other, "INCR n").0, "1");
        cluster.run_for(5_000);
        assert_eq!(
            cluster.call(other, "GET n").0,
            "1",
            "it was executed for a disconnected client"
        );
        assert_eq!(
            awaited.take().expect("it was answered").0,
            "1",
            "its client was still connected"
        );
    });
}

#[test]
fn a_leader_without_a_quorum_replies_before_clients_time_out_then_refuses_immediately() {
    let name = "a_leader_without_a_quorum_replies_before_clients_time_out_then_refuses_immediately";
    run_in_process(name, 2, |mut cluster| {
        let leader = cluster.leader(0);
        let other_leader = cluster.leader(1);
        // Shard 0 has the lower half of the slots.
        let key = (0..)
            .map(|n| format!("k{n}"))
            .find(|key| keyspace::slot::slot_of(key.as_bytes()) < keyspace::slot::SLOTS / 2);
        let set = format!("SET {} v", key.expect("half of them"));
        assert_eq!(cluster.call(other_leader, &set).0, "OK");
        for follower in cluster.followers(leader) {
            cluster.freeze(follower, 8_000);
        }
        let (direct, forwarded) =
            (cluster.send(leader, &set, 10_000), cluster.send(other_leader, &set, 10_000));
        cluster.run_for(CLIENT_TIMEOUT_MS);
        for pending in [direct, forwarded] {
            let (answer, after_ms) = pending.take().expect("a reply before clients time out");
            assert!(answer.starts_with("UNKNOWN no quorum"), "{answer} after {after_ms} ms");
        }
        let (answer, after_ms) = cluster.call(leader, &set);
        assert!(answer.starts_with("CLUSTERDOWN"), "{answer}");
        assert!(after_ms < IMMEDIATE_MS_MAX, "refused after {after_ms} ms");
        let (answer, after_ms) = cluster.call(other_leader, &set);
        assert!(answer.starts_with("CLUSTERDOWN"), "{answer}");
        assert!(after_ms < CLIENT_TIMEOUT_MS, "refused after {after_ms} ms");
        cluster.run_for(8_000);
        assert_eq!(cluster.call(leader, &set).0, "OK", "its followers have resumed");
    });
}

#[test]
fn a_leader_without_a_quorum_does_not_spin_on_its_evictions() {
    let name = "a_leader_without_a_quorum_does_not_spin_on_its_evictions";
    run_in_process_with(name, 1, ("maxmemory-policy", "allkeys-random"), |mut cluster| {
        let leader = cluster.leader(0);
        assert_eq!(cluster.call(leader, "SET k v").0, "OK");
        cluster.followers(leader).into_iter().for_each(|host| cluster.freeze(host, 5_000));
        // CONFIG SET needs a quorum.
        for server in cluster.world.nodes.iter().filter_map(|node| node.server()) {
            server.config.settings.configure("maxmemory", "1").expect("a valid limit");
        }
        cluster.run_for(8_000);
        assert_eq!(cluster.call(leader, "EXISTS k").0, "0");
    });
}

#[test]
fn commands_for_a_frozen_leader_are_answered_before_clients_time_out() {
    let name = "commands_for_a_frozen_leader_are_answered_before_clients_time_out";
    run_in_process(name, 1, |mut cluster| {
        let leader = cluster.leader(0);
        let [other, third] = cluster.followers(leader);
        assert_eq!(cluster.call(other, "SET k v").0, "OK");
        // Without the third node, the other one cannot be elected.
        cluster.freeze(leader, 6_000);
        cluster.freeze(third, 6_000);
        let (answer, after_ms) = cluster.call(other, "SET k w");
        assert!(answer.starts_with("UNKNOWN the shard's leader does not answer"), "{answer}");
        assert!(after_ms < CLIENT_TIMEOUT_MS, "answered after {after_ms} ms");
        let (answer, after_ms) = cluster.call(other, "SET k w");
        assert!(answer.starts_with("CLUSTERDOWN"), "it was sent to the leader: {answer}");
        assert!(after_ms < CLIENT_TIMEOUT_MS, "answered after {after_ms} ms");
    });
}

#[test]
fn slow_disks_cause_no_leader_change_and_no_errors() {
    let name = "slow_disks_cause_no_leader_change_and_no_errors";
    run_in_process(name, 1, |mut cluster| {
        let leader = cluster.leader(0);
        let [other, _] = cluster.followers(leader);
        for node in &mut cluster.world.nodes {
            node.log.behave(1, Duration::from_secs(10), SkippedSyncs::None);
        }
        let mut slowest_ms = 0;
        for number in 1..=8 {
            let (answer, after_ms) =
                cluster.call(if number % 2 == 0 { leader } else { other }, "INCR n");
            assert_eq!(answer, number.to_string(), "after {after_ms} ms");
            slowest_ms = slowest_ms.max(after_ms);
        }
        assert!(slowest_ms > 3 * CLIENT_TIMEOUT_MS, "the disks were not slow: {slowest_ms} ms");
        assert_eq!(cluster.leader(0), leader);
    });
}

/// A node that lost an acknowledged write must not form a quorum with one that never had it.
fn expect_no_loss_with_replaced_folder(mut cluster: TestCluster, is_old: bool) {
    let leader = cluster.leader(0);
    let [replaced, absent] = cluster.followers(leader);
    assert_eq!(cluster.call(leader, "SET early 1").0, "OK");
    if is_old {
        cluster.world.nodes[replaced].keep_copy(&cluster.world.plan);
    }
    for _ in 0..MARK_SAVED_S {
        cluster.call(leader, "INCR n");
        cluster.run_for(1_000);
    }
    cluster.kill(absent, Death::Process);
    assert_eq!(cluster.call(leader, "SET late 1").0, "OK");
    cluster.kill(leader, Death::Process);
    cluster.kill(replaced, Death::Process);
    cluster.world.nodes[replaced].replace_folder(&cluster.world.plan);
    cluster.start(replaced);
    cluster.start(absent);
    // A node that finds no leader starts to serve clients after ten seconds.
    cluster.run_for(15_000);
    let (answer, _) = cluster.call(absent, "GET late");
    assert!(
        answer.starts_with("CLUSTERDOWN"),
        "two nodes without the write elected a leader: {answer}"
    );
    cluster.start(leader);
    cluster.converge();
    assert_eq!(cluster.call(replaced, "GET late").0, "1");
    assert_eq!(cluster.call(replaced, "GET n").0, MARK_SAVED_S.to_string());
}

#[test]
fn an_old_data_folder_loses_no_acknowledged_write() {
    let name = "an_old_data_folder_loses_no_acknowledged_write";
    run_in_process(name, 1, |cluster| expect_no_loss_with_replaced_folder(cluster, true));
}

#[test]
fn an_empty_data_folder_loses_no_acknowledged_write() {
    let name = "an_empty_data_folder_loses_no_acknowledged_write";
    run_in_process(name, 1, |cluster| expect_no_loss_with_replaced_folder(cluster, false));
}

#[test]
fn replicas_converge_after_two_lost_power_while_the_third_was_frozen() {
    let name = "replicas_converge_after_two_lost_power_while_the_third_was_frozen";
    run_in_process_with(name, 1, ("fsync", "everysec"), |mut cluster| {
        let leader = cluster.leader(0);
        let others = cluster.followers(leader);
        assert_eq!(cluster.call(leader, "SET synced 1").0, "OK");
        cluster.run_for(3_000);
        for number in 0..20 {
            assert_eq!(cluster.call(leader, &format!("SADD lost {number}")).0, "1");
        }
        cluster.freeze(leader, 8_000);
        for other in others {
            cluster.kill(other, Death::Power(Survival::Lost));
            cluster.start(other);
        }
        // Before they serve clients, they ask other nodes for the latest ACL rules for three seconds.
        cluster.run_for(4_000);
        assert_eq!(cluster.call(others[0], "SCARD lost").0, "0", "the power cut lost nothing");
        for number in 100..130 {
            assert_eq!(cluster.call(others[0], &format!("SADD lost {number}")).0, "1");
        }
        cluster.run_for(5_000);
        cluster.converge();
        for host in 0..3 {
            assert_eq!(cluster.call(host, "SCARD lost").0, "30");
            assert_eq!(cluster.call(host, "GET synced").0, "1");
        }
    });
}
