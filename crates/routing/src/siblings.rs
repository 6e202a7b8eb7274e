//! What the routers of one process share, so that each piece of news reaches the process once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::admin::proto::StatusResponse;
use cluster::topology::Topology;
use raft::NodeId;
use shard::{Shard, WriteWindow};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::leaders::Leaders;
use crate::upgrade::StatusError;

/// See the module's documentation. Cheap to clone.
#[derive(Clone, Default)]
pub struct Siblings {
    pub(crate) leaders: Leaders,
    /// Held by the router that follows the leaders for all.
    pub(crate) following: Arc<Mutex<()>>,
    /// The newest topology that any of them has received.
    pub(crate) topology: watch::Sender<Option<Arc<Topology>>>,
    /// Held by the router that fetches a topology.
    pub(crate) fetching: Arc<Mutex<()>>,
    /// By shard: their replicas.
    replicas: Arc<parking_lot::Mutex<BTreeMap<u32, Weak<Shard>>>>,
    /// By shard: for the writes that they forward.
    windows: Arc<parking_lot::Mutex<BTreeMap<u32, WriteWindow>>>,
    /// By node: its last answer. Locked while one of the routers asks it.
    statuses: Arc<parking_lot::Mutex<BTreeMap<NodeId, LastAnswer>>>,
}

type LastAnswer = Arc<Mutex<Option<Answer>>>;

struct Answer {
    asker: NodeId,
    at: Instant,
    status: Result<StatusResponse, StatusError>,
}

/// For how long the other routers of a process use an answer that one of them has got.
const SHARED_FOR: Duration = Duration::from_millis(500);

impl Siblings {
    /// The newest topology that any of them has received, and every later one.
    pub fn topology(&self) -> watch::Receiver<Option<Arc<Topology>>> {
        self.topology.subscribe()
    }

    /// Notifies when a shard has another leader, or a node stops or resumes answering.
    pub fn node_changes(&self) -> watch::Receiver<()> {
        self.leaders.changes()
    }

    /// A node's status, which `ask` fetches unless another router has just done that. At a cluster's birth, all
    /// nodes ask all others.
    pub(crate) async fn status(
        &self,
        (asker, node): (NodeId, NodeId),
        ask: impl Future<Output = Result<StatusResponse, StatusError>>,
    ) -> Result<StatusResponse, StatusError> {
        let known = self.statuses.lock().entry(node).or_default().clone();
        let mut known = known.lock().await;
        if let Some(answer) =
            known.as_ref().filter(|it| it.asker != asker && it.at.elapsed() < SHARED_FOR)
        {
            return answer.status.clone();
        }
        let status = ask.await;
        known.insert(Answer { asker, at: Instant::now(), status }).status.clone()
    }

    pub(crate) fn add_replica(&self, replica: &Arc<Shard>) {
        let mut replicas = self.replicas.lock();
        replicas.retain(|_, replica| replica.strong_count() > 0);
        replicas.insert(replica.id(), Arc::downgrade(replica));
    }

    /// The latest replica of a shard that any of them has had. It may have stopped.
    pub(crate) fn replica(&self, shard: u32) -> Option<Arc<Shard>> {
        self.replicas.lock().get(&shard)?.upgrade()
    }

    /// Whether a node runs in this process.
    pub(crate) fn has_node(&self, node: NodeId) -> bool {
        // Not under the lock: this may be the last user of a replica.
        let replicas: Vec<_> = self.replicas.lock().values().filter_map(Weak::upgrade).collect();
        replicas.iter().any(|replica| replica.group().node() == node)
    }

    pub(crate) fn window(&self, shard: u32) -> WriteWindow {
        self.windows.lock().entry(shard).or_default().clone()
    }

    pub(crate) fn has(&self, epoch: u64) -> bool {
        self.topology.borrow().as_ref().is_some_and(|known| known.epoch() >= epoch)
    }

    /// Passes a topology on, unless it is old.
    pub(crate) fn offer(&self, topology: Arc<Topology>) {
        self.statuses.lock().retain(|node, _| !topology.has_removed(*node));
        self.topology.send_if_modified(|known| {
            let is_news = known.as_ref().is_none_or(|known| known.epoch() < topology.epoch());
            is_news.then(|| *known = Some(topology)).is_some()
        });
    }
}
