//! Every other node's address, and connections to it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use health::{PeerStatus, Process};
use parking_lot::RwLock;
use tls::{ExpectedPeer, Wire};

use super::channel::{Channel, Class, Route};
use super::connections::Connections;
use super::hub::Seat;
use super::identity::Identity;
use super::machine_link::{MachineChannel, MachineLink};
use super::neighbor::Neighbor;
use super::{Health, Hub, MachineName, limits};
use crate::{NodeId, StorageResult};

/// The address book with its connections; cheap to clone, shared by all groups of a node.
#[derive(Clone)]
pub struct Peers {
    identity: Identity,
    hub: Hub,
    wire: Arc<RwLock<Wire>>,
    book: Arc<RwLock<HashMap<NodeId, Peer>>>,
    /// See [`Peers::set_distant`].
    distant: Arc<RwLock<BTreeSet<NodeId>>>,
}

struct Peer {
    route: Arc<Route>,
    /// It has left the cluster. Calls to it may still be under way.
    has_left: bool,
}

impl Peers {
    /// An empty book; connections will be made over `wire`.
    pub fn new(identity: Identity, wire: Wire) -> Peers {
        let (wire, (hub, book, distant)) = (Arc::new(RwLock::new(wire)), Default::default());
        Peers { identity, hub, wire, book, distant }
    }

    /// The same book for a node that shares its process. Call it while the book is empty.
    #[must_use]
    pub fn through(self, hub: Hub) -> Peers {
        Peers { hub, ..self }
    }

    /// What it shares with the other nodes of its process.
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// The failure detector of its process.
    pub fn health(&self) -> &Health {
        self.hub.health()
    }

    /// How long to wait for a node's answer that needs no disk, if `local` suffices on a local network.
    pub fn timeout(&self, node: NodeId, local: Duration) -> Duration {
        let process = self.process_of(node);
        let mut detector = self.health().detector();
        detector.want(&process);
        detector.timeout(&process, local)
    }

    /// What the failure detector says of a node's process. `None`: it is this one, or is not watched.
    pub fn status(&self, node: NodeId) -> Option<PeerStatus> {
        let process = self.process_of(node);
        self.health().detector().status(&process)
    }

    /// Whether a node is unlikely to store soon what it is sent.
    pub(crate) fn is_stuck(&self, node: NodeId) -> bool {
        let process = self.process_of(node);
        self.health().detector().is_stuck(&process)
    }

    /// The process that is probed for a node.
    pub(crate) fn process_of(&self, node: NodeId) -> Process {
        match self.book.read().get(&node).and_then(|peer| self.hub.seat(&peer.route.address)) {
            Some(Seat::There(link, _)) => link.process.clone(),
            Some(Seat::Here(_)) | None => Process::Node(node),
        }
    }

    /// The other nodes as processes of their own. All count as close, since each node follows all others anyway.
    pub(super) fn neighbors(&self) -> Vec<(Process, Neighbor, bool)> {
        let neighbor = |to| {
            let (from, route) = (self.identity.clone(), self.channel(to)?.route);
            Some((Process::Node(to), Neighbor::Node { from, to, route }, true))
        };
        self.nodes()
            .into_iter()
            .filter(|node| *node != self.identity.node())
            .filter_map(neighbor)
            .collect()
    }

    /// Names the nodes that need not remember this one's data folder. Marks are exchanged with them only when one
    /// calls, or a large cluster would do little else.
    pub fn set_distant(&self, nodes: BTreeSet<NodeId>) {
        *self.distant.write() = nodes;
    }

    pub(crate) fn is_distant(&self, node: NodeId) -> bool {
        self.distant.read().contains(&node)
    }

    /// This node's identity: stamp requests on [`Peers::channel`] with it.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether connections use TLS.
    pub fn wire(&self) -> Wire {
        self.wire.read().clone()
    }

    /// A standalone node becomes the first node of a cluster, whose nodes connect over `wire`.
    pub fn begin_cluster(&self, cluster: &str, wire: Wire) -> StorageResult<()> {
        self.identity.rename_cluster(cluster)?;
        *self.wire.write() = wire;
        self.book.write().clear();
        Ok(())
    }

    /// Sets or changes a peer's address, `host:port`. Calls in flight on an old address continue.
    ///
    /// Must be called on a tokio runtime, which then carries the connections.
    pub fn set(&self, node: NodeId, address: &str) -> StorageResult<()> {
        let mut book = self.book.write();
        if let Some(peer) = book.get_mut(&node).filter(|peer| peer.route.address == address) {
            if std::mem::take(&mut peer.has_left) {
                self.identity.set_present(node, true);
            }
            return Ok(());
        }
        let whom = ExpectedPeer::Node { cluster: self.identity.cluster().into(), id: node };
        let own_port = Connections::new(address, self.wire(), whom)?;
        let route =
            Arc::new(Route { address: address.to_owned(), hub: self.hub.clone(), own_port });
        book.insert(node, Peer { route, has_left: false });
        self.identity.set_present(node, true);
        Ok(())
    }

    /// Notes that a peer has left the cluster, so that it is no longer called without a reason.
    pub fn set_left(&self, node: NodeId) {
        self.book.write().entry(node).and_modify(|peer| peer.has_left = true);
        self.identity.set_present(node, false);
    }

    /// A peer's address.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.book.read().get(&node).map(|peer| peer.route.address.clone())
    }

    /// The nodes that have not left, ascending.
    pub fn nodes(&self) -> Vec<NodeId> {
        let book = self.book.read();
        let mut nodes: Vec<NodeId> =
            book.iter().filter(|(_, peer)| !peer.has_left).map(|(node, _)| *node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The way to a peer for other services than Raft.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        self.channel_for(node, Class::Other)
    }

    /// The way to a machine itself. Must be called on a runtime, which carries the connection if this process is no
    /// machine.
    pub fn machine(&self, name: &MachineName) -> Option<MachineChannel> {
        let new = || MachineLink::new(name, self.identity.cluster(), self.wire());
        self.hub.link(name).or_else(new).map(MachineChannel)
    }

    /// The way on the connection for heartbeats, for small messages that must not wait behind large ones.
    pub fn urgent_channel(&self, node: NodeId) -> Option<Channel> {
        self.channel_for(node, Class::Urgent)
    }

    pub(super) fn channel_for(&self, node: NodeId, class: Class) -> Option<Channel> {
        self.book.read().get(&node).map(|peer| Channel { route: Arc::clone(&peer.route), class })
    }
}

/// A tonic server with the limits that our clients expect; add services and serve them to
/// [`Wire::incoming`].
pub fn peer_server() -> tonic::transport::Server {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(limits::KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(limits::KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::FRAME_BYTES_MAX)
        .max_concurrent_streams(limits::STREAMS_MAX)
        .http2_max_pending_accept_reset_streams(Some(limits::PENDING_RESETS_MAX))
}
