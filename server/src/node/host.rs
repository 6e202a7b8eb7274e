//! A process as the host of nodes: what they share, and how far each is. Decision 0045.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use cluster::Address;
use parking_lot::Mutex;
use raft::{Hub, LogThreads};
use routing::Siblings;
use tokio::sync::Semaphore;

use super::Node;
use super::starting::Starting;
use crate::process::threads::{ClientThreads, cores};

/// See the module's documentation. The default is for one node.
pub struct Host {
    /// The first address for clients, if the process is a machine.
    pub(crate) machine: Option<Address>,
    pub(crate) hub: Hub,
    pub(crate) log_threads: LogThreads,
    pub(crate) siblings: Siblings,
    pub(crate) threads: ClientThreads,
    /// A permit for each node that loads its data.
    pub(crate) loading: Arc<Semaphore>,
    /// Held during periodic work that blocks, so that all nodes together need one thread for it.
    pub(crate) chores: tokio::sync::Mutex<()>,
    /// Each node that a machine had at its start has come as far as it can, or has failed.
    pub(crate) has_started: AtomicBool,
    /// Why a machine cannot serve, apart from its nodes: the rest of a sentence about it.
    pub(crate) obstacle: Mutex<Option<&'static str>>,
    /// A machine's nodes, by shard.
    nodes: Mutex<BTreeMap<u32, Hosted>>,
}

/// One of a machine's nodes.
#[derive(Clone)]
pub(crate) struct Hosted {
    pub(crate) phase: Phase,
    /// It began without data, and has not been ready yet. Nobody relies on it.
    pub(crate) is_new: bool,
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
            machine,
            log_threads,
            hub: Hub::default(),
            siblings: Siblings::default(),
            threads: ClientThreads::default(),
            loading: Arc::new(Semaphore::new(cores().max(2))),
            chores: tokio::sync::Mutex::default(),
            obstacle: Mutex::default(),
            nodes: Mutex::default(),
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

    /// How many these are.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.lock().len()
    }

    /// Notes a node that the machine is to run, unless it is known.
    pub(crate) fn expect(&self, shard: u32, is_new: bool) {
        let phase = Phase::Starting(Arc::default());
        self.nodes.lock().entry(shard).or_insert(Hosted { phase, is_new, has_failed: false });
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
