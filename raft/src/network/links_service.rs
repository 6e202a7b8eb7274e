//! The gRPC service that answers probes and opens tunnels, for the nodes of this cluster only.

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::{Hub, Identity, limits, probe, tunnel};
use crate::pb;
use crate::pb::links_server::{Links, LinksServer};

/// The service on one port.
pub(super) struct LinksService {
    hub: Hub,
    /// The node whose port it is. `None`: it is the machine's.
    node: Option<Identity>,
}

impl LinksService {
    pub(super) fn server(hub: Hub, node: Option<Identity>) -> LinksServer<LinksService> {
        LinksServer::new(LinksService { hub, node })
            .max_decoding_message_size(limits::SMALL_BYTES_MAX)
    }

    fn admit<T>(&self, request: Request<T>) -> Result<T, Status> {
        match &self.node {
            Some(node) => node.identify(&request).map(drop)?,
            None => self.hub.admit(&request)?,
        }
        Ok(request.into_inner())
    }
}

#[tonic::async_trait]
impl Links for LinksService {
    type ProbeStream = BoxStream<'static, Result<pb::ProbeReply, Status>>;
    type TunnelStream = BoxStream<'static, Result<pb::TunnelData, Status>>;

    async fn probe(
        &self,
        request: Request<Streaming<pb::ProbeRequest>>,
    ) -> Result<Response<Self::ProbeStream>, Status> {
        let (probes, health) = (self.admit(request)?, self.hub.health().clone());
        Ok(Response::new(probes.map_ok(move |probe| probe::answer(&health, probe)).boxed()))
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<pb::TunnelData>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let chunks = tunnel::serve(self.hub.health(), self.admit(request)?).await?;
        Ok(Response::new(chunks.map(Ok).boxed()))
    }
}
