//! The newest topology that this node has received, in memory and on disk.
//!
//! Invariants: the epoch never decreases; only a topology from the meta group replaces the configured one. The
//! stored one is a cache, not an authority, so an unreadable one is ignored. But one of a newer version stops the
//! start, since this version must not run on that data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cluster::PEER_PORT_OFFSET;
use cluster::fleet::Machine;
use cluster::machine::MACHINE_PORT_OFFSET;
use cluster::topology::{Malformed, Topology};
use parking_lot::Mutex;
use raft::{Hub, MachineEntry, MachineName, NodeRecord, Peers, StorageError};
use tokio::sync::watch;

use super::META_SHARD;

/// Up to this many nodes, each remembers the data folders of all others. Beyond it, those of its shard and of shard 0.
const ALL_CLOSE_MAX: usize = 16;

/// The least time between two writes of the topology while slots move, which changes it hundreds of times.
const MOVING_SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The same for passing it on. Empty slots move so fast that the nodes would do little else.
const MOVING_NEWS_INTERVAL: Duration = Duration::from_millis(20);

/// Tells a process which machine has each seat. Must be called on the runtime that is to carry the connections.
pub fn register_machines(hub: &Hub, topology: &Topology) {
    // A node that joins begins with a topology that has only its own shard.
    let Some(fleet) = topology.fleet() else { return };
    let own = hub.own_id().and_then(|id| fleet.machine(id));
    let entry = |machine: &Machine| {
        let peers = machine.seat_ids().map(|((_, client), _)| client.higher(PEER_PORT_OFFSET));
        MachineEntry {
            name: machine_name(machine),
            seats: peers.map(|at| (at.to_string(), at.port)).collect(),
            is_close: own.is_none_or(|own| fleet.are_close(own, machine)),
        }
    };
    hub.set_machines((topology.cluster_id(), topology.epoch()), fleet.machines.iter().map(entry));
}

/// By what a machine is called.
pub fn machine_name(machine: &Machine) -> MachineName {
    let address = machine.address.higher(MACHINE_PORT_OFFSET).to_string();
    MachineName { id: machine.id.clone(), address }
}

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
    record: OnceLock<Arc<NodeRecord>>,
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
        record: &Arc<NodeRecord>,
    ) -> Result<TopologyCache, StorageError> {
        let stored = record.get().topology.as_ref().map(|stored| Topology::decode(&stored.0));
        let stored = match stored.transpose() {
            Ok(topology) => topology,
            Err(Malformed::Newer(_)) => {
                return Err(StorageError::newer("the stored topology".into()));
            }
            Err(why) => {
                tracing::warn!("ignoring the stored topology, which cannot be read: {why}");
                None
            }
        };
        let same = |topology: &Topology| topology.cluster_id() == configured.cluster_id();
        let stored = stored.filter(same);
        let was_stored = stored.is_some();
        let known = TopologyCache::of(stored.unwrap_or(configured), peers, Some(record.clone()));
        let known = TopologyCache { was_stored, ..known };
        known.register_peers();
        Ok(known)
    }

    fn of(topology: Topology, peers: Peers, record: Option<Arc<NodeRecord>>) -> TopologyCache {
        let now = watch::Sender::new(Arc::new(topology));
        let changed_at = Mutex::default();
        TopologyCache {
            now,
            changed_at,
            confirmed: AtomicBool::new(false),
            was_stored: false,
            peers,
            record: record.map_or_else(OnceLock::new, OnceLock::from),
        }
    }

    /// A standalone node takes the first topology of its cluster. It is clustered only after
    /// [`TopologyCache::keep_in`].
    pub fn begin_cluster(&self, topology: Topology) {
        self.now.send_replace(Arc::new(topology));
        self.register_peers();
    }

    /// From now on the node belongs to a cluster, whose topology it keeps in this record.
    pub fn keep_in(&self, record: &Arc<NodeRecord>) {
        self.record.get_or_init(|| record.clone());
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

    /// Called after the topology was passed on. While slots move, waits a moment for more changes.
    pub(crate) async fn gather_moves(&self) {
        if self.now().migration().is_some() {
            tokio::time::sleep(MOVING_NEWS_INTERVAL).await;
        }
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
    pub fn update(&self, topology: impl Into<Arc<Topology>>) {
        let (before, topology) = (self.now(), topology.into());
        let is_changed = self.now.send_if_modified(|now| {
            let first = !self.confirmed.swap(true, Ordering::AcqRel);
            let news = topology.epoch() > now.epoch();
            if news || (first && topology.epoch() == now.epoch()) {
                *now = topology;
            }
            if news {
                *self.changed_at.lock() = Some(Instant::now());
            }
            first || news
        });
        let now = self.now();
        debug_assert!(now.epoch() >= before.epoch(), "the topology never goes back");
        let has_same_nodes = now.shards() == before.shards()
            && now.given_up() == before.given_up()
            && now.fleet() == before.fleet();
        if is_changed && !(has_same_nodes && now.epoch() > before.epoch()) {
            self.register_peers();
        }
    }

    /// Registers the addresses of all nodes in the topology, and the nodes that have left or were given up.
    fn register_peers(&self) {
        let (topology, own) = (self.now(), self.peers.identity().node());
        self.peers.identity().give_up(topology.given_up().iter().copied());
        register_machines(self.peers.hub(), &topology);
        let own_shard = topology.replica(own).map(|(shard, _)| shard.id);
        let is_large = topology.replicas().count() > ALL_CLOSE_MAX;
        // A gateway has a new folder at each start, and nothing in it that counts.
        let is_gateway = topology.fleet().is_some_and(|fleet| fleet.is_gateway(own));
        let is_distant = |shard: u32| {
            is_gateway || (is_large && shard != META_SHARD && Some(shard) != own_shard)
        };
        let distant = topology.replicas().filter(|(shard, _)| is_distant(shard.id));
        self.peers.set_distant(distant.map(|(_, replica)| replica.node_id).collect());
        let left = self.peers.nodes().into_iter().filter(|node| topology.has_removed(*node));
        left.filter(|_| self.is_from_cluster()).for_each(|node| self.peers.set_left(node));
        for (_, replica) in topology.replicas() {
            if let Err(why) = self.peers.set(replica.node_id, &replica.peer.to_string()) {
                tracing::error!(
                    "the topology's address of node {} cannot be used: {why}",
                    replica.node_id
                );
            }
        }
    }

    /// Writes every change into the node record.
    pub async fn persist(self: Arc<TopologyCache>) {
        let Some(record) = self.record.get().cloned() else { return };
        let mut changes = self.changes();
        loop {
            let topology = changes.borrow_and_update().clone();
            let saved = topology.clone();
            if self.is_confirmed()
                && let Err(error) = record
                    .save(move |state| state.topology = Some(raft::Encoded(topology.encode())))
                    .await
            {
                tracing::warn!("the topology is not stored: {error}");
            }
            let has_more_than_moves = |now: &Arc<Topology>| {
                now.migration().is_none() || !now.differs_only_in_slots(&saved)
            };
            let mut later = self.changes();
            // The next change is saved in either case.
            drop(
                tokio::time::timeout(MOVING_SAVE_INTERVAL, later.wait_for(has_more_than_moves))
                    .await,
            );
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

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
        TopologyCache::open(configured(), peers(), &Arc::new(NodeRecord::open(dir)?))
    }

    fn store(dir: &Path, bytes: Vec<u8>) {
        NodeRecord::open(dir).unwrap().update(|state| state.topology = Some(bytes.into())).unwrap();
    }

    #[tokio::test]
    async fn a_topology_of_a_newer_version_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let newer = proto::Topology { format: 99, ..configured().to_message() };
        store(dir.path(), newer.encode_to_vec());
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

        store(dir.path(), next.encode().into());
        let again = open(dir.path()).unwrap();
        assert_eq!((again.now().epoch(), again.is_confirmed()), (2, false));
        store(dir.path(), b"\xff\xff garbage".to_vec());
        assert_eq!(open(dir.path()).unwrap().now().epoch(), 1);
        let other = Topology::new("d", 9, vec![shard(0)]).unwrap();
        store(dir.path(), other.encode().into());
        assert_eq!(open(dir.path()).unwrap().now().cluster_id(), "c");
    }
}
