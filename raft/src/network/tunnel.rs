//! The calls that open a tunnel ([`tls::tunnel`]) through a third process, around a broken link.
//!
//! The relay only copies bytes. The two ends authenticate each other and check every call as on a direct connection. A
//! relay looks the far end up among its peers, so it connects only to the peer ports of its own cluster.

use std::io;

use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use health::Process;
use tls::Wire;
use tokio::io::DuplexStream;
use tokio::time::timeout;
use tonic::{Request, Status, Streaming};

use super::channel::Class;
use super::limits::{CONNECT_TIMEOUT, KEEPALIVE_TIMEOUT, SMALL_BYTES_MAX};
use super::neighbor::Neighbor;
use super::{Hub, probe};
use crate::pb::TunnelData;

const _: () = assert!(tls::tunnel::CHUNK_BYTES_MAX < SMALL_BYTES_MAX, "a chunk fits a message");

/// Connects to the process `to` through `relay`.
pub(super) async fn open(relay: Neighbor, class: Class, to: Process) -> io::Result<DuplexStream> {
    let first = TunnelData { to: Some(probe::name(&to)), ..TunnelData::default() };
    let opening = tls::tunnel::open(|chunks| {
        let (mut client, request) =
            relay.call(class, stream::iter([first]).chain(messages(chunks)));
        async move { Ok(client.tunnel(request).await?.into_inner().map_ok(|it| it.data)) }
    });
    timeout(KEEPALIVE_TIMEOUT, opening).await?
}

/// The relay's side. Returns what the far end sends.
pub(super) async fn serve(
    hub: &Hub,
    request: Request<Streaming<TunnelData>>,
) -> Result<impl Stream<Item = TunnelData> + use<>, Status> {
    let named = request.metadata().get(tls::tunnel::ADDRESS_KEY);
    let named = named.map(|address| address.to_str().unwrap_or_default().to_owned());
    let (mut incoming, health) = (request.into_inner(), hub.health());
    let (address, permit) = match named {
        Some(address) => {
            expect_reachable(hub, &address)?;
            (address, health.admin_tunnel_permit())
        }
        None => {
            let to = incoming.message().await?.and_then(|first| first.to).map(probe::read_name);
            let address = to.and_then(|to| health.address_of(&to)).ok_or_else(unknown_process)?;
            (address, health.tunnel_permit())
        }
    };
    let permit = permit.ok_or_else(|| Status::resource_exhausted("it has too many tunnels"))?;
    let socket = Wire::Plain.open(&address, CONNECT_TIMEOUT).await?;
    Ok(messages(tls::tunnel::relay(socket, incoming.map_ok(|it| it.data), permit)))
}

/// An admin client has no failure detector, and asks for a tunnel to every node that does not answer. This process'
/// verdict spares it a second timeout for a dead one, and a tunnel over the very link that is broken.
fn expect_reachable(hub: &Hub, address: &str) -> Result<(), Status> {
    let process = hub.process_at(address).ok_or_else(unknown_process)?;
    match hub.health().detector().status(&process) {
        Some(status) if !status.is_reachable || status.relay.is_some() => {
            Err(Status::unavailable("it does not reach that process directly"))
        }
        _ => Ok(()),
    }
}

fn unknown_process() -> Status {
    Status::not_found("it does not know that process")
}

fn messages(chunks: tls::tunnel::Chunks) -> impl Stream<Item = TunnelData> {
    chunks.map(|data| TunnelData { to: None, data })
}
