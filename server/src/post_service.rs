//! The gRPC service by which other processes reach this one's clients. Decision 0047.

use std::sync::{Arc, Weak};

use futures::stream::BoxStream;
use proto::post::post_server::{Post, PostServer};
use proto::post::question::About;
use proto::post::{Answer, Parcel, Question, Receipt};
use tonic::{Request, Response, Status, Streaming};

use crate::commands::{self, figures};
use crate::node::{Host, Node};

/// See the module's documentation.
pub enum Service {
    /// On a machine's own port.
    Machine(Arc<Host>),
    /// On a node's peer port.
    Node(Weak<Node>),
}

/// The service for a machine's own port.
pub fn of_machine(host: Arc<Host>) -> PostServer<Service> {
    PostServer::new(Service::Machine(host)).max_decoding_message_size(shard::MESSAGE_BYTES_MAX)
}

/// The service for a node's peer port.
pub fn of_node(node: &Arc<Node>) -> PostServer<Service> {
    PostServer::new(Service::Node(Arc::downgrade(node)))
        .max_decoding_message_size(shard::MESSAGE_BYTES_MAX)
}

impl Service {
    /// The process and its nodes, if the caller is a node of its cluster.
    fn admit<T>(&self, request: &Request<T>) -> Result<(Arc<Host>, Vec<Arc<Node>>), Status> {
        match self {
            Service::Machine(host) => {
                host.hub.admit(request).map(|()| (host.clone(), host.running()))
            }
            Service::Node(node) => {
                let node =
                    node.upgrade().ok_or_else(|| Status::unavailable("the node is stopping"))?;
                node.router.admit_for_clients(request)?;
                match node.host.is_machine() {
                    true => Err(Status::already_exists("the node's machine has its clients")),
                    false => Ok((node.host.clone(), vec![node])),
                }
            }
        }
    }
}

#[tonic::async_trait]
impl Post for Service {
    type DeliverStream = BoxStream<'static, Result<Receipt, Status>>;

    async fn deliver(
        &self,
        request: Request<Streaming<Parcel>>,
    ) -> Result<Response<Self::DeliverStream>, Status> {
        let (host, _) = self.admit(&request)?;
        Ok(Response::new(host.post.receive(request.into_inner())))
    }

    async fn ask(&self, request: Request<Question>) -> Result<Response<Answer>, Status> {
        let ((_, nodes), mut answer) = (self.admit(&request)?, Answer::default());
        let each = nodes.iter().map(Arc::as_ref);
        match request.into_inner().about.ok_or_else(|| Status::unimplemented("a newer question"))? {
            About::Command(it) => {
                answer.replies = each.filter_map(|node| commands::run_for_peer(node, &it)).collect()
            }
            About::Figures(with_commands) => {
                answer.figures = figures::of_process(&nodes, with_commands)
            }
            About::Replication(_) => {
                answer.replication = each.filter_map(commands::of_leader).collect()
            }
            About::Redirect(id) => answer.has_client = commands::take_redirect(&nodes, id).await,
        }
        Ok(Response::new(answer))
    }
}
