//! The newest topology that this node has received, in memory and on disk.
//!
//! Invariants: the epoch never decreases; only a topology from the meta group replaces the configured one. The
//! file is a cache, not an authority, so an unreadable one is ignored. But a file of a newer version stops the
//! start, since this version must not run on that data.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cluster::topology::{Malformed, Topology};
use parking_lot::Mutex;
use raft::{Peers, StorageError};
use tokio::sync::watch;

use base::atomic_file::{self, Readers};

/// The file in the data folder.
const FILE: &str = "topology";

/// See the module's documentation.
pub struct TopologyCache {
    now: watch::Sender<Arc<Topology>>,
    /// When it last changed; `None`: not since the start.
    changed_at: Mutex<Option<Instant>>,
    /// Whether a topology from the meta group was received since the start.
    confirmed: AtomicBool,
    /// Whether the data folder had one.
    was_stored: bool,
    peers: Peers,
    /// Not set on a standalone node.
    file: OnceLock<PathBuf>,
}

impl TopologyCache {
    /// The topology of a node without peers.
    pub fn alone(topology: Topology, peers: Peers) -> TopologyCache {
        TopologyCache::of(topology, peers, None)
    }

    /// Loads the topology that the data folder holds, or takes `configured` if there is none.
    ///
    /// Must be called on a tokio runtime, which then carries the connections to peers.
    pub fn open(
        configured: Topology,
        peers: Peers,
        data_dir: &Path,
    ) -> Result<TopologyCache, StorageError> {
        let file = data_dir.join(FILE);
        let stored = match read(&file) {
            Ok(topology) => topology,
            Err(Malformed::Newer(_)) => {
                return Err(StorageError::newer(file.display().to_string()));
            }
            Err(why) => {
                tracing::warn!("ignoring {}, which cannot be read: {why}", file.display());
                None
            }
        };
        let same = |topology: &Topology| topology.cluster_id() == configured.cluster_id();
        let stored = stored.filter(same);
        let was_stored = stored.is_some();
        let known = TopologyCache::of(stored.unwrap_or(configured), peers, Some(file));
        let known = TopologyCache { was_stored, ..known };
        known.register_peers();
        Ok(known)
    }

    fn of(topology: Topology, peers: Peers, file: Option<PathBuf>) -> TopologyCache {
        let now = watch::Sender::new(Arc::new(topology));
        let changed_at = Mutex::default();
        TopologyCache {
            now,
            changed_at,
            confirmed: AtomicBool::new(false),
            was_stored: false,
            peers,
            file: file.map_or_else(OnceLock::new, OnceLock::from),
        }
    }

    /// Whether the node belongs to a cluster.
    #[inline]
    pub fn is_clustered(&self) -> bool {
        self.file.get().is_some()
    }

    /// A standalone node takes the first topology of its cluster. It is clustered only after
    /// [`TopologyCache::keep_in`].
    pub fn begin_cluster(&self, topology: Topology) {
        self.now.send_replace(Arc::new(topology));
        self.register_peers();
    }

    /// From now on the node belongs to a cluster, whose topology it keeps in this data folder.
    pub fn keep_in(&self, data_dir: &Path) {
        self.file.get_or_init(|| data_dir.join(FILE));
    }

    /// The topology.
    pub fn now(&self) -> Arc<Topology> {
        self.now.borrow().clone()
    }

    /// Whether it changed less than `age` ago.
    pub fn is_younger_than(&self, age: Duration) -> bool {
        self.changed_at.lock().is_some_and(|at| at.elapsed() < age)
    }

    /// Notifies of every change.
    pub fn changes(&self) -> watch::Receiver<Arc<Topology>> {
        self.now.subscribe()
    }

    /// Whether a topology from the meta group was received since the start.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::Acquire)
    }

    /// Whether one was ever received, also before the start.
    pub fn is_from_cluster(&self) -> bool {
        self.was_stored || self.is_confirmed()
    }

    /// Takes a topology from the meta group; older ones are ignored.
    pub fn update(&self, topology: Topology) {
        let before = self.now();
        self.now.send_if_modified(|now| {
            let first = !self.confirmed.swap(true, Ordering::AcqRel);
            let news = topology.epoch() > now.epoch();
            if news || (first && topology.epoch() == now.epoch()) {
                *now = Arc::new(topology);
            }
            if news {
                *self.changed_at.lock() = Some(Instant::now());
            }
            first || news
        });
        self.register_peers();
        let known = before.replicas().map(|(_, replica)| replica.node_id);
        known
            .filter(|node| self.now().has_removed(*node))
            .for_each(|node| self.peers.set_left(node));
    }

    /// Registers the addresses of all nodes in the topology, and the nodes that were given up.
    fn register_peers(&self) {
        self.peers.identity().give_up(self.now().given_up().iter().copied());
        for (_, replica) in self.now().replicas() {
            if let Err(why) = self.peers.set(replica.node_id, &replica.peer.to_string()) {
                tracing::error!(
                    "the topology's address of node {} cannot be used: {why}",
                    replica.node_id
                );
            }
        }
    }

    /// Writes every change into the file.
    pub async fn persist(self: Arc<TopologyCache>) {
        let Some(file) = self.file.get().cloned() else { return };
        let mut changes = self.changes();
        loop {
            let topology = changes.borrow_and_update().clone();
            if self.is_confirmed() {
                let to = file.clone();
                let written = tokio::task::spawn_blocking(move || write(&to, &topology)).await;
                if let Ok(Err(error)) = written {
                    tracing::warn!("cannot write {}: {error}", file.display());
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

fn read(file: &Path) -> Result<Option<Topology>, Malformed> {
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Malformed::Bytes(error.to_string())),
    };
    Topology::decode(&bytes).map(Some)
}

/// Only the owner may read the file, since it holds password hashes.
fn write(file: &Path, topology: &Topology) -> std::io::Result<()> {
    atomic_file::write(file, &topology.encode(), Readers::Owner)
}

#[cfg(test)]
mod tests {
    use cluster::meta::proto;
    use cluster::topology::{Change, Replica, Shard};
    use prost::Message;
    use raft::Identity;

    use super::*;

    fn shard(id: u32) -> Shard {
        let address = |port| cluster::Address { host: "10.0.0.1".into(), port };
        let (client, peer, http) = (address(1), address(2), address(3));
        let replica = Replica { node_id: u64::from(id) + 1, client, peer, http };
        Shard { id, weight: 1, replicas: vec![replica] }
    }

    fn configured() -> Topology {
        Topology::new("c", 1, vec![shard(0)]).unwrap()
    }

    fn peers() -> Peers {
        Peers::new(Identity::new("c", 1).unwrap(), tls::Wire::Plain)
    }

    fn open(dir: &Path) -> Result<TopologyCache, StorageError> {
        TopologyCache::open(configured(), peers(), dir)
    }

    #[tokio::test]
    async fn a_topology_of_a_newer_version_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let newer = proto::Topology { format: 99, ..configured().to_message() };
        std::fs::write(dir.path().join(FILE), newer.encode_to_vec()).unwrap();
        let sentence = open(dir.path()).err().unwrap().to_string();
        assert!(sentence.contains("topology was written by Ringfort newer than"), "{sentence}");
        assert!(sentence.ends_with(": start that version or a newer one"), "{sentence}");
    }

    #[tokio::test]
    async fn the_newest_topology_is_stored_and_older_ones_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let known = Arc::new(open(dir.path()).unwrap());
        let next = Topology::after(Some(&configured()), &Change::AddShard(shard(1))).unwrap();
        known.update(next.clone());
        known.update(configured());
        assert_eq!(known.now().epoch(), 2);
        assert_eq!(known.peers.address(2).as_deref(), Some("10.0.0.1:2"));

        write(&dir.path().join(FILE), &next).unwrap();
        let again = open(dir.path()).unwrap();
        assert_eq!((again.now().epoch(), again.is_confirmed()), (2, false));
        std::fs::write(dir.path().join(FILE), b"\xff\xff garbage").unwrap();
        assert_eq!(open(dir.path()).unwrap().now().epoch(), 1);
        let other = Topology::new("d", 9, vec![shard(0)]).unwrap();
        write(&dir.path().join(FILE), &other).unwrap();
        assert_eq!(open(dir.path()).unwrap().now().cluster_id(), "c");
    }
}
