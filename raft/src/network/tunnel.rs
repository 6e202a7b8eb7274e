//! A TCP connection through a third process, around a broken link.
//!
//! The relay only copies bytes. The two ends authenticate each other and check every call as on a direct connection. A
//! caller names a process and no address, so a relay connects only to the peer ports of its own cluster.

use std::io;

use bytes::{BufMut, BytesMut};
use health::Process;
use tls::Wire;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::channel::Class;
use super::limits::{
    CONNECT_TIMEOUT, KEEPALIVE_TIMEOUT, TUNNEL_CHUNK_BYTES, TUNNEL_CHUNKS_IN_FLIGHT,
};
use super::neighbor::Neighbor;
use super::{Health, probe};
use crate::pb::TunnelData;

/// Connects to the process `to` through `relay`.
pub(super) async fn open(relay: Neighbor, class: Class, to: Process) -> io::Result<DuplexStream> {
    let (outgoing, queued) = mpsc::channel(TUNNEL_CHUNKS_IN_FLIGHT);
    let first = TunnelData { to: Some(probe::name(&to)), ..TunnelData::default() };
    outgoing.try_send(first).expect("the channel is new");
    let (mut client, request) = relay.call(class, ReceiverStream::new(queued));
    let opened = timeout(KEEPALIVE_TIMEOUT, client.tunnel(request)).await?;
    // Only as text: callers would take the relay's status, or its closed port, for the far end's.
    let opened =
        opened.map_err(|status| io::Error::other(format!("the relay: {}", status.message())))?;
    let (near, far) = tokio::io::duplex(TUNNEL_CHUNK_BYTES);
    tokio::spawn(splice(far, opened.into_inner(), outgoing));
    Ok(near)
}

/// The relay's side. Returns what the far end sends.
pub(super) async fn serve(
    health: &Health,
    mut incoming: Streaming<TunnelData>,
) -> Result<ReceiverStream<TunnelData>, Status> {
    let to = incoming.message().await?.and_then(|first| first.to).map(probe::read_name);
    let address = to.and_then(|to| health.address_of(&to));
    let address = address.ok_or_else(|| Status::not_found("it does not know that process"))?;
    let permit = health
        .tunnel_permit()
        .ok_or_else(|| Status::resource_exhausted("it has too many tunnels"))?;
    let socket = Wire::Plain.open(&address, CONNECT_TIMEOUT).await?;
    let (outgoing, queued) = mpsc::channel(TUNNEL_CHUNKS_IN_FLIGHT);
    base::spawn(async move {
        splice(socket, incoming, outgoing).await;
        drop(permit);
    });
    Ok(ReceiverStream::new(queued))
}

/// Copies in both directions until either side ends.
async fn splice(
    connection: impl AsyncRead + AsyncWrite,
    mut incoming: Streaming<TunnelData>,
    outgoing: mpsc::Sender<TunnelData>,
) {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let receiving = async {
        while let Ok(Some(chunk)) = incoming.message().await
            && writer.write_all(&chunk.data).await.is_ok()
        {}
    };
    let sending = async {
        let mut buffer = BytesMut::new();
        while let Ok(room) = outgoing.reserve().await {
            buffer.reserve(TUNNEL_CHUNK_BYTES);
            let Ok(1..) = reader.read_buf(&mut (&mut buffer).limit(TUNNEL_CHUNK_BYTES)).await
            else {
                return;
            };
            room.send(TunnelData { to: None, data: buffer.split().freeze() });
        }
    };
    tokio::select! {
        biased;
        () = receiving => {}
        () = sending => {}
        () = outgoing.closed() => {}
    }
}
