//! An I/O thread's exchange of segments with the rest of the node.
//!
//! Segments leave together, with one wake-up of the batcher. Finished ones arrive in the thread's
//! inbox (`delivery`), from which a local task hands them out: that costs no system call.
//!
//! Each thread also checks which of its clients have disconnected (`hangups`).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use shard::Hangups;
use shard::ReplySink;
use shard::Segment;
use shard::Shard;
use shard::{Inbox, SegmentReceiver};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::turns::Turns;
use crate::clients::Client;
use crate::window::Window;

/// Long enough for a runtime to poll the kernel once.
const ONE_POLL: Duration = Duration::from_millis(1);

/// Socket events that a runtime processes in one poll.
const EVENTS_PER_POLL: usize = 1024;

/// With at most this many clients, a segment is submitted at once instead of waiting for those of others.
const FEW_CLIENTS: usize = 3;

enum ReplySlot {
    Free,
    Waiting(Option<Waker>),
    Finished(Box<Segment>),
}

/// A registered client.
struct RegisteredClient {
    client: Arc<Client>,
    /// [`Connections::checked_at`] when its command began; `None`: no command is in flight.
    in_flight_since: Option<Duration>,
}

/// One I/O thread's side of the exchange. During long work on its thread, another one continues with it.
pub struct Exchange {
    inbox: Arc<Inbox>,
    /// Segments on their way to the batcher.
    outgoing: Mutex<Vec<Box<Segment>>>,
    /// Wakes [`Exchange::send_outgoing`].
    outgoing_added: Notify,
    connections: Mutex<Connections>,
    /// For the chunks of long requests and replies.
    pub(super) chunks: Arc<Turns>,
    /// For long pipelines, and for reports on the server.
    pub(super) commands: Turns,
    pub(super) pipelines: Window,
}

/// The registered connections, by index.
#[derive(Default)]
struct Connections {
    reply_slots: Vec<ReplySlot>,
    clients: Vec<Option<RegisteredClient>>,
    free: Vec<usize>,
    /// [`raft::uptime`] at the last check for disconnected clients.
    checked_at: Duration,
}

impl Exchange {
    /// An exchange for the current I/O thread, whose [`Exchange::run`] must be spawned on it.
    pub fn new() -> Arc<Exchange> {
        let exchange = Exchange {
            inbox: Arc::default(),
            outgoing: Mutex::default(),
            outgoing_added: Notify::new(),
            connections: Mutex::default(),
            chunks: Arc::default(),
            commands: Turns::default(),
            pipelines: Window::of_pipelines(),
        };
        exchange.note_check(&mut exchange.connections.lock(), raft::uptime());
        Arc::new(exchange)
    }

    /// Registers a connection and returns its index.
    pub fn register(&self, client: Arc<Client>) -> usize {
        let registered = Some(RegisteredClient { client, in_flight_since: None });
        let mut connections = self.connections.lock();
        if let Some(index) = connections.free.pop() {
            connections.clients[index] = registered;
            return index;
        }
        connections.clients.push(registered);
        connections.reply_slots.push(ReplySlot::Free);
        connections.reply_slots.len() - 1
    }

    /// Removes a connection. It must not wait for a segment.
    pub fn unregister(&self, index: usize) {
        let mut connections = self.connections.lock();
        connections.reply_slots[index] = ReplySlot::Free;
        connections.clients[index] = None;
        self.inbox.hangups.remove(index as u64);
        connections.free.push(index);
    }

    /// Notes whether a command of this connection's client is in flight.
    pub fn set_in_flight(&self, index: usize, in_flight: bool) {
        let Connections { clients, checked_at, .. } = &mut *self.connections.lock();
        if let Some(registered) = &mut clients[index] {
            registered.in_flight_since = in_flight.then_some(*checked_at);
        }
    }

    /// Whether this connection's client disconnected while its command waited. If this thread was
    /// stalled, waits for the next check.
    pub async fn has_hung_up(&self, index: usize) -> bool {
        while !self.inbox.hangups.is_recent(raft::uptime()) {
            sleep(ONE_POLL).await;
        }
        self.inbox.hangups.contains(index as u64)
    }

    /// Checks several times a second which clients have disconnected, for as long as the thread
    /// lives.
    pub async fn watch_hangups(self: Arc<Exchange>) {
        loop {
            base::tick(Hangups::CHECK_INTERVAL).await;
            let (checked_at, clients) = {
                let connections = self.connections.lock();
                (connections.checked_at, connections.clients.len())
            };
            let was_stalled = raft::uptime().saturating_sub(checked_at) > Hangups::LONG_WAIT;
            if was_stalled {
                // Wait until the runtime has processed all pending socket events.
                for _ in 0..1 + clients / EVENTS_PER_POLL {
                    sleep(ONE_POLL).await;
                }
            }
            self.note_hangups(raft::uptime(), was_stalled);
        }
    }

    /// Notes the clients that disconnected during a long wait. `all`: check every client, since
    /// this thread was stalled and their commands may still be in the sockets.
    fn note_hangups(&self, now: Duration, all: bool) {
        // The command may have begun up to one interval later than noted.
        let long = Hangups::LONG_WAIT + Hangups::CHECK_INTERVAL;
        let mut connections = self.connections.lock();
        for (index, registered) in connections.clients.iter().enumerate() {
            let Some(RegisteredClient { client, in_flight_since }) = registered else { continue };
            let waits = in_flight_since.is_some_and(|since| now.saturating_sub(since) > long);
            if (all || waits) && client.has_left() {
                self.inbox.hangups.add(index as u64);
            }
        }
        self.note_check(&mut connections, now);
    }

    fn note_check(&self, connections: &mut Connections, now: Duration) {
        connections.checked_at = now;
        self.inbox.hangups.checked(now);
    }

    /// Prepares a connection for [`Exchange::finished`], and returns the receiver to put into the
    /// segment.
    pub fn return_to(&self, index: usize) -> SegmentReceiver {
        self.connections.lock().reply_slots[index] = ReplySlot::Waiting(None);
        SegmentReceiver::Connection { inbox: self.inbox.clone(), index }
    }

    /// Waits for the connection's finished segment.
    pub async fn finished(&self, index: usize) -> Box<Segment> {
        poll_fn(|context| {
            let slot = &mut self.connections.lock().reply_slots[index];
            match std::mem::replace(slot, ReplySlot::Free) {
                ReplySlot::Finished(segment) => Poll::Ready(segment),
                ReplySlot::Waiting(_) | ReplySlot::Free => {
                    *slot = ReplySlot::Waiting(Some(context.waker().clone()));
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Sends a segment to the batcher, together with those of the other connections that are ready
    /// now. This costs one wake-up of another thread for all, and makes a larger batch.
    pub fn submit(&self, segment: Box<Segment>) {
        self.outgoing.lock().push(segment);
        self.outgoing_added.notify_one();
    }

    /// Sends the submitted segments to the batcher, for as long as the thread lives. Being woken
    /// after the tasks that are already ready, it runs after all of them.
    pub async fn send_outgoing(self: Arc<Exchange>, shard: Arc<Shard>) {
        loop {
            self.outgoing_added.notified().await;
            if self.outgoing.lock().is_empty() {
                continue;
            }
            // Yield once so that other ready connections join this batch: an entry costs about the
            // same for one segment as for many.
            tokio::task::yield_now().await;
            shard.submit(self.outgoing.lock().drain(..));
        }
    }

    fn has_many_clients(&self) -> bool {
        let connections = self.connections.lock();
        connections.clients.len() - connections.free.len() > FEW_CLIENTS
    }

    /// Hands out finished segments, for as long as the thread lives.
    pub async fn run(self: Arc<Exchange>) {
        let mut finished = Vec::new();
        loop {
            self.inbox.take(&mut finished).await;
            let slots = &mut self.connections.lock().reply_slots;
            for (index, segment) in finished.drain(..) {
                if let ReplySlot::Waiting(Some(waker)) =
                    std::mem::replace(&mut slots[index], ReplySlot::Finished(segment))
                {
                    waker.wake();
                }
            }
        }
    }
}

/// For a connection: its thread's exchange, and its index there.
pub struct ConnectionReplySink(pub Arc<Exchange>, pub usize);

impl ReplySink for ConnectionReplySink {
    fn promise(&self) -> (SegmentReceiver, impl Future<Output = Option<Box<Segment>>>) {
        let ConnectionReplySink(exchange, index) = self;
        (exchange.return_to(*index), async { Some(exchange.finished(*index).await) })
    }

    fn submit(&self, shard: &Shard, segment: Box<Segment>) {
        match self.0.has_many_clients() {
            true => self.0.submit(segment),
            false => shard.submit([segment]),
        }
    }

    fn set_in_flight(&self, in_flight: bool) {
        self.0.set_in_flight(self.1, in_flight);
    }

    async fn has_hung_up(&self) -> bool {
        self.0.has_hung_up(self.1).await
    }
}
