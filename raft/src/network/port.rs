//! A node's gRPC services, for callers from anywhere: its own port, its machine's, or another node of its process.
//!
//! A call ends with the node. Its connection may go on, and must not keep the node's data or its folder in use.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use base::Supervisor;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::service::Routes;

use super::Groups;

/// In an answer: the machine's port carries the calls for this node.
pub(super) const CARRIED_KEY: &str = "ringfort-carried";

/// See the module's documentation.
pub struct Port {
    pub(super) routes: Routes,
    pub(super) groups: Groups,
    pub(super) owner: Supervisor,
    pub(super) is_carried: bool,
}

/// Calls a [`Port`] for as long as that exists.
#[derive(Clone, Default)]
pub struct PortService(pub(super) Weak<Port>);

impl Port {
    /// For the server of the node's own port.
    pub fn service(self: &Arc<Port>) -> PortService {
        PortService(Arc::downgrade(self))
    }
}

impl PortService {
    pub(super) fn answer(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        let Some(port) = self.0.upgrade() else {
            return std::future::ready(not_running().into_http()).boxed();
        };
        let (mut stopping, is_carried) = (port.owner.stopping().boxed(), port.is_carried);
        // It is always ready.
        let mut routes = port.routes.clone();
        let answering = port.owner.scope(async move { routes.call(request).await });
        Box::pin(async move {
            let mut response = tokio::select! {
                biased;
                () = &mut stopping => return not_running().into_http(),
                Ok(response) = answering => response,
            };
            if is_carried {
                mark_carried(&mut response);
            }
            response.map(|body| Body::new(UntilStopped { body, stopping }))
        })
    }
}

impl Service<http::Request<Body>> for PortService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.answer(request).map(Ok).boxed()
    }
}

pub(super) fn mark_carried(response: &mut http::Response<Body>) {
    response.headers_mut().insert(CARRIED_KEY, http::HeaderValue::from_static("1"));
}

pub(super) fn not_running() -> Status {
    Status::unavailable("the node does not run")
}

/// The body of an answer, which breaks off when its node stops.
struct UntilStopped {
    body: Body,
    stopping: BoxFuture<'static, ()>,
}

impl http_body::Body for UntilStopped {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.stopping.poll_unpin(context).is_pending() {
            return Pin::new(&mut self.body).poll_frame(context);
        }
        (self.body, self.stopping) = (Body::empty(), std::future::pending().boxed());
        let mut trailers = http::HeaderMap::new();
        Poll::Ready(Some(
            not_running().add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
        ))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
