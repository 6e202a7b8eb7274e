//! A TCP connection that travels as two streams of chunks, through a relay and around a broken link.
//!
//! Leaves out: the gRPC call that carries the chunks, and who may open a tunnel to where.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tonic::Status;

/// The header in which an admin client names the far end, by its peer address in the topology.
pub const ADDRESS_KEY: &str = "ringfort-tunnel-to";

/// The most bytes in one chunk.
pub const CHUNK_BYTES_MAX: usize = 32 * 1024;
/// The chunks that wait for the connection to the relay.
const CHUNKS_IN_FLIGHT: usize = 4;

/// What one end of a tunnel sends.
pub struct Chunks(mpsc::Receiver<Bytes>);

impl Stream for Chunks {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_recv(context)
    }
}

/// The caller's side. `call` sends the chunks to the relay, and returns those of the far end.
pub async fn open<Opening, Incoming>(
    call: impl FnOnce(Chunks) -> Opening,
) -> io::Result<DuplexStream>
where
    Opening: Future<Output = Result<Incoming, Status>>,
    Incoming: Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static,
{
    let (outgoing, queued) = queue();
    // Only as text: callers would take the relay's status, or its closed port, for the far end's.
    let refused = |status: Status| io::Error::other(format!("the relay: {}", status.message()));
    let incoming = call(queued).await.map_err(refused)?;
    let (near, far) = tokio::io::duplex(CHUNK_BYTES_MAX);
    tokio::spawn(splice(far, incoming, outgoing));
    Ok(near)
}

/// The relay's side. Returns what the far end sends, and drops `permit` when the tunnel ends.
pub fn relay(
    far_end: impl AsyncRead + AsyncWrite + Send + 'static,
    incoming: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static,
    permit: impl Send + 'static,
) -> Chunks {
    let (outgoing, queued) = queue();
    base::spawn(async move {
        splice(far_end, incoming, outgoing).await;
        drop(permit);
    });
    queued
}

fn queue() -> (mpsc::Sender<Bytes>, Chunks) {
    let (sender, receiver) = mpsc::channel(CHUNKS_IN_FLIGHT);
    (sender, Chunks(receiver))
}

/// Copies in both directions until either side ends.
async fn splice(
    connection: impl AsyncRead + AsyncWrite,
    mut incoming: impl Stream<Item = Result<Bytes, Status>> + Unpin,
    outgoing: mpsc::Sender<Bytes>,
) {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let receiving = async {
        while let Some(Ok(chunk)) = incoming.next().await
            && writer.write_all(&chunk).await.is_ok()
        {}
    };
    let sending = async {
        let mut buffer = BytesMut::new();
        while let Ok(room) = outgoing.reserve().await {
            buffer.reserve(CHUNK_BYTES_MAX);
            let Ok(1..) = reader.read_buf(&mut (&mut buffer).limit(CHUNK_BYTES_MAX)).await else {
                return;
            };
            room.send(buffer.split().freeze());
        }
    };
    tokio::select! {
        biased;
        () = receiving => {}
        () = sending => {}
        () = outgoing.closed() => {}
    }
}
