//! Sends published messages to the other nodes of the cluster.
//!
//! There is one stream per node, opened on demand. Delivery is at most once: messages that do not
//! fit the queue, or are in flight when a stream breaks, are lost, as on Redis' cluster bus.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::forward::PublishRequest;
use proto::forward::forward_client::ForwardClient;
use raft::{Identity, NodeId, Peers};
use routing::PeerError;
use shard::MESSAGE_BYTES_MAX;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::Kind;
use crate::process::Tasks;

/// Bytes that may wait for one node. A single larger message is accepted if nothing else waits.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Bytes counted for each message in addition to its content.
const OVERHEAD_BYTES: usize = 128;

/// Messages that may wait for one node, at most as many as [`BYTES_MAX`] allows.
const MESSAGES_MAX: usize = BYTES_MAX / OVERHEAD_BYTES;

/// Pause after a stream failed. Messages wait meanwhile.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The streams to other nodes.
pub struct ClusterBroadcast {
    identity: Identity,
    peers: Peers,
    tasks: Tasks,
    by_node: Mutex<HashMap<NodeId, Queue>>,
}

/// The messages that wait for one node.
#[derive(Clone)]
struct Queue {
    messages: mpsc::Sender<PublishRequest>,
    bytes: Arc<AtomicUsize>,
}

impl ClusterBroadcast {
    /// Streams from the node `identity` to `peers`.
    pub fn new(identity: Identity, peers: Peers, tasks: Tasks) -> ClusterBroadcast {
        ClusterBroadcast { identity, peers, tasks, by_node: Mutex::default() }
    }

    /// Queues a message for other nodes.
    pub fn publish(
        &self,
        to: impl Iterator<Item = NodeId>,
        kind: Kind,
        channel: &[u8],
        message: &[u8],
    ) {
        let request = PublishRequest {
            channel: channel.to_vec().into(),
            message: message.to_vec().into(),
            shard: kind == Kind::Shard,
        };
        for node in to {
            self.queue(node).put(request.clone());
        }
    }

    fn queue(&self, node: NodeId) -> Queue {
        let mut by_node = self.by_node.lock();
        let start = || {
            let (sender, messages) = mpsc::channel(MESSAGES_MAX);
            let queue = Queue { messages: sender, bytes: Arc::default() };
            let queue_sender = QueueSender {
                identity: self.identity.clone(),
                peers: self.peers.clone(),
                node,
                bytes: Arc::clone(&queue.bytes),
            };
            self.tasks.spawn(queue_sender.run(messages));
            queue
        };
        by_node.entry(node).or_insert_with(start).clone()
    }
}

fn size(message: &PublishRequest) -> usize {
    OVERHEAD_BYTES + message.channel.len() + message.message.len()
}

impl Queue {
    fn put(&self, message: PublishRequest) {
        let bytes = size(&message);
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let room = before == 0 || before + bytes <= BYTES_MAX;
        if !room || self.messages.try_send(message).is_err() {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            tracing::debug!("dropped a published message: the queue for another node is full");
        }
    }
}

/// The task that sends one queue's messages.
struct QueueSender {
    identity: Identity,
    peers: Peers,
    node: NodeId,
    bytes: Arc<AtomicUsize>,
}

impl QueueSender {
    async fn run(self, mut messages: mpsc::Receiver<PublishRequest>) {
        while let Some(first) = messages.recv().await {
            if let Err(why) = self.send_all(first, &mut messages).await {
                tracing::debug!(node = self.node, "the stream for published messages broke: {why}");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Sends messages until the stream breaks.
    async fn send_all(
        &self,
        first: PublishRequest,
        messages: &mut mpsc::Receiver<PublishRequest>,
    ) -> Result<(), PeerError> {
        self.bytes.fetch_sub(size(&first), Ordering::Relaxed);
        let channel = self.peers.channel(self.node).ok_or(PeerError::NoAddress)?;
        let mut client = ForwardClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let (sender, outgoing) = mpsc::channel(1);
        let stream = tokio_stream::once(first).chain(ReceiverStream::new(outgoing));
        let mut call = std::pin::pin!(client.publish(self.identity.request(self.node, stream)));
        loop {
            tokio::select! {
                ended = &mut call => {
                    return ended.map(|_| ()).map_err(PeerError::Call);
                }
                room = sender.reserve() => {
                    let room = room.map_err(|_| tonic::Status::unavailable("the stream ended"))?;
                    tokio::select! {
                        ended = &mut call => {
                            return ended.map(|_| ()).map_err(PeerError::Call);
                        }
                        message = messages.recv() => match message {
                            Some(message) => {
                                self.bytes.fetch_sub(size(&message), Ordering::Relaxed);
                                room.send(message);
                            }
                            None => return Ok(()),
                        },
                    }
                }
            }
        }
    }
}
