//! The way to one node: within the process, on its machine's port, or on its own. Each call takes the best one.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tls::{ExpectedPeer, Wire};
use tokio::runtime::Handle;
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::transport::Endpoint;

use super::hub::{Hub, Seat};
use super::limits;
use super::machine_link::MachineLink;
use crate::{StorageError, StorageResult};

pub(super) type Sent = Result<http::Response<Body>, StdError>;

/// What a call is. That decides behind which others it may wait in a socket's buffer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Class {
    /// Heartbeats, votes and transfers of leadership, which are late after a fraction of a second.
    Urgent,
    Entries,
    Snapshots,
    /// Other services than Raft's.
    Other,
}

/// Three connections to one port. Each connects when it is first used, and again when it is broken.
pub(super) struct Connections {
    endpoint: Endpoint,
    wire: Wire,
    whom: ExpectedPeer,
    channels: Mutex<[Option<tonic::transport::Channel>; 3]>,
    was_used: AtomicBool,
    /// It carries the connections, whichever thread first uses them.
    pub(super) runtime: Handle,
}

impl Connections {
    pub(super) fn new(address: &str, wire: Wire, whom: ExpectedPeer) -> StorageResult<Connections> {
        let (endpoint, runtime) = (endpoint(address)?, Handle::current());
        let (channels, was_used) = Default::default();
        Ok(Connections { endpoint, wire, whom, channels, was_used, runtime })
    }

    /// Lets each connection end with its last stream, unless a call has begun since the last time.
    pub(super) fn close_if_unused(&self) {
        if !self.was_used.swap(false, Ordering::Relaxed) {
            *self.channels.lock() = Default::default();
        }
    }

    pub(super) fn of(&self, class: Class) -> tonic::transport::Channel {
        let index = match (class, &self.whom) {
            (Class::Urgent, _) => 0,
            // Between machines, entries and forwarded requests share a write.
            (Class::Other, _) | (Class::Entries, ExpectedPeer::Machine(_)) => 1,
            (Class::Entries | Class::Snapshots, _) => 2,
        };
        let new = || {
            let _entered = self.runtime.enter();
            self.wire.channel(&self.endpoint, self.whom.clone(), limits::CONNECT_TIMEOUT)
        };
        self.was_used.store(true, Ordering::Relaxed);
        self.channels.lock()[index].get_or_insert_with(new).clone()
    }

    pub(super) async fn send(&self, class: Class, request: http::Request<Body>) -> Sent {
        let mut channel = self.of(class);
        poll_fn(|context| channel.poll_ready(context)).await?;
        Ok(channel.call(request).await?)
    }
}

/// A node's address, and how to get there.
pub(super) struct Route {
    pub(super) address: String,
    pub(super) hub: Hub,
    pub(super) own_port: Connections,
}

/// What a gRPC client needs to call a node. Cheap to clone.
#[derive(Clone)]
pub struct Channel {
    pub(super) route: Arc<Route>,
    pub(super) class: Class,
}

impl Channel {
    /// The link to the node's machine and its peer port there, if that link carries its calls.
    pub(super) async fn machine_link(&self) -> Option<(Arc<MachineLink>, u16)> {
        let Seat::There(link, port) = self.route.hub.seat(&self.route.address)? else {
            return None;
        };
        link.carries(port).await.then_some((link, port))
    }

    async fn send(self, request: http::Request<Body>) -> Sent {
        let Route { address, hub, own_port } = &*self.route;
        match hub.seat(address) {
            None => own_port.send(self.class, request).await,
            Some(Seat::Here(port)) => Ok(hub.port(port).answer(request).await),
            Some(Seat::There(link, port)) if link.carries(port).await => {
                link.send(port, self.class, request).await
            }
            Some(Seat::There(link, _)) => {
                let sent = own_port.send(self.class, request).await;
                link.note_own_port(&sent);
                sent
            }
        }
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Sent>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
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
