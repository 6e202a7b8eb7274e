//! A node of the simulated cluster: a machine with its disks, on which the server runs, dies, and is
//! started again.

use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::Address;
use raft::{SimDisk, Site, SkippedSyncs, Storage, Survival};
use settings::Settings;
use tokio::sync::Notify;

use super::machine::Machine;
use super::net::{Host, address};
use super::planted::Planted;
use super::{CLIENT_PORT, PEER_PORT, names, os, trace};
use ringfort::config::startup::Startup;
use ringfort::config::{ClusterConfig, Config, ReplicaConfig, SeedNode, ShardConfig};
use ringfort::listener::{self, Entrance};
use ringfort::node::Node;
use ringfort::serve;
use test_support::Random;

/// Why a server ended that was asked to stop.
pub const ASKED: &str = "it was asked to stop";

/// The cluster's shape and settings, the same for all its nodes.
#[derive(Clone)]
pub struct Plan {
    /// Shards.
    pub shards: usize,
    /// Replicas of each.
    pub replicas: usize,
    /// Whether the cluster begins with one shard, and the others join it.
    pub joins: bool,
    /// Whether every node has `bootstrap = true`, and not only the first of each shard.
    pub all_bootstrap: bool,
    /// Names and values of the settings.
    pub settings: Vec<(&'static str, String)>,
    /// Settings that override these on nodes that were restarted an odd number of times.
    pub settings_next: Vec<(&'static str, String)>,
    /// Whether to use what was added to the simulation later. Without it, old seeds give the same runs as
    /// before.
    pub is_full: bool,
    /// The longest sync of a log.
    pub sync_time_max: Duration,
    /// The folder for the nodes' files other than logs and checkpoints.
    pub dir: PathBuf,
    /// The seed of the transactions across shards, if clients send any.
    pub transactions: Option<u64>,
    /// A planted bug.
    pub planted: Option<Planted>,
}

impl Plan {
    /// Nodes in all.
    pub fn nodes(&self) -> usize {
        self.shards * self.replicas
    }

    /// The folder for a node's small files.
    pub fn data_dir(&self, host: Host) -> PathBuf {
        self.dir.join(host.to_string())
    }

    /// That of the node of `host`, for a process on the machine `on`.
    fn config(&self, host: Host, on: Host, has_next: bool) -> Config {
        let settings = Settings::default();
        let next = has_next.then_some(&self.settings_next).into_iter().flatten();
        for (name, value) in self.settings.iter().chain(next) {
            settings.configure(name, value).expect("the plan's settings are valid");
        }
        settings.complete(true).expect("the plan's settings fit together");
        let replica = |host: Host| {
            let at = |port| Address { host: address(host, port).ip().to_string(), port };
            let peer = Address { host: names::name(host), port: PEER_PORT };
            let (client, http) = (at(CLIENT_PORT), at(PEER_PORT + 1));
            ReplicaConfig { node_id: host as u64 + 1, client, peer, http }
        };
        let shard = |id: usize| ShardConfig {
            id: id as u32,
            weight: 1,
            replicas: (id * self.replicas..(id + 1) * self.replicas).map(replica).collect(),
        };
        let own = host / self.replicas;
        let (shards, join) = match self.joins {
            false => ((0..self.shards).map(shard).collect(), Vec::new()),
            true if own == 0 => (vec![shard(0)], Vec::new()),
            true => {
                let contact =
                    |host| SeedNode { node_id: host as u64 + 1, peer: replica(host).peer };
                (vec![shard(own)], (0..self.replicas).map(contact).collect())
            }
        };
        Config {
            listen: address(on, CLIENT_PORT).into(),
            peer_listen: Some(address(on, PEER_PORT).into()),
            http_listen: None,
            outside_listen: None,
            data_dir: self.data_dir(on),
            tls: None,
            settings: Arc::new(settings),
            cluster: Some(ClusterConfig {
                origin: Default::default(),
                cluster_id: "simulated".into(),
                node_id: host as u64 + 1,
                bootstrap: self.all_bootstrap || host.is_multiple_of(self.replicas),
                shards,
                join,
            }),
            awaits_assignment: false,
            file: None,
            startup: Startup::default(),
        }
    }
}

/// How a process dies.
#[derive(Clone, Copy, Debug)]
pub enum Death {
    /// `kill -9`: the kernel keeps what was written.
    Process,
    /// The machine loses its power. `Survival` says what remains of the data that it had not synced.
    Power(Survival),
}

/// Access to the server while it runs.
#[derive(Default)]
struct ServerHandle {
    node: Weak<Node>,
    storage: Option<Storage>,
    ended: Option<Result<(), String>>,
}

/// A copy of a data folder.
#[derive(Default)]
struct FolderCopy {
    log: SimDisk,
    /// All other files.
    files: Vec<(OsString, Vec<u8>)>,
}

fn read_files(dir: &Path) -> Vec<(OsString, Vec<u8>)> {
    let entries = std::fs::read_dir(dir).expect("a temporary folder");
    let entries = entries.map(|entry| entry.expect("a temporary folder"));
    let files = entries.filter(|entry| entry.path().is_file());
    let read = |path| std::fs::read(path).expect("the file was just listed");
    files.map(|file| (file.file_name(), read(file.path()))).collect()
}

/// See the module's documentation.
pub struct SimNode {
    /// Its machine.
    pub machine: Machine,
    /// The machine whose node it is, or is a copy of.
    original: Host,
    site: Site,
    /// The disk of the log and of the packs.
    pub log: SimDisk,
    copy: Option<FolderCopy>,
    handle: Rc<RefCell<ServerHandle>>,
    stop_request: Rc<Notify>,
    random: Random,
    /// When it is to be started again; `None`: it runs.
    pub starts_ns: Option<u64>,
    /// How often it was started.
    pub lives: Rc<Cell<u64>>,
    /// Whether it uses `settings_next`.
    has_next: bool,
    /// A bit of its log was flipped.
    pub is_damaged: bool,
}

impl SimNode {
    /// A node that starts at once.
    pub fn new(plan: &Plan, host: Host, random: Random) -> SimNode {
        std::fs::create_dir_all(plan.data_dir(host)).expect("a temporary folder");
        SimNode {
            machine: Machine::new(host),
            original: host,
            site: Site { inode: Some(host as u64), ..Site::default() },
            log: SimDisk::default(),
            copy: None,
            handle: Rc::default(),
            stop_request: Rc::default(),
            random,
            starts_ns: Some(0),
            lives: Rc::default(),
            has_next: false,
            is_damaged: false,
        }
    }

    /// The server, if it runs and has started completely.
    pub fn server(&self) -> Option<Arc<Node>> {
        self.handle.borrow().node.upgrade()
    }

    /// Its log and checkpoints, if it runs.
    pub fn storage(&self) -> Option<Storage> {
        self.handle.borrow().storage.clone()
    }

    /// Whether it will never run again.
    pub fn is_gone(&self) -> bool {
        self.starts_ns == Some(u64::MAX)
    }

    /// Starts the server.
    pub fn start(&mut self, plan: &Plan, now_ns: u64) {
        let host = self.machine.host;
        os::net(|net| net.power_on(host));
        self.starts_ns = None;
        self.lives.set(self.lives.get() + 1);
        let skipped = match plan.planted {
            Some(Planted::DataNotSynced) => SkippedSyncs::Data,
            Some(Planted::NamesNotSynced) => SkippedSyncs::Names,
            Some(Planted::CheckpointNotSynced) => SkippedSyncs::Packs,
            _ => SkippedSyncs::None,
        };
        self.log.behave(self.random.bits(), plan.sync_time_max, skipped);
        (self.handle, self.stop_request) = (Rc::default(), Rc::default());
        let (handle, stop_request) = (self.handle.clone(), self.stop_request.clone());
        let (log, config) = (self.log.clone(), plan.config(self.original, host, self.has_next));
        let site = self.site.clone();
        trace::note(&format!("node {} starts", host + 1));
        self.machine.start(now_ns, async move {
            let ended = run(config, site, &log, &handle, &stop_request).await;
            handle.borrow_mut().ended = Some(ended.map_err(|error| error.to_string()));
        });
    }

    /// Asks the server to stop, as SIGTERM does. It restarts with the other settings.
    pub fn ask_to_stop(&mut self, now_ns: u64) {
        self.has_next = !self.has_next;
        self.stop_request.notify_one();
        self.machine.spawn(now_ns, async {});
    }

    /// Copies its data folder, as a backup of the machine does.
    pub fn keep_copy(&mut self, plan: &Plan) {
        self.copy = Some(FolderCopy {
            log: self.log.after_crash(Survival::Kept),
            files: read_files(&plan.data_dir(self.machine.host)),
        });
    }

    /// A copy on another machine, which starts at once. Unless it `notices`, nothing on its disk tells it so.
    pub fn clone_to(&mut self, plan: &Plan, host: Host, notices: bool) -> SimNode {
        self.keep_copy(plan);
        let mut clone = SimNode::new(plan, host, self.random.branch());
        (clone.original, clone.copy) = (self.original, self.copy.take());
        clone.lives.set(1);
        if !notices {
            clone.site = self.site.clone();
        }
        clone.replace_folder(plan);
        clone
    }

    /// Replaces the data folder of a node that does not run by its copy, or by an empty folder if there is
    /// none.
    pub fn replace_folder(&mut self, plan: &Plan) {
        let dir = plan.data_dir(self.machine.host);
        std::fs::remove_dir_all(&dir).expect("a temporary folder");
        std::fs::create_dir_all(&dir).expect("a temporary folder");
        let copy = self.copy.take().unwrap_or_default();
        for (name, bytes) in copy.files {
            std::fs::write(dir.join(name), bytes).expect("a temporary folder");
        }
        self.log = copy.log;
    }

    /// Gives a node that does not run an empty folder, as if its volume were not mounted. [`SimNode::replace_folder`]
    /// mounts it again.
    pub fn unmount(&mut self, plan: &Plan) {
        self.keep_copy(plan);
        let volume = self.copy.take();
        self.replace_folder(plan);
        self.copy = volume;
    }

    /// Why the server ended, if it did so by itself.
    pub fn has_ended(&self) -> Option<String> {
        let handle = self.handle.borrow();
        let ended = handle.ended.as_ref()?;
        Some(ended.as_ref().map_or_else(Clone::clone, |()| ASKED.into()))
    }

    /// Kills the server. It starts again after `pause_ns`.
    pub fn die(&mut self, plan: &Plan, now_ns: u64, death: Death, pause_ns: u64) {
        let host = self.machine.host;
        if self.starts_ns.is_some() {
            return;
        }
        trace::note(&format!("node {} dies: {death:?}", host + 1));
        self.log.stop();
        if let Death::Power(_) = death {
            os::net(|net| net.power_off(host));
        }
        self.handle.take();
        self.machine.kill(now_ns);
        os::net(|net| net.end_process(host));
        match death {
            Death::Process => self.log.restart_process(),
            Death::Power(survival) => self.log = self.log.after_crash(survival),
        }
        if plan.planted == Some(Planted::DiskForgotten) {
            self.log = SimDisk::default();
        }
        self.starts_ns = Some(now_ns + pause_ns);
    }
}

async fn run(
    config: Config,
    site: Site,
    log: &SimDisk,
    handle: &RefCell<ServerHandle>,
    stop_request: &Notify,
) -> Result<(), serve::ServeError> {
    let sockets = listener::bind_sockets(&config, &Default::default())?;
    let storage = Storage::simulated(log, &serve::storage_options(&config), None);
    let storage = storage?.at(site, None);
    handle.borrow_mut().storage = Some(storage.clone());
    let host = Arc::new(ringfort::node::Host::with_modelled_memory());
    let surroundings =
        serve::Surroundings { host, supervisor: Default::default(), metrics: Default::default() };
    let (node, groups) = serve::start(config, sockets.bound, storage, surroundings).await?;
    // All files have been read by now, so later reads must not fail.
    log.fail_read(None);
    node.shard.run_scripts_in_lockstep();
    handle.borrow_mut().node = Arc::downgrade(&node);
    let entrance = Entrance::here(&node, Arc::default());
    let stop = async || {
        stop_request.notified().await;
        "the simulation"
    };
    serve::run_node(&node, groups, sockets, entrance, stop).await
}
