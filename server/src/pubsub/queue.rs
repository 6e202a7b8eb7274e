//! The published messages that wait for one node or machine, and the stream that carries them.
//!
//! Delivery is at most once: messages that do not fit the queue, or are in flight when a stream breaks, are lost, as on
//! Redis' cluster bus.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::Stream;
use proto::forward::PublishRequest;
use proto::forward::clients_client::ClientsClient;
use proto::forward::forward_client::ForwardClient;
use raft::{MachineName, NodeId, Peers};
use routing::PeerError;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

/// Bytes that may wait for one receiver. A single larger message is accepted if nothing else waits.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Bytes counted for each message in addition to its content.
const OVERHEAD_BYTES: usize = 128;

/// Messages that may wait for one receiver, at most as many as [`BYTES_MAX`] allows.
const MESSAGES_MAX: usize = BYTES_MAX / OVERHEAD_BYTES;

/// Pause after a stream failed. Messages wait meanwhile.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Who gets the messages of a queue.
#[derive(Debug)]
pub(super) enum Receiver {
    Node(NodeId),
    Machine(MachineName),
}

/// See the module's documentation. Cheap to clone.
#[derive(Clone)]
pub(super) struct Queue {
    messages: mpsc::Sender<PublishRequest>,
    bytes: Arc<AtomicUsize>,
}

fn size(message: &PublishRequest) -> usize {
    OVERHEAD_BYTES
        + message.channel.len()
        + message.message.len()
        + size_of_val(&*message.except_nodes)
}

impl Queue {
    /// A queue, and the task that sends its messages until it is dropped.
    pub(super) fn new(
        peers: Peers,
        receiver: Receiver,
    ) -> (Queue, impl Future<Output = ()> + Send) {
        let ((sender, messages), bytes) =
            (mpsc::channel(MESSAGES_MAX), Arc::<AtomicUsize>::default());
        let sending = Sending { messages, bytes: bytes.clone() };
        (Queue { messages: sender, bytes }, sending.run(peers, receiver))
    }

    pub(super) fn put(&self, message: PublishRequest) {
        let bytes = size(&message);
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let room = before == 0 || before + bytes <= BYTES_MAX;
        if !room || self.messages.try_send(message).is_err() {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            tracing::debug!("dropped a published message: the queue for another node is full");
        }
    }
}

/// The other end of a queue.
struct Sending {
    messages: mpsc::Receiver<PublishRequest>,
    bytes: Arc<AtomicUsize>,
}

impl Sending {
    async fn run(mut self, peers: Peers, receiver: Receiver) {
        while let Some(first) = self.next().await {
            let (sender, outgoing) = mpsc::channel(1);
            let stream = tokio_stream::once(first).chain(ReceiverStream::new(outgoing));
            let mut call = std::pin::pin!(call(&peers, &receiver, stream));
            let ended = tokio::select! {
                ended = &mut call => ended,
                () = self.pass_on(sender) => call.await,
            };
            let Err(why) = ended else { continue };
            tracing::debug!(?receiver, "the stream for published messages broke: {why}");
            tokio::time::sleep(RETRY_PAUSE).await;
            // A machine of 0.3.0. Its nodes have got these messages themselves.
            if matches!(why, PeerError::Call(status) if status.code() == tonic::Code::Unimplemented)
            {
                while !self.messages.is_empty() && self.next().await.is_some() {}
            }
        }
    }

    async fn next(&mut self) -> Option<PublishRequest> {
        let message = self.messages.recv().await?;
        self.bytes.fetch_sub(size(&message), Ordering::Relaxed);
        Some(message)
    }

    /// Ends with the queue, or with the stream.
    async fn pass_on(&mut self, stream: mpsc::Sender<PublishRequest>) {
        while let Ok(room) = stream.reserve().await
            && let Some(message) = self.next().await
        {
            room.send(message);
        }
    }
}

async fn call(
    peers: &Peers,
    receiver: &Receiver,
    messages: impl Stream<Item = PublishRequest> + Send + 'static,
) -> Result<(), PeerError> {
    match receiver {
        Receiver::Node(node) => {
            let mut client = ForwardClient::new(peers.channel(*node).ok_or(PeerError::NoAddress)?);
            client.publish(peers.identity().request(*node, messages)).await?
        }
        Receiver::Machine(name) => {
            let mut client = ClientsClient::new(peers.machine(name).ok_or(PeerError::NoAddress)?);
            client.publish(peers.identity().request(0, messages)).await?
        }
    };
    Ok(())
}
