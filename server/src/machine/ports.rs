//! A machine's own two ports: one for other machines, their nodes and `ringfort admin`, and one for HTTP.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use cluster::HTTP_PORT_OFFSET;
use cluster::admin::proto::machine_service_server::MachineServiceServer;
use cluster::machine::MACHINE_PORT_OFFSET;
use futures::TryStreamExt;
use raft::MachineName;
use tonic::service::Routes;

use super::error::MachineError;
use super::{Machine, clients_service, founding};
use crate::{http, listener};

/// From the first port for clients to the machine's HTTP port, which is just below that of its first replica.
const MACHINE_HTTP_PORT_OFFSET: u16 = HTTP_PORT_OFFSET - 1;

/// The bound ports.
pub(super) struct Sockets {
    peers: TcpListener,
    http: Option<TcpListener>,
}

impl Machine {
    pub(super) fn bind(&self) -> Result<Sockets, MachineError> {
        let listen = |offset| {
            let at =
                SocketAddr::new(self.identity.listen, self.identity.address.higher(offset).port);
            listener::listen(listener::available(at, listener::has_ipv6()))
                .map_err(|error| MachineError::System(format!("listen on {at}"), error))
        };
        let peers = listen(MACHINE_PORT_OFFSET)?;
        // 0.3.0 did not need this port, so another program may have it.
        let http = listen(MACHINE_HTTP_PORT_OFFSET);
        let http = http
            .inspect_err(|why| tracing::warn!("{why}: only the replicas' own ports serve HTTP"))
            .ok();
        Ok(Sockets { peers, http })
    }

    /// Serves them until the process ends.
    pub(super) fn serve(self: &Arc<Machine>, sockets: Sockets) -> Result<(), MachineError> {
        let cannot = |error| MachineError::System("serve the machine's ports".into(), error);
        let (hub, wire) = (&self.host.hub, &self.identity.wire);
        let address = self.identity.address.higher(MACHINE_PORT_OFFSET).to_string();
        hub.become_machine(MachineName { id: self.description().id, address }, wire.clone());
        let routes = Routes::new(MachineServiceServer::new(founding::Service::new(self.clone())));
        let routes = routes.add_service(crate::post_service::of_machine(self.host.clone()));
        let service = hub.service(routes.add_service(clients_service::service(self.host.clone())));
        if let Some(socket) = sockets.http {
            self.host
                .threads
                .probes()
                .map_err(cannot)?
                .spawn(http::serve_machine(self.host.clone(), socket));
        }
        let _on_raft_runtime = self.nodes.runtime.enter();
        let socket = tokio::net::TcpListener::from_std(sockets.peers).map_err(cannot)?;
        let incoming = wire
            .incoming(socket, self.identity.cluster_id.as_deref())
            .map_ok(tls::PeerStream::coalescing);
        tokio::spawn(raft::peer_server().serve_with_incoming(service, incoming));
        Ok(())
    }
}
