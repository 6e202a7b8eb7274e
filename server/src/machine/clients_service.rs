//! What the cluster's nodes ask of a machine for its clients, whichever of its nodes has them.

use std::sync::Arc;

use cluster::fleet::GATEWAY_SHARD;
use proto::forward::clients_server::{Clients, ClientsServer};
use proto::forward::{AwaitUsersRequest, AwaitUsersResponse, ConfigureRequest, ConfigureResponse};
use routing::LocalClients;
use tonic::{Request, Response, Status};

use crate::node::Host;
use crate::node::host::Hosted;

/// The gRPC service.
pub(super) struct Service(Arc<Host>);

pub(super) fn service(host: Arc<Host>) -> ClientsServer<Service> {
    ClientsServer::new(Service(host)).max_decoding_message_size(shard::MESSAGE_BYTES_MAX)
}

#[tonic::async_trait]
impl Clients for Service {
    async fn await_users(
        &self,
        request: Request<AwaitUsersRequest>,
    ) -> Result<Response<AwaitUsersResponse>, Status> {
        self.0.hub.admit(&request)?;
        // This needs no timeout, since the caller has one.
        self.0.wait_for_users(request.get_ref().epoch).await;
        Ok(Response::new(AwaitUsersResponse {}))
    }

    async fn configure(
        &self,
        request: Request<ConfigureRequest>,
    ) -> Result<Response<ConfigureResponse>, Status> {
        self.0.hub.admit(&request)?;
        let settings: Vec<&[u8]> =
            request.get_ref().settings.iter().map(|word| &word[..]).collect();
        let gateway = self.0.nodes().get(&GATEWAY_SHARD).and_then(Hosted::node);
        if let Some(Err(resp::Reply::Error(why))) = gateway.map(|node| node.configure(&settings)) {
            tracing::warn!("the gateway lacks a setting that a client has changed: {why}");
        }
        Ok(Response::new(ConfigureResponse::default()))
    }
}
