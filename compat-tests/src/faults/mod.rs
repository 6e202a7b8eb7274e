//! Fault injection: machine faults on a real cluster, while clients use it.
//!
//! Every node has a host and a disk of its own. In each round clients work, a fault is injected and removed,
//! and the clients continue. Then the clients' records are checked against the data: no acknowledged write is
//! lost, nothing was executed twice, every read is linearizable, and all replicas hold the same data. `cargo
//! xtask faults` and the tests use the same list of faults.

mod clocks;
mod crash;
mod damage;
mod moves;
mod partition;
mod power;
mod steps;

pub use clocks::{own_clock, set_clock, shifted_clock};

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use self::moves::Moves;
use self::steps::FAULTS_AT_STEPS;
use crate::cluster::{Cluster, Site};
use crate::cluster_client::slot;
use crate::disk::Disk;
use crate::histories::{Histories, Transactions};
use crate::load::{Load, Record};
use crate::network::Network;
use crate::random::Random;

/// Clients of every round.
const CLIENTS: usize = 8;
/// Acknowledged writes before a fault, so that there is something to lose, and after it.
const WRITES_BEFORE: usize = 300;
const WRITES_AFTER: usize = 100;
/// The same for writes across shards, before and after.
const TRANSACTIONS_EACH: u64 = 30;
const REPLICAS: usize = 3;
/// Enough for two log segments of 64 MiB, a spare one, and checkpoints.
const DISK_MIB: u64 = 400;
/// Limit on the time until clients are served again. A forwarded command times out after 5 s, so a client
/// that waits this long was not redirected to the new leader.
pub const GAP_MAX: Duration = Duration::from_secs(4);
/// Faults after which the old leader can still be reached, but does not answer.
const SILENT_LEADERS: [&str; 2] = ["pause-leader", "isolate-leader"];
/// Makes checkpoints and purges the log all the time, also during a fault.
const CHECKPOINTS: &str = "checkpoint-entries=300";

/// A machine fault.
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens.
    pub about: &'static str,
    /// Injects the fault. When this returns, the fault is over and every node has been started again.
    inject: fn(&mut FaultTest, &Load),
}

/// The faults that any cluster can have.
pub const FAULTS: [Fault; 16] = [
    Fault { name: "kill-leader", about: "kill -9 of a leader", inject: crash::kill_leader },
    Fault { name: "kill-follower", about: "kill -9 of a follower", inject: crash::kill_follower },
    Fault {
        name: "kill-all",
        about: "kill -9 of all replicas of a shard at once",
        inject: crash::kill_all,
    },
    Fault {
        name: "pause-leader",
        about: "SIGSTOP of a leader until another one leads, then SIGCONT",
        inject: crash::pause_leader,
    },
    Fault {
        name: "pause-follower",
        about: "SIGSTOP of a follower for a second, then SIGCONT",
        inject: crash::pause_follower,
    },
    Fault {
        name: "isolate-leader",
        about: "a leader and the other nodes are cut off from each other, clients reach all",
        inject: partition::isolate_leader,
    },
    Fault {
        name: "deaf-leader",
        about: "a leader receives nothing from the other nodes, but they receive its messages",
        inject: partition::cut_to_leader,
    },
    Fault {
        name: "mute-leader",
        about: "the other nodes receive nothing from a leader, but it receives their messages",
        inject: partition::cut_from_leader,
    },
    Fault {
        name: "half-partition",
        about: "a leader and one follower are cut off from each other, the third node reaches both",
        inject: partition::cut_one_follower,
    },
    Fault {
        name: "flapping",
        about: "nodes are isolated for a moment, one after the other",
        inject: partition::flap,
    },
    Fault {
        name: "packet-loss",
        about: "5 to 30 % of the packets between nodes are lost for two seconds",
        inject: partition::lose_packets,
    },
    Fault {
        name: "clock-jump",
        about: "a node's wall clock jumps forward or back, by up to an hour",
        inject: clocks::jump,
    },
    Fault {
        name: "full-disk",
        about: "a node's disk is full until the node stops",
        inject: power::fill_disk,
    },
    Fault {
        name: "power-cut",
        about: "one node loses power, and with it all unsynced data",
        inject: power::cut_one,
    },
    Fault { name: "power-cut-all", about: "all nodes lose power at once", inject: power::cut_all },
    Fault {
        name: "bit-flip",
        about: "five times, a node restarts with a flipped bit in its log or checkpoints",
        inject: damage::flip_bits,
    },
];

impl Fault {
    /// The fault of that name.
    pub fn named(name: &str) -> Option<&'static Fault> {
        Fault::all().find(|fault| fault.name == name)
    }

    /// All faults.
    pub fn all() -> impl Iterator<Item = &'static Fault> {
        FAULTS.iter().chain(&FAULTS_AT_STEPS)
    }

    /// Whether it is aimed at a step of a transaction across shards.
    pub fn needs_transactions(&self) -> bool {
        FAULTS_AT_STEPS.iter().any(|fault| fault.name == self.name)
    }

    /// Whether `gap` is so long that clients must have waited for a silent leader.
    pub fn has_stalled(&self, gap: Duration) -> bool {
        SILENT_LEADERS.contains(&self.name) && gap >= GAP_MAX
    }
}

/// A cluster with hosts and disks of its own, and a record of everything that it acknowledged.
pub struct FaultTest {
    // Fields are dropped in this order: processes first, then disks and network, then the folder below them.
    cluster: Cluster,
    disks: Vec<Disk>,
    network: Network,
    dir: TempDir,
    /// Whether nodes forward, clients send transactions across shards, and slots move all the time.
    has_transactions: bool,
    random: Random,
    started: Instant,
    rounds: u64,
    /// Writes that must persist. Reads and refused writes are checked at the end of each round.
    expected: Record,
    operations: usize,
    unknown: usize,
    /// Counts of outcomes, for faults with several possible ones.
    outcomes: BTreeMap<&'static str, u64>,
}

impl FaultTest {
    /// Starts a cluster with shards of three replicas; `seed` determines the affected nodes.
    pub fn start(shards: usize, seed: u64) -> FaultTest {
        FaultTest::start_with(shards, seed, &[CHECKPOINTS])
    }

    /// The same for rounds with transactions across shards, in which slots move.
    pub fn start_with_transactions(shards: usize, seed: u64) -> FaultTest {
        let settings = [CHECKPOINTS, "redirect=forward", "enable-debug-command=yes"];
        let test = FaultTest::start_with(shards, seed, &settings);
        FaultTest { has_transactions: true, ..test }
    }

    fn start_with(shards: usize, seed: u64, settings: &[&str]) -> FaultTest {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let count = shards * REPLICAS;
        let network = Network::create(count);
        let disk = |index| Disk::create(dir.path(), &format!("disk-{index}"), DISK_MIB);
        let disks: Vec<Disk> = (0..count).map(disk).collect();
        let site = |index: usize| Site {
            data_dir: Some(disks[index].path().join("data")),
            through: [network.on(index), clocks::own_clock(dir.path(), index)].concat(),
            program: None,
        };
        let cluster = Cluster::start_at(network.port(0), shards, REPLICAS, settings, site);
        FaultTest {
            cluster,
            disks,
            network,
            dir,
            has_transactions: false,
            random: Random::new(seed),
            started: Instant::now(),
            rounds: 0,
            expected: Record::default(),
            operations: 0,
            unknown: 0,
            outcomes: BTreeMap::new(),
        }
    }

    /// Runs a round; panics if the cluster violated a guarantee. Returns the longest time without a reply
    /// from the affected shard.
    pub fn run_round(&mut self, fault: &Fault) -> Duration {
        let name = format!("{}-{}", fault.name, self.rounds);
        let tags = self.cluster.tags();
        let shard_slot = slot(tags[self.shard()].as_bytes());
        let load = Load::start(&name, &self.cluster.ports(), CLIENTS, &tags);
        let (injected_at, record) = match self.has_transactions {
            true => self.strike_transactions(fault, &name, load),
            false => self.strike_histories(fault, &name, load),
        };
        record.expect_consistent(&mut self.cluster.cluster_client());
        self.cluster.wait_until_replicas_agree();
        let gap = record.longest_gap(injected_at, None, |slot| slot == shard_slot);
        self.rounds += 1;
        self.operations += record.registers.values().map(Vec::len).sum::<usize>();
        self.unknown += record.unknown.len();
        let Record { acknowledged, counters, .. } = record;
        self.expected.add(Record { acknowledged, counters, ..Record::default() });
        gap
    }

    /// Injects a fault while more clients work on the affected shard, and checks their histories.
    fn strike_histories(&mut self, fault: &Fault, name: &str, load: Load) -> (Instant, Record) {
        let tag = &self.cluster.tags()[self.shard()];
        let histories = Histories::start(name, &self.cluster.ports(), tag);
        let struck = self.strike(fault, load);
        println!("{}", histories.expect_consistent(&mut self.cluster.cluster_client()));
        struck
    }

    /// Injects a fault while slots move and more clients send transactions across shards, and checks their history.
    fn strike_transactions(&mut self, fault: &Fault, name: &str, load: Load) -> (Instant, Record) {
        let transactions = Transactions::start(name, &self.cluster.ports(), &mut self.random);
        let moves = Moves::start(&self.cluster, Random::new(self.random.bits()));
        transactions.wait_for_more(TRANSACTIONS_EACH);
        let struck = self.strike(fault, load);
        transactions.wait_for_more(TRANSACTIONS_EACH);
        // The last migration has to end while the transactions go on.
        *self.outcomes.entry("migrations").or_default() += moves.finish(&self.cluster);
        let counts = transactions.expect_consistent();
        *self.outcomes.entry("transactions strictly serializable").or_default() += counts.done;
        println!("{counts}");
        struck
    }

    /// Injects a fault, and stops the load after it. Returns when it was injected, and the load's record.
    fn strike(&mut self, fault: &Fault, load: Load) -> (Instant, Record) {
        load.wait_for_more(WRITES_BEFORE);
        let injected_at = Instant::now();
        (fault.inject)(self, &load);
        self.cluster.wait_until_ready();
        load.wait_for_more(WRITES_AFTER);
        (injected_at, load.stop())
    }

    /// Panics if a write of an earlier round is lost; returns a line of counts.
    pub fn finish(self) -> String {
        let lost = self.expected.lost(&mut self.cluster.cluster_client());
        assert!(lost.is_empty(), "{} writes were lost later:\n{}", lost.len(), lost.join("\n"));
        let increments: i64 = self.expected.counters.values().map(|(count, _)| count).sum();
        let outcomes = self.outcomes.iter().map(|(what, count)| format!("; {count} {what}"));
        format!(
            "{} faults, {} writes and {increments} increments kept, {} unknown, {} register \
             operations linearizable, {:.0} s{}",
            self.rounds,
            self.expected.acknowledged.len(),
            self.unknown,
            self.operations,
            self.started.elapsed().as_secs_f64(),
            outcomes.collect::<String>(),
        )
    }

    /// The shard for this round's fault.
    fn shard(&self) -> usize {
        self.rounds as usize % self.cluster.shards
    }

    /// The leader of that shard.
    fn leader(&self) -> usize {
        self.cluster.leader(self.shard())
    }

    /// A random follower of that shard.
    fn follower(&mut self) -> usize {
        let others = self.others(self.leader());
        *self.random.pick(&others)
    }

    /// All replicas of that shard.
    fn replicas(&self) -> std::ops::Range<usize> {
        let first = self.shard() * REPLICAS;
        first..first + REPLICAS
    }

    /// The other replicas of a node's shard.
    fn others(&self, node: usize) -> Vec<usize> {
        self.replicas().filter(|index| *index != node).collect()
    }

    /// Waits until another replica leads, and clients write there.
    fn wait_for_new_leader(&self, of: usize, load: &Load) {
        self.cluster.successor(of);
        load.wait_for_more(WRITES_AFTER);
    }

    /// Sleeps for a random time, while clients continue.
    fn sleep_up_to(&mut self, ms_max: usize) {
        std::thread::sleep(Duration::from_millis(self.random.index(ms_max) as u64));
    }
}
