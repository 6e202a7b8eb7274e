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

#[cfg(test)]
mod tests {
    use health::Process;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::Code;

    use super::*;
    use crate::pb::links_client::LinksClient;

    #[tokio::test]
    async fn a_tunnel_is_refused_to_a_stranger_and_to_an_unknown_process() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = LinksService::server(Hub::default(), Identity::new("c", 2).ok());
        let router = crate::peer_server().add_service(service);
        tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        let mut client = LinksClient::connect(format!("http://{address}")).await.unwrap();
        for (cluster, refusal) in [("other", Code::PermissionDenied), ("c", Code::NotFound)] {
            // A name is never taken for an address.
            let to = Some(probe::name(&Process::Machine(address.as_str().into())));
            let first = futures::stream::iter([pb::TunnelData { to, ..Default::default() }]);
            let request = Identity::new(cluster, 1).unwrap().request(2, first);
            assert_eq!(client.tunnel(request).await.unwrap_err().code(), refusal);
        }
    }
}
