//! A rolling upgrade from an older release to this version, a rolling downgrade, and another upgrade, while
//! clients send commands.
//!
//! In the middle of each pass, with nodes of both versions, one node is killed. No acknowledged write may be
//! lost. A planned restart must not fail any command; a kill may leave the outcome of commands in flight
//! unknown.
//!
//! A release before 0.3.0 cannot share a cluster with this version: its nodes are stopped together.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{REPLICAS, TrialOptions};
use crate::client::Client;
use crate::cluster::{Cluster, Site};
use crate::golden::Release;
use crate::histories::Histories;
use crate::load::{Load, Record};
use crate::machines::LIMIT;
use crate::random::Random;
use crate::standalone::{admin, program};
use crate::{ports, wait};

/// The environment variable that names the older program.
const OLDER: &str = "RINGFORT_OLD_BIN";
/// Makes checkpoints and purges the log all the time, so that a restarted node gets a snapshot of the other
/// version. The short timeout is for clients that read from a node as long as it serves them.
const SETTINGS: [&str; 2] = ["checkpoint-entries=300", "shutdown-timeout=4"];
const CLIENTS: usize = 8;
/// Acknowledged writes before and after each restart of a node.
const WRITES: usize = 300;

/// The older program, if there is one: `cargo xtask upgrade` builds it.
pub fn older_program() -> Option<PathBuf> {
    std::env::var_os(OLDER).map(PathBuf::from)
}

/// Raises the feature level to that of this version; returns false if the version has no command for it.
pub fn finish_upgrade(port: u16) -> bool {
    let (_, help) = admin(port, &["--help"]);
    let is_known = help.lines().any(|line| line.trim_start().starts_with("upgrade "));
    if is_known {
        let (finished, said) = admin(port, &["upgrade", "--finish"]);
        assert!(finished, "{said}");
    }
    is_known
}

/// The lowest feature level of the nodes that answer.
pub fn feature_level(port: u16) -> u64 {
    let (_, said) = admin(port, &["status"]);
    let level = said.lines().find_map(|line| line.split_once("feature level ")?.1.parse().ok());
    level.unwrap_or_else(|| panic!("no level in {said}"))
}

pub(super) fn run(options: TrialOptions) -> String {
    let started = Instant::now();
    let older = older_program().expect("the caller checked that there is one");
    if !Release::of(&older).has_machines() {
        let mut upgrade = Upgrade::start(&older, options.seed);
        upgrade.skip_releases();
        return upgrade.finish();
    }
    if Release::of(&older).version == "0.3.0" {
        join_unfinished_cluster(&older);
    }
    if Release::of(&older).version == "0.4.0" {
        super::upgrade_replies::run(&older);
    }
    println!("{}", super::upgrade_machines::run(&older));
    let mut upgrade = Upgrade::start(&older, options.seed);
    for round in 0..options.rounds {
        for (pass, to) in [program(), older.clone(), program()].iter().enumerate() {
            upgrade.pass(&format!("{round}-{pass}"), to);
        }
        if started.elapsed() >= options.time {
            break;
        }
        if round + 1 < options.rounds {
            upgrade.pass(&format!("{round}-back"), &older);
        }
    }
    upgrade.finish()
}

/// A cluster of 0.3.0 stays at level 0 if a founder is absent and another restarts. A node of this version says so, and
/// serves once the operator has followed its advice.
fn join_unfinished_cluster(older: &Path) {
    let site = |index| Site { program: (index < 2).then(|| older.to_owned()), ..Site::default() };
    let mut cluster = Cluster::configure_at(ports::free_block(3), 1, 3, &[], site);
    (0..2).for_each(|index| cluster.start_node(index));
    cluster.wait_until_ready();
    cluster.kill_node(1);
    cluster.start_node(1);
    cluster.wait_until_ready();
    cluster.start_node(2);
    wait::until_true("the advice", LIMIT, || {
        cluster.admin(&["status"]).1.contains("upgrade --finish")
    });
    assert!(Client::connect(cluster.nodes[2].port).is_err(), "it serves at level 0");
    let (_, said) = cluster.admin(&["upgrade", "--finish"]);
    assert_eq!(feature_level(cluster.nodes[0].port), 3, "{said}");
    cluster.wait_for_node(2);
}

struct Upgrade {
    cluster: Cluster,
    random: Random,
    /// Writes that must persist. Reads and refused writes are checked after each restart.
    expected: Record,
    /// Commands that failed during planned restarts; there must be none.
    failed: Vec<String>,
    failed_at_kills: usize,
    gap_at_restart: Duration,
    gap_at_kill: Duration,
    restarts: usize,
    kills: usize,
}

impl Upgrade {
    fn start(older: &Path, seed: u64) -> Upgrade {
        let site = |_| Site { program: Some(older.to_owned()), ..Site::default() };
        let first = ports::free_block(REPLICAS as u16);
        Upgrade {
            cluster: Cluster::start_at(first, 1, REPLICAS, &SETTINGS, site),
            random: Random::new(seed),
            expected: Record::default(),
            failed: Vec::new(),
            failed_at_kills: 0,
            gap_at_restart: Duration::ZERO,
            gap_at_kill: Duration::ZERO,
            restarts: 0,
            kills: 0,
        }
    }

    /// One node of this version refuses to run among the others. All together start.
    fn skip_releases(&mut self) {
        let (record, _) = self.under_load("refused", |cluster| {
            cluster.stop_node(0);
            let older = std::mem::replace(&mut cluster.nodes[0].program, program());
            cluster.start_node(0);
            wait::until_true("the node to refuse", LIMIT, || cluster.has_ended(0));
            assert!(cluster.log(0).contains("upgrade all nodes to 0.3.0"), "{}", cluster.log(0));
            cluster.nodes[0].program = older;
            cluster.start_node(0);
            cluster.wait_for_node(0);
        });
        self.add_expected(record);
        self.cluster.stop_all();
        for index in 0..REPLICAS {
            self.cluster.nodes[index].program = program();
            self.cluster.start_node(index);
        }
        self.cluster.wait_until_ready();
    }

    /// Restarts every node with this program, one after the other, beginning with a random one.
    fn pass(&mut self, name: &str, to: &Path) {
        let first = self.random.index(REPLICAS);
        for number in 0..REPLICAS {
            if number == 1 {
                self.kill(&format!("{name}-kill"));
            }
            self.replace(&format!("{name}-{number}"), (first + number) % REPLICAS, to);
        }
    }

    /// Stops a node gracefully, and starts it with this program.
    fn replace(&mut self, name: &str, index: usize, to: &Path) {
        let (record, gap) = self.under_load(name, |cluster| {
            cluster.stop_node(index);
            to.clone_into(&mut cluster.nodes[index].program);
            cluster.start_node(index);
            cluster.wait_for_node(index);
        });
        self.restarts += 1;
        self.gap_at_restart = self.gap_at_restart.max(gap);
        self.failed.extend(record.failed.iter().map(|what| format!("{name}: {what}")));
        self.add_expected(record);
    }

    /// Kills a node of either version, and starts it again.
    fn kill(&mut self, name: &str) {
        let victim = self.random.index(REPLICAS);
        let (record, gap) = self.under_load(name, |cluster| {
            cluster.kill_node(victim);
            cluster.start_node(victim);
            cluster.wait_for_node(victim);
        });
        self.kills += 1;
        self.gap_at_kill = self.gap_at_kill.max(gap);
        self.failed_at_kills += record.failed.len();
        self.add_expected(record);
    }

    /// Runs `change` while clients send commands; returns their records, and the longest time without a reply.
    fn under_load(&mut self, name: &str, change: impl FnOnce(&mut Cluster)) -> (Record, Duration) {
        let (ports, tags) = (self.cluster.ports(), self.cluster.tags());
        let load = Load::start(name, &ports, CLIENTS, &tags);
        let histories = Histories::start(name, &ports, &tags[0]);
        load.wait_for_more(WRITES);
        let started = Instant::now();
        change(&mut self.cluster);
        load.wait_for_more(WRITES);
        let record = load.stop();
        let mut client = self.cluster.cluster_client();
        record.expect_consistent(&mut client);
        println!("{name}: {}", histories.expect_consistent(&mut client));
        self.cluster.wait_until_replicas_agree();
        let gap = record.longest_gap(started, None, |_| true);
        (record, gap)
    }

    fn add_expected(&mut self, record: Record) {
        let Record { acknowledged, counters, .. } = record;
        self.expected.add(Record { acknowledged, counters, ..Record::default() });
    }

    /// Panics if a write of an earlier pass is lost, or if a planned restart failed a command.
    fn finish(mut self) -> String {
        self.expect_all("in the end");
        let raised = self.raise_level();
        assert!(self.failed.is_empty(), "planned restarts failed commands: {:#?}", self.failed);
        let increments: i64 = self.expected.counters.values().map(|(count, _)| count).sum();
        format!(
            "{} writes and {increments} increments kept; {} planned restarts: 0 commands failed, \
             at most {:.0?} without a reply; {} kills: {} commands failed, at most {:.0?} without a \
             reply; {raised}",
            self.expected.acknowledged.len(),
            self.restarts,
            self.gap_at_restart,
            self.kills,
            self.failed_at_kills,
            self.gap_at_kill,
        )
    }

    fn expect_all(&self, when: &str) {
        let lost = self.expected.lost(&mut self.cluster.cluster_client());
        assert!(lost.is_empty(), "{when}: {} writes are lost:\n{}", lost.len(), lost.join("\n"));
        self.cluster.wait_until_replicas_agree();
    }

    /// Raises the cluster's feature level, if this version has a command for that. Then restarts the nodes, so
    /// that they read the new formats.
    fn raise_level(&mut self) -> &'static str {
        if !finish_upgrade(self.cluster.ports()[0]) {
            return "this version has no `admin upgrade`";
        }
        for index in 0..REPLICAS {
            self.replace(&format!("raised-{index}"), index, &program());
        }
        self.expect_all("after `admin upgrade --finish`");
        "the feature level was raised"
    }
}
