//! Machines that answer as a single Redis with default settings, and what they say about their leaders.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Fault;
use crate::cluster_client::slot;
use crate::disk::Disk;
use crate::machines::{LIMIT, Machines, log_in};
use crate::{timing, wait};

/// Enough for the logs of nine shards under load.
const DISK_MIB: u64 = 4_096;
const SLOTS: usize = 16_384;
/// Between two requests for a page, which must not load the machines.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A running cluster. Machines and shards are named by their indexes.
pub struct Testbed {
    /// One for each machine, or none. They are unmounted before the machines' folder is deleted.
    pub(super) disks: Vec<Disk>,
    /// Its machines.
    pub machines: Machines,
    pub(super) hosts: usize,
    pub(super) shards: usize,
    /// The shard of each slot when the cluster was formed.
    owners: Vec<usize>,
}

impl Testbed {
    /// Forms a cluster that can suffer these faults.
    pub fn start(hosts: usize, shards: usize, faults: &[Fault]) -> Testbed {
        let mut machines = Machines::create(hosts, hosts);
        if faults.iter().any(|fault| matches!(fault, Fault::SlowDisk(_) | Fault::SlowSyncs { .. }))
        {
            machines = machines.with_intercepted_syncs();
        }
        let folder = machines.data_dir(0).parent().expect("the test's folder").to_owned();
        let mounted = if faults.contains(&Fault::HungDisk) { hosts } else { 0 };
        let disks =
            (0..mounted).map(|host| Disk::create(&folder, &format!("data-{host}"), DISK_MIB));
        let mut testbed = Testbed::new(machines, hosts);
        testbed.disks = disks.collect();
        testbed.form(shards);
        testbed
    }

    /// Takes hosts on which nothing runs yet.
    pub fn new(machines: Machines, hosts: usize) -> Testbed {
        Testbed { disks: Vec::new(), machines, hosts, shards: 0, owners: vec![0; SLOTS] }
    }

    /// Starts the machines, runs `init`, and waits until the leaders are spread evenly.
    pub fn form(&mut self, shards: usize) {
        self.form_with(shards, "--single-redis");
    }

    /// The same with other options of `init` in place of `--single-redis`.
    pub fn form_with(&mut self, shards: usize, options: &str) {
        self.shards = shards;
        (0..self.hosts).for_each(|host| self.machines.start(host));
        self.machines
            .admin(0, &format!("init --shards {shards} {options} --password-file password"));
        self.wait_until_ready();
        timing::until_true("the leaders to be spread", LIMIT, || {
            std::thread::sleep(POLL_INTERVAL);
            let led: Vec<usize> = self.leaders().iter().map(BTreeMap::len).collect();
            led.iter().sum::<usize>() == shards
                && led.iter().all(|count| *count <= shards.div_ceil(self.hosts))
        });
        let status = self.status(0);
        for shard in 0..shards {
            for range in status["shards"][shard]["ranges"].as_array().expect("a shard has slots") {
                let [first, last] = [0, 1].map(|end| range[end].as_u64().expect("a slot") as usize);
                self.owners[first..=last].fill(shard);
            }
        }
    }

    /// Panics if a machine has ended, or does not become ready.
    pub fn wait_until_ready(&mut self) {
        for host in 0..self.hosts {
            self.machines.process(host).expect_running();
            self.machines.wait_until_ready(host);
        }
    }

    /// The shard that a key had when the cluster was formed.
    pub fn shard_of(&self, key: &str) -> usize {
        self.owners[usize::from(slot(key.as_bytes()))]
    }

    /// A key of a shard, without a hash tag.
    pub fn key_in(&self, shard: usize) -> String {
        let mut keys = (0..SLOTS).map(|number| format!("key:{number}"));
        keys.find(|key| self.shard_of(key) == shard).expect("every shard has many slots")
    }

    /// Writes to a shard through a machine until that is acknowledged, or `limit` is over. Returns how long it took.
    pub fn time_to_write(&self, host: usize, shard: usize, limit: Duration) -> Option<Duration> {
        let (started, key) = (Instant::now(), self.key_in(shard));
        wait::within(limit, || {
            let reply = log_in(self.machines.port(host))?.try_call(&["SET", &key, "1"]).ok()?;
            (!reply.is_error()).then(|| started.elapsed())
        })
    }

    /// A metric of each of a machine's replicas, by shard.
    pub fn metric(&self, host: usize, name: &str) -> BTreeMap<usize, u64> {
        by_shard(&self.page(host, "/metrics"), name)
    }

    /// The shards that a machine says it leads, with their terms.
    pub fn led_by(&self, host: usize) -> BTreeMap<usize, u64> {
        let page = self.page(host, "/metrics");
        let (leads, mut terms) =
            (by_shard(&page, "ringfort_raft_is_leader"), by_shard(&page, "ringfort_raft_term"));
        terms.retain(|shard, _| leads[shard] == 1);
        terms
    }

    /// The same for each machine. It changes with every election.
    pub fn leaders(&self) -> Vec<BTreeMap<usize, u64>> {
        (0..self.hosts).map(|host| self.led_by(host)).collect()
    }

    /// The machine that leads a shard.
    pub fn leader_of(&self, shard: usize) -> usize {
        timing::until("a leader", LIMIT, || {
            self.leaders().iter().position(|led| led.contains_key(&shard))
        })
    }

    /// The id of a machine's replica of a shard, if it has one.
    pub fn node_of(&self, host: usize, shard: usize) -> Option<u64> {
        let (status, ip) = (self.status(host), format!("{}:", self.machines.ip(host)));
        let replicas = status["shards"][shard]["replicas"].as_array().expect("a shard has some");
        let is_here =
            |replica: &&Value| replica["address"].as_str().is_some_and(|at| at.starts_with(&ip));
        replicas.iter().find(is_here)?["node"].as_u64()
    }

    /// Runs `admin transfer-leader`.
    pub fn transfer_leader(&self, shard: usize, to: usize) {
        let node = self.node_of(to, shard).expect("the machine has a replica");
        self.machines.admin(to, &format!("transfer-leader {shard} {node}"));
    }

    /// The status as a machine sees it.
    pub fn status(&self, host: usize) -> Value {
        serde_json::from_str(&self.page(host, "/status.json")).expect("it is JSON")
    }

    fn page(&self, host: usize, path: &str) -> String {
        wait::until(&format!("{path} of machine {host}"), LIMIT, || {
            Some(self.machines.page(host, path)?.split_once(" 200 OK: ")?.1.to_owned())
        })
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        // Or their logs would end with the loss of their disks.
        self.machines.kill_all();
    }
}

fn by_shard(page: &str, name: &str) -> BTreeMap<usize, u64> {
    let parse = |line: &str| {
        let (labels, value) = line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} ")?;
        let shard = labels.split(',').find_map(|label| label.strip_prefix("shard="))?;
        Some((shard.trim_matches('"').parse().ok()?, value.parse().ok()?))
    };
    page.lines().filter_map(parse).collect()
}
