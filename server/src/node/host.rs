//! A process as the host of nodes: what they share, and how far each is. Decision 0045.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Once, Weak};

use cluster::Address;
use cluster::fleet::GATEWAY_SHARD;
use memory::Memory;
use parking_lot::Mutex;
use proto::post::Figures;
use raft::{Hub, LogThreads, Storage, StorageOptions, StorageResult};
use routing::Siblings;
use tokio::sync::Semaphore;

use super::Node;
use super::starting::Starting;
use crate::process::threads::{ClientThreads, cores};
use crate::pubsub::{Peer, Post};
use crate::window::Window;

/// CLIENT LIST of ten thousand clients has 4 MB at each machine, and is copied several times.
const REPORTS_MAX: usize = 2;

/// See the module's documentation. The default is for one node.
pub struct Host {
    /// The first address for clients, if the process is a machine.
    pub(crate) machine: Option<Address>,
    pub(crate) memory: Arc<Memory>,
    /// The nodes whose clients share it, and a lock for the one that watches over them.
    pub(crate) serving: Mutex<Vec<Weak<Node>>>,
    pub(crate) memory_watch: tokio::sync::Mutex<()>,
    pub(crate) hub: Hub,
    pub(crate) log_threads: LogThreads,
    pub(crate) siblings: Siblings,
    pub(crate) threads: ClientThreads,
    pub(crate) post: Arc<Post>,
    /// What the other processes of a single Redis have last answered for INFO, and whether they are silent now.
    pub(crate) figures: Mutex<BTreeMap<Peer, (Vec<Figures>, bool)>>,
    /// Starts [`crate::process::stalls`].
    pub(crate) measures_stalls: Once,
    /// The last id of a client.
    pub(crate) client_ids: Arc<AtomicU64>,
    /// If there is one, the whole process runs on one thread.
    pub(crate) simulation: Option<Arc<dyn Simulation>>,
    /// A permit for each node that loads its data.
    pub(crate) loading: Arc<Semaphore>,
    /// A permit for each command that collects a report from all processes.
    pub(crate) reports: Arc<Semaphore>,
    /// For requests across shards with dozens of keys, and for those with more, which must not hold up the first.
    pub(crate) key_windows: [Window; 2],
    /// Held during periodic work that blocks, so that all nodes together need one thread for it.
    pub(crate) chores: tokio::sync::Mutex<()>,
    /// Each node that a machine had at its start has come as far as it can, or has failed.
    pub(crate) has_started: AtomicBool,
    /// A machine has been ready with all its nodes. Until then, it may lack replicas that the cluster needs.
    pub(crate) was_complete: AtomicBool,
    pub(crate) prospect: Mutex<Prospect>,
    /// Why a machine cannot serve, apart from its nodes: the rest of a sentence about it.
    pub(crate) obstacle: Mutex<Option<&'static str>>,
    /// A machine's nodes, by shard.
    nodes: Mutex<BTreeMap<u32, Hosted>>,
}

/// What a simulated machine has in place of disks and threads.
pub trait Simulation: Send + Sync {
    /// Opens a node's data folder.
    fn open_storage(&self, options: &StorageOptions) -> StorageResult<Storage>;

    /// A node has loaded its data.
    fn started(&self, node: &Arc<Node>);
}

/// What becomes of the clients of a node that stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prospect {
    /// Another node of the machine takes them, at once or in a moment.
    Stays,
    /// The machine is drained. Another node takes them if there is one.
    Leaves,
    /// The process ends.
    Stops,
}

/// One of a machine's nodes.
#[derive(Clone)]
pub(crate) struct Hosted {
    pub(crate) phase: Phase,
    /// It began without data, and is no ready voter yet.
    pub(crate) is_new: bool,
    /// The cluster has given up the replica on its seat, and lacks a copy until this one is ready.
    pub(crate) is_rebuilt: bool,
    /// It is to leave its seat.
    pub(crate) is_leaving: bool,
    /// It has stopped at least once without being asked to.
    pub(crate) has_failed: bool,
}

/// How far a node is.
#[derive(Clone)]
pub(crate) enum Phase {
    Starting(Arc<Starting>),
    Running(Weak<Node>),
    /// With the reason.
    Stopped(String),
}

impl Default for Host {
    fn default() -> Host {
        Host::new(None, LogThreads::default())
    }
}

impl Host {
    pub(crate) fn new(machine: Option<Address>, log_threads: LogThreads) -> Host {
        Host {
            has_started: AtomicBool::new(machine.is_none()),
            was_complete: AtomicBool::new(false),
            prospect: Mutex::new(Prospect::Stops),
            post: Arc::default(),
            figures: Mutex::default(),
            measures_stalls: Once::new(),
            client_ids: Arc::default(),
            simulation: None,
            machine,
            log_threads,
            memory: Arc::new(Memory::of_process(crate::process::resident::release)),
            serving: Mutex::default(),
            memory_watch: tokio::sync::Mutex::default(),
            hub: Hub::default(),
            siblings: Siblings::default(),
            threads: ClientThreads::default(),
            loading: Arc::new(Semaphore::new(cores().max(2))),
            reports: Arc::new(Semaphore::new(REPORTS_MAX)),
            key_windows: [Window::of_keys(), Window::of_keys()],
            chores: tokio::sync::Mutex::default(),
            obstacle: Mutex::default(),
            nodes: Mutex::default(),
        }
    }

    /// For one node in a simulation.
    pub fn with_modelled_memory() -> Host {
        Host { memory: Arc::default(), ..Host::default() }
    }

    /// A machine in a simulation.
    pub(crate) fn simulated(machine: Address, simulation: Arc<dyn Simulation>) -> Host {
        let (threads, simulation) = (ClientThreads::none(), Some(simulation));
        Host {
            threads,
            simulation,
            memory: Arc::default(),
            ..Host::new(Some(machine), LogThreads::default())
        }
    }

    /// Whether `ringfort start` runs in this process.
    pub(crate) fn is_machine(&self) -> bool {
        self.machine.is_some()
    }

    /// A machine's nodes, by shard.
    pub(crate) fn nodes(&self) -> BTreeMap<u32, Hosted> {
        self.nodes.lock().clone()
    }

    /// Those that have loaded their data.
    pub(crate) fn running(&self) -> Vec<Arc<Node>> {
        self.nodes.lock().values().filter_map(Hosted::node).collect()
    }

    /// Those with a replica.
    pub(crate) fn replicas(&self) -> BTreeMap<u32, Hosted> {
        self.nodes().into_iter().filter(|(shard, _)| *shard != GATEWAY_SHARD).collect()
    }

    /// Waits until all of them that run have the users and settings of this epoch.
    pub(crate) async fn wait_for_users(&self, epoch: u64) {
        for node in self.running() {
            tokio::select! {
                () = node.acl.wait_until_applied(epoch) => {}
                () = node.tasks.supervisor().stopping() => {}
            }
        }
    }

    /// How many nodes a machine has.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.lock().len()
    }

    /// Notes a node that the machine is to run, unless it is known.
    pub(crate) fn expect(&self, shard: u32, is_new: bool) {
        let phase = Phase::Starting(Arc::default());
        let new = Hosted { phase, is_new, is_rebuilt: false, is_leaving: false, has_failed: false };
        self.nodes.lock().entry(shard).or_insert(new);
    }

    /// Changes what is noted of an expected node.
    pub(crate) fn update(&self, shard: u32, change: impl FnOnce(&mut Hosted)) {
        self.nodes.lock().get_mut(&shard).map(change);
    }

    /// Forgets the nodes of all other shards.
    pub(crate) fn keep_only(&self, shards: &BTreeSet<u32>) {
        self.nodes.lock().retain(|shard, _| shards.contains(shard));
    }
}

impl Hosted {
    /// The node, if it has loaded its data.
    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        match &self.phase {
            Phase::Running(node) => node.upgrade(),
            Phase::Starting(_) | Phase::Stopped(_) => None,
        }
    }
}
