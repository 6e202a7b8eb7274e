//! Every other node's address, and connections to it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tls::{ExpectedPeer, Wire};
use tonic::transport::{Channel, Endpoint};

use super::identity::Identity;
use super::limits;
use crate::{NodeId, StorageError, StorageResult};

/// The address book with its connections; cheap to clone, shared by all groups of a node.
#[derive(Clone)]
pub struct Peers {
    identity: Identity,
    wire: Arc<RwLock<Wire>>,
    book: Arc<RwLock<HashMap<NodeId, Peer>>>,
}

/// A peer with its connections. None of them waits behind what another one has in its socket's buffer.
struct Peer {
    address: String,
    /// It has left the cluster. Calls to it may still be under way.
    has_left: bool,
    /// Heartbeats, votes and transfers of leadership, which are late after a fraction of a second.
    urgent: Channel,
    /// Entries and snapshots.
    bulk: Channel,
    /// Other services.
    other: Channel,
}

impl Peers {
    /// An empty book; connections will be made over `wire`.
    pub fn new(identity: Identity, wire: Wire) -> Peers {
        Peers { identity, wire: Arc::new(RwLock::new(wire)), book: Arc::default() }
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
        if let Some(peer) = book.get_mut(&node).filter(|peer| peer.address == address) {
            if std::mem::take(&mut peer.has_left) {
                self.identity.set_present(node, true);
            }
            return Ok(());
        }
        let endpoint = endpoint(address)?;
        let whom = ExpectedPeer::Node { cluster: self.identity.cluster().into(), id: node };
        let wire = self.wire();
        let channel = || wire.channel(&endpoint, whom.clone(), limits::CONNECT_TIMEOUT);
        let peer = Peer {
            address: address.to_string(),
            has_left: false,
            urgent: channel(),
            bulk: channel(),
            other: channel(),
        };
        book.insert(node, peer);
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
        self.book.read().get(&node).map(|peer| peer.address.clone())
    }

    /// The nodes that have not left, ascending.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let book = self.book.read();
        let mut nodes: Vec<NodeId> =
            book.iter().filter(|(_, peer)| !peer.has_left).map(|(node, _)| *node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// A connection to a peer for other services than Raft, which has its own. Connects when first
    /// used, and again when broken.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        self.book.read().get(&node).map(|peer| peer.other.clone())
    }

    pub(super) fn urgent_channel(&self, node: NodeId) -> Option<Channel> {
        self.book.read().get(&node).map(|peer| peer.urgent.clone())
    }

    pub(super) fn bulk_channel(&self, node: NodeId) -> Option<Channel> {
        self.book.read().get(&node).map(|peer| peer.bulk.clone())
    }
}

fn endpoint(address: &str) -> StorageResult<Endpoint> {
    let refused = |error: tonic::transport::Error| {
        StorageError::Refused(format!("the peer address {address:?} is not host:port: {error}"))
    };
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(refused)?;
    Ok(endpoint
        .http2_keep_alive_interval(limits::KEEPALIVE_INTERVAL)
        .keep_alive_timeout(limits::KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        // h2 counts these over the connection's whole life: each late answer to a cancelled heartbeat is
        // one, and after 1,024 the connection would end, even during a snapshot. Peers are trusted, so
        // there is no limit.
        .http2_max_local_error_reset_streams(None)
        // Every header literal: a tracer that joins late can decode all of them.
        .http2_header_table_size(0))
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
