//! The way to one node: within the process, on its machine's port, or on its own. Each call takes the best one.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};

use super::connections::Connections;
use super::hub::{Hub, Seat};
use super::machine_link::MachineLink;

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
