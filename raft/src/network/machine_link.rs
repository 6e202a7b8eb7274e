//! The connections to another machine's port, and whether that port carries the calls for its nodes.
//!
//! A machine of 0.3.0 does not, and may be upgraded or downgraded at any time. So every failure asks it again.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use health::Process;
use parking_lot::Mutex;
use tls::{ExpectedPeer, Wire};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderValue};
use tonic::codegen::{Service, StdError};
use tonic::{Code, Request, Status};

use super::channel::{Class, Sent};
use super::connections::Connections;
use super::heartbeat_stream::HeartbeatQueue;
use super::hub::{MACHINE_KEY, MachineName, PORT_KEY};
use super::port::CARRIED_KEY;
use super::{limits, stamp};
use crate::pb;
use crate::pb::hub_client::HubClient;

/// See the module's documentation.
pub(super) struct MachineLink {
    id: HeaderValue,
    pub(super) process: Process,
    cluster: String,
    pub(super) connections: Connections,
    knowledge: Mutex<Knowledge>,
    pub(super) heartbeats: HeartbeatQueue,
}

#[derive(Default)]
struct Knowledge {
    way: Way,
    /// Closes when the machine has answered, or failed to.
    question: Option<watch::Receiver<()>>,
}

/// How the machine's nodes are called.
#[derive(Default, PartialEq, Eq)]
enum Way {
    #[default]
    Unknown,
    /// On the machine's port, except for these peer ports.
    Carried(Vec<u32>),
    OwnPorts,
}

impl MachineLink {
    /// `None`: the name is invalid. Must be called on the runtime that is to carry the connections.
    pub(super) fn new(name: &MachineName, cluster: &str, wire: Wire) -> Option<Arc<MachineLink>> {
        let whom = ExpectedPeer::Machine(cluster.to_owned());
        Some(Arc::new(MachineLink {
            id: name.id.parse().ok()?,
            process: Process::Machine(name.id.as_str().into()),
            cluster: cluster.to_owned(),
            connections: Connections::new(&name.address, wire, whom).ok()?,
            knowledge: Mutex::default(),
            heartbeats: HeartbeatQueue::default(),
        }))
    }

    pub(super) fn close_if_unused(&self) {
        self.connections.close_if_unused();
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.connections.runtime
    }

    /// Whether the machine's port carries the calls for this peer port. `false` also if the machine does not answer.
    pub(super) async fn carries(self: &Arc<MachineLink>, port: u16) -> bool {
        if self.knowledge.lock().way == Way::Unknown {
            // It never changes, only closes.
            let _ = self.ask().changed().await;
        }
        match &self.knowledge.lock().way {
            Way::Carried(but) => !but.contains(&port.into()),
            // The node's own port is behind the same broken link.
            Way::Unknown | Way::OwnPorts => self.connections.is_relayed(),
        }
    }

    fn ask(self: &Arc<MachineLink>) -> watch::Receiver<()> {
        let mut knowledge = self.knowledge.lock();
        if let Some(open) = knowledge.question.as_ref().filter(|it| it.has_changed().is_ok()) {
            return open.clone();
        }
        let ((open, question), link) = (watch::channel(()), Arc::clone(self));
        // In a task of its own, since its caller may give up before a distant machine answers.
        self.runtime().spawn(async move {
            let (mut client, request) = link.call_hub(pb::PortsRequest {});
            match tokio::time::timeout(limits::KEEPALIVE_TIMEOUT, client.ports(request)).await {
                Ok(Ok(ports)) => {
                    link.knowledge.lock().way = Way::Carried(ports.into_inner().foreign)
                }
                Ok(Err(status)) => link.hub_failed(&status),
                Err(_) => {}
            }
            drop(open);
        });
        knowledge.question.insert(question).clone()
    }

    /// A client and a request for the machine itself.
    pub(super) fn call_hub<T>(
        &self,
        message: T,
    ) -> (HubClient<tonic::transport::Channel>, Request<T>) {
        (HubClient::new(self.connections.of(Class::Urgent)), self.request(message))
    }

    /// A request from this machine itself. No node has the id 0, so only a certificate for all nodes may claim it.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let from = pb::Stamp {
            cluster: Some(self.cluster.clone()),
            from: Some(0),
            ..pb::Stamp::default()
        };
        stamp::write(&from, request.metadata_mut());
        request.metadata_mut().as_mut().insert(MACHINE_KEY, self.id.clone());
        request
    }

    pub(super) fn hub_failed(&self, status: &Status) {
        let way = &mut self.knowledge.lock().way;
        if status.code() == Code::Unimplemented {
            *way = Way::OwnPorts;
        } else if *way != Way::OwnPorts {
            *way = Way::Unknown;
        }
    }

    /// Calls the node of a peer port.
    pub(super) async fn send(
        &self,
        port: u16,
        class: Class,
        mut request: http::Request<Body>,
    ) -> Sent {
        request.headers_mut().insert(MACHINE_KEY, self.id.clone());
        request.headers_mut().insert(PORT_KEY, port.into());
        let sent = match self.connections.send(class, request).await {
            Ok(response) if response.headers().contains_key(CARRIED_KEY) => return Ok(response),
            // Not as it is: callers would take a machine of 0.3.0 for a node that lacks the call.
            Ok(_) => Ok(Status::unavailable("the machine does not run this node").into_http()),
            failed => failed,
        };
        self.knowledge.lock().way = Way::Unknown;
        sent
    }

    /// Learns from a call to a node's own port.
    pub(super) fn note_own_port(self: &Arc<MachineLink>, sent: &Sent) {
        let mut knowledge = self.knowledge.lock();
        match (sent, &knowledge.way) {
            (Ok(_), Way::Unknown) => knowledge.way = Way::OwnPorts,
            (Err(_), _) => knowledge.way = Way::Unknown,
            (Ok(_), _) => {}
        }
        drop(knowledge);
        if sent.as_ref().is_ok_and(|response| response.headers().contains_key(CARRIED_KEY)) {
            self.ask();
        }
    }
}

/// What a gRPC client needs to call a machine itself. Cheap to clone.
#[derive(Clone)]
pub struct MachineChannel(pub(super) Arc<MachineLink>);

impl Service<http::Request<Body>> for MachineChannel {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Sent>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let link = Arc::clone(&self.0);
        request.headers_mut().insert(MACHINE_KEY, link.id.clone());
        Box::pin(async move { link.connections.send(Class::Other, request).await })
    }
}
