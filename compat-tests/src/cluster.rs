//! A Ringfort cluster whose nodes can be started, killed and restarted one by one.
//!
//! Unlike `ringfort up`, which has tests of its own, this writes the nodes' configuration files itself.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::client::Client;
use crate::cluster_client::ClusterClient;
use crate::load::tags_for;
use crate::ports;
use crate::process::Process;
use crate::resp::Value;
use crate::standalone::{self, is_ready, program};
use crate::{io_threads, timing, wait};

/// An election takes about a second, and longer on a busy machine with many nodes.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// Clients' timeout for a reply.
const REPLY_LIMIT: Duration = Duration::from_secs(10);

/// Overrides for where and how a node runs; by default in the cluster's folder, on this machine.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// Its data folder.
    pub data_dir: Option<PathBuf>,
    /// A prefix for its command, which runs it on another host or with another clock.
    pub through: Vec<String>,
    /// Its program, if it is of another version.
    pub program: Option<PathBuf>,
}

/// One node: a replica of a shard.
pub struct Node {
    /// Its shard.
    pub shard: usize,
    /// Its client port.
    pub port: u16,
    /// Its data folder.
    pub data_dir: PathBuf,
    /// The program for the next start.
    pub program: PathBuf,
    config: PathBuf,
    through: Vec<String>,
    name: String,
    /// `None` while it is down.
    pub process: Option<Process>,
}

/// A cluster.
pub struct Cluster {
    /// All nodes: shard s, replica r at s * replicas + r.
    pub nodes: Vec<Node>,
    /// Number of shards.
    pub shards: usize,
    /// Replicas per shard.
    pub replicas: usize,
    settings: Vec<String>,
    /// Ids are never reused.
    next_node_id: usize,
    dir: TempDir,
}

impl Cluster {
    /// Starts all nodes with these settings (`checkpoint-entries=100`), and waits until all answer.
    pub fn start(shards: usize, replicas: usize, settings: &[&str]) -> Cluster {
        let first = ports::free_block(u16::try_from(shards * replicas).expect("few nodes"));
        Cluster::start_at(first, shards, replicas, settings, |_| Site::default())
    }

    /// The same, with ports from `first` on, and a site for each node.
    pub fn start_at(
        first: u16,
        shards: usize,
        replicas: usize,
        settings: &[&str],
        site_of: impl Fn(usize) -> Site,
    ) -> Cluster {
        let mut cluster = Cluster::configure_at(first, shards, replicas, settings, site_of);
        (0..shards * replicas).for_each(|index| cluster.start_node(index));
        cluster.wait_until_ready();
        cluster
    }

    /// The same without starting any node.
    pub fn configure_at(
        first: u16,
        shards: usize,
        replicas: usize,
        settings: &[&str],
        site_of: impl Fn(usize) -> Site,
    ) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let count = shards * replicas;
        let given = settings.iter().map(|&setting| setting.into());
        let own_settings: Vec<String> = given.chain(io_threads::setting(settings)).collect();
        let nodes = (0..count)
            .map(|index| {
                let Site { data_dir, through, program: other } = site_of(index);
                let program = other.unwrap_or_else(program);
                let data_dir = data_dir.unwrap_or_else(|| dir.path().join(format!("data-{index}")));
                let config = dir.path().join(format!("node-{index}.toml"));
                let port = first + index as u16;
                let text = config_file(port, &data_dir, &own_settings)
                    + &cluster_table(index + 1, index.is_multiple_of(replicas), "")
                    + &(0..shards)
                        .map(|shard| {
                            shard_table(
                                shard,
                                shard * replicas + 1,
                                replicas,
                                first + (shard * replicas) as u16,
                            )
                        })
                        .collect::<String>();
                std::fs::write(&config, text).expect("the folder is writable");
                let (shard, name) = (index / replicas, format!("node-{index}"));
                Node { shard, port, data_dir, program, config, through, name, process: None }
            })
            .collect();
        let (settings, next_node_id) = (own_settings, count + 1);
        Cluster { nodes, shards, replicas, settings, next_node_id, dir }
    }

    /// Starts the nodes of another shard, which owns no slots yet, and waits until it has joined.
    pub fn add_shard(&mut self) {
        let (shard, first_id) = (self.shards, self.next_node_id);
        let first = ports::free_block(u16::try_from(self.replicas).expect("few nodes"));
        let join = address(self.nodes[0].port, PEERS);
        let join = format!("join = [{{ node-id = 1, peer = {join:?} }}]");
        for replica in 0..self.replicas {
            let (id, port) = (first_id + replica, first + replica as u16);
            let name = format!("node-{}", id - 1);
            let data_dir = self.dir.path().join(format!("data-{}", id - 1));
            let config = self.dir.path().join(format!("{name}.toml"));
            let text = config_file(port, &data_dir, &self.settings)
                + &cluster_table(id, replica == 0, &join)
                + &shard_table(shard, first_id, self.replicas, first);
            std::fs::write(&config, text).expect("the folder is writable");
            let (program, through) = (program(), Vec::new());
            let node =
                Node { shard, port, data_dir, program, config, through, name, process: None };
            self.nodes.push(node);
            self.start_node(self.nodes.len() - 1);
        }
        (self.shards, self.next_node_id) = (shard + 1, first_id + self.replicas);
        wait::until_true("the shard to have joined", READY_LIMIT, || {
            (0..self.nodes.len()).all(|index| {
                let shards = info_field(self.nodes[index].port, "cluster", "cluster_shards");
                shards == Some(self.shards.to_string())
            })
        });
        self.leader(shard);
    }

    /// Stops the nodes of the last shard, which must not own slots any more.
    pub fn remove_shard(&mut self) {
        self.shards -= 1;
        let removed = self.nodes.split_off(self.shards * self.replicas);
        stop(removed.into_iter().filter_map(|node| node.process).collect());
    }

    /// Stops all nodes at the same time, and waits for them.
    pub fn stop_all(&mut self) {
        stop(self.nodes.iter_mut().filter_map(|node| node.process.take()).collect());
    }

    /// Starts a node that is down.
    pub fn start_node(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let mut words =
            node.through.iter().map(OsString::from).chain([node.program.clone().into()]);
        let mut command = Command::new(words.next().expect("at least the program"));
        command.args(words).arg("serve").arg("--config").arg(&node.config);
        let dir = node.config.parent().expect("the file stands in a folder").to_owned();
        node.process = Some(Process::start(&node.name, &mut command, &dir));
    }

    /// Sets a setting in a node's configuration file, for its next start.
    pub fn configure(&self, index: usize, name: &str, value: &str) {
        let file = &self.nodes[index].config;
        let text = std::fs::read_to_string(file).expect("the cluster wrote it");
        let others = text.lines().filter(|line| !line.starts_with(&format!("{name} = ")));
        let lines = others.flat_map(|line| match line {
            "[settings]" => vec![line.to_owned(), format!("{name} = {value:?}")],
            _ => vec![line.to_owned()],
        });
        std::fs::write(file, lines.collect::<Vec<_>>().join("\n")).expect("the folder is writable");
    }

    /// Removes a setting from it.
    pub fn unconfigure(&self, index: usize, name: &str) {
        let file = &self.nodes[index].config;
        let text = std::fs::read_to_string(file).expect("the cluster wrote it");
        let others: Vec<&str> =
            text.lines().filter(|line| !line.starts_with(&format!("{name} = "))).collect();
        std::fs::write(file, others.join("\n")).expect("the folder is writable");
    }

    /// Kills a node, like a crash.
    pub fn kill_node(&mut self, index: usize) {
        let mut process = self.nodes[index].process.take().expect("a running node");
        process.kill();
    }

    /// Stops a node gracefully; returns how long it took.
    pub fn stop_node(&mut self, index: usize) -> Duration {
        let mut process = self.nodes[index].process.take().expect("a running node");
        let started = Instant::now();
        let status = process.terminate();
        assert!(status.success(), "{status}\n{}", process.tail());
        started.elapsed()
    }

    /// Sends a signal to a node. After SIGSTOP, waits until all its threads have stopped.
    pub fn signal(&self, index: usize, signal: Signal) {
        let process = self.nodes[index].process.as_ref().expect("a running node");
        process.signal(signal);
        if signal == Signal::STOP {
            timing::until_true("the node to stop", REPLY_LIMIT, || process.is_stopped());
        }
    }

    /// Whether a node has exited by itself.
    pub fn has_ended(&mut self, index: usize) -> bool {
        self.nodes[index].process.as_mut().is_some_and(|process| process.exit_status().is_some())
    }

    /// The output of a node that was not killed.
    pub fn log(&self, index: usize) -> String {
        self.nodes[index].process.as_ref().expect("a node that was not killed").log()
    }

    /// Waits until every running node executes commands.
    pub fn wait_until_ready(&mut self) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].process.is_some() {
                self.wait_for_node(index);
            }
        }
    }

    /// Waits until a node executes commands.
    pub fn wait_for_node(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let process = node.process.as_mut().expect("a started node");
        wait::until_true("a node to answer", READY_LIMIT, || {
            process.expect_running();
            is_ready(node.port)
        });
    }

    /// The leader of a shard; waits until there is one.
    pub fn leader(&self, shard: usize) -> usize {
        timing::until("a leader", READY_LIMIT, || self.leader_now(shard))
    }

    /// The node that claims to lead a shard, if exactly one does.
    pub fn leader_now(&self, shard: usize) -> Option<usize> {
        let running = |index: &usize| self.nodes[*index].process.is_some();
        let leads =
            |index: &usize| role(self.nodes[*index].port).is_some_and(|role| role == "master");
        let all = shard * self.replicas..(shard + 1) * self.replicas;
        let leaders: Vec<usize> = all.filter(running).filter(leads).collect();
        match leaders[..] {
            [leader] => Some(leader),
            _ => None,
        }
    }

    /// Waits until another node leads the shard of `gone`, and returns it.
    pub fn successor(&self, gone: usize) -> usize {
        let first = gone / self.replicas * self.replicas;
        let leads = |index: &usize| {
            *index != gone && role(self.nodes[*index].port).is_some_and(|role| role == "master")
        };
        timing::until("another leader", READY_LIMIT, || (first..first + self.replicas).find(leads))
    }

    /// A connection to a node.
    pub fn client(&self, index: usize) -> Client {
        Client::connect(self.nodes[index].port).expect("a running node accepts connections")
    }

    /// A connection to the port for outside clients, which get the announced addresses.
    pub fn outside_client(&self, index: usize) -> Client {
        Client::connect(self.nodes[index].port + 5_000).expect("a running node accepts connections")
    }

    /// A client of the whole cluster.
    pub fn cluster_client(&self) -> ClusterClient {
        ClusterClient::new(&self.ports(), REPLY_LIMIT)
    }

    /// A hash tag for each shard, in the shards' order.
    pub fn tags(&self) -> Vec<String> {
        if self.settings.iter().any(|setting| setting == "single-redis=yes") {
            return self.tags_by_status();
        }
        let client = self.cluster_client();
        let shard_of = |port| self.nodes.iter().find(|node| node.port == port).map(|n| n.shard);
        tags_for(self.shards, |slot| shard_of(client.ports_of(slot)[0]).expect("a node's port"))
    }

    /// The same without CLUSTER SLOTS, which a single Redis refuses.
    fn tags_by_status(&self) -> Vec<String> {
        let page = crate::http::get(self.ports()[0], "/status.json").expect("the node is running");
        let (_, body) = page.split_once(": ").expect("a status line");
        let status: serde_json::Value = serde_json::from_str(body).expect("JSON");
        let owns = |shard: usize, slot: u64| {
            let mut ranges = status["shards"][shard]["ranges"].as_array().into_iter().flatten();
            ranges.any(|range| (range[0].as_u64()..=range[1].as_u64()).contains(&Some(slot)))
        };
        tags_for(self.shards, |slot| {
            (0..self.shards).find(|shard| owns(*shard, slot.into())).expect("an owner")
        })
    }

    /// The ports of all running nodes.
    pub fn ports(&self) -> Vec<u16> {
        let running = self.nodes.iter().filter(|node| node.process.is_some());
        running.map(|node| node.port).collect()
    }

    /// Runs `ringfort admin WORDS` with the first running node; returns whether it succeeded, and its output.
    pub fn admin(&self, words: &[&str]) -> (bool, String) {
        let node = self.nodes.iter().find(|node| node.process.is_some()).expect("a running node");
        standalone::admin(node.port, words)
    }

    /// A number from `ringfort admin status` about a node, such as `last_log` or `purged`.
    pub fn status(&self, index: usize, field: &str) -> Option<u64> {
        let (_, output) = self.admin(&["--json", "status"]);
        let status: serde_json::Value = serde_json::from_str(&output).ok()?;
        let replica = &status["shards"][self.nodes[index].shard]["replicas"][index % self.replicas];
        replica[field].as_u64()
    }

    /// Waits until `ringfort admin digest` finds the same data on the replicas of every shard.
    pub fn wait_until_replicas_agree(&self) {
        let mut last = String::new();
        let started = std::time::Instant::now();
        loop {
            let (agree, output) = self.admin(&["digest"]);
            if agree {
                return;
            }
            last.clone_from(&output);
            assert!(started.elapsed() < READY_LIMIT, "replicas still differ:\n{last}");
        }
    }
}

fn stop(mut processes: Vec<Process>) {
    // Signal all of them before waiting for the first.
    processes.iter().for_each(|process| process.signal(Signal::TERM));
    timing::until_true("nodes to stop", READY_LIMIT, || {
        processes.iter_mut().all(|process| process.exit_status().is_some())
    });
}

/// `master` for a leader, else `slave`. With `single-redis`, INFO's own `role` is always `master`.
pub fn role(port: u16) -> Option<String> {
    match info_field(port, "replication", "raft_role").as_deref() {
        Some("leader") => Some("master".into()),
        Some(_) => Some("slave".into()),
        // Older releases, and Redis.
        None => info_field(port, "replication", "role"),
    }
}

/// A field of INFO. `sections` are its arguments, with spaces between them.
pub fn info_field(port: u16, sections: &str, field: &str) -> Option<String> {
    let mut client = Client::connect_within(port, Duration::from_secs(2)).ok()?;
    let request: Vec<&str> = std::iter::once("INFO").chain(sections.split(' ')).collect();
    let info = match client.try_call(&request).ok()? {
        Value::Error(_) => return None,
        info => info.text(),
    };
    let mut lines = info.lines().filter_map(|line| line.split_once(':'));
    lines.find(|(name, _)| *name == field).map(|(_, value)| value.to_owned())
}

/// A node's configuration, without the `[cluster]` table.
fn config_file(port: u16, data_dir: &Path, settings: &[String]) -> String {
    let mut text = String::new();
    let mut line = |line: String| writeln!(text, "{line}").expect("writing to a String");
    line(format!("listen = {:?}", address(port, CLIENTS)));
    line(format!("outside-listen = {:?}", address(port, OUTSIDE)));
    line(format!("peer-listen = {:?}", address(port, PEERS)));
    line(format!("http-listen = {:?}", address(port, HTTP)));
    line(format!("data-dir = {data_dir:?}\n\n[settings]\ntls-cluster = false"));
    for setting in settings {
        let (name, value) = setting.split_once('=').expect("name=value");
        line(format!("{name} = {value:?}"));
    }
    text
}

fn cluster_table(node_id: usize, bootstrap: bool, join: &str) -> String {
    let head = "\n[cluster]\ncluster-id = \"test\"";
    format!("{head}\nnode-id = {node_id}\nbootstrap = {bootstrap}\n{join}\n")
}

/// A shard whose nodes have consecutive ids and ports.
fn shard_table(shard: usize, first_id: usize, replicas: usize, first_port: u16) -> String {
    let replica = |replica: usize| {
        let (id, port) = (first_id + replica, first_port + replica as u16);
        format!(
            "  {{ node-id = {id}, client = {:?}, peer = {:?}, http = {:?} }},\n",
            address(port, CLIENTS),
            address(port, PEERS),
            address(port, HTTP),
        )
    };
    let replicas: String = (0..replicas).map(replica).collect();
    format!("\n[[cluster.shards]]\nid = {shard}\nreplicas = [\n{replicas}]\n")
}

/// Distances of a node's ports from its client port.
const CLIENTS: u16 = 0;
const OUTSIDE: u16 = 5_000;
/// The same for the port of peers and `ringfort admin`.
pub const PEERS: u16 = 10_000;
const HTTP: u16 = 20_000;

fn address(port: u16, offset: u16) -> String {
    ports::address(port, offset).to_string()
}
