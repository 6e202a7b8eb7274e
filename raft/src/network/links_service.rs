//! The gRPC service that answers probes and opens tunnels, for the members of this cluster only.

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

    fn admit_node<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match &self.node {
            Some(node) => node.identify(request).map(drop),
            None => self.hub.admit(request),
        }
    }

    /// Whether the caller may administer this node's cluster, and names the far end of a tunnel as such a client does.
    fn is_admin<T>(&self, request: &Request<T>) -> bool {
        let peer = request.extensions().get::<tls::Peer>();
        let certificate = peer.and_then(|peer| peer.certificate.as_ref());
        let is_member = |node: &Identity| certificate.is_none_or(|it| it.is_member(node.cluster()));
        request.metadata().contains_key(tls::tunnel::ADDRESS_KEY)
            && self.node.as_ref().is_some_and(is_member)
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
        self.admit_node(&request)?;
        let (probes, health) = (request.into_inner(), self.hub.health().clone());
        Ok(Response::new(probes.map_ok(move |probe| probe::answer(&health, probe)).boxed()))
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<pb::TunnelData>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        if !self.is_admin(&request) {
            self.admit_node(&request)?;
        }
        let chunks = tunnel::serve(&self.hub, request).await?;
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
        // Something listens there, but it is no peer.
        let mut request = Request::new(futures::stream::empty());
        request.metadata_mut().insert(tls::tunnel::ADDRESS_KEY, address.parse().unwrap());
        assert_eq!(client.tunnel(request).await.unwrap_err().code(), Code::NotFound);
    }
}
