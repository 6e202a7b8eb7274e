//! What apply tells this node's clients: which keys changed, for those that cache them, keyspace
//! notifications, and the messages of scripts and transactions.
//!
//! Apply collects an entry's events and passes them on at once, before its replies. While no client
//! tracks keys and no notifications are chosen, this costs a few atomic operations for each entry.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cluster::migration::SlotSet;
use keyspace::Published;
use keyspace::events::Event;
use tokio::sync::oneshot;

/// A changed key, and the client that changed it; 0: no client of this node.
pub type Change = (Vec<u8>, u64);

/// What to send to this node's clients about an entry.
#[derive(Default)]
pub struct ClientEvents {
    /// Changed keys, which clients may cache.
    pub changed: Vec<Change>,
    /// A database was emptied.
    pub emptied: bool,
    /// What subscribers get, in order.
    pub notices: Vec<Notice>,
}

impl ClientEvents {
    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && !self.emptied && self.notices.is_empty()
    }
}

/// Something for subscribers.
pub enum Notice {
    /// A keyspace notification.
    Event(KeyspaceEvent),
    /// A message of a script or a transaction.
    Message(Published),
}

/// The entry that events come from.
#[derive(Clone, Copy, Debug)]
pub struct AppliedEntry {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// The shard's feature level there.
    pub level: base::level::Level,
    /// This node proposed it.
    pub is_ours: bool,
}

/// An event, kept until its entry was applied.
pub struct KeyspaceEvent {
    /// The event's name, as subscribers get it.
    pub name: Box<str>,
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
}

impl KeyspaceEvent {
    /// Copies an event from apply.
    pub fn of(event: Event<'_>) -> KeyspaceEvent {
        KeyspaceEvent { name: event.name.into(), db: event.db, key: event.key.to_vec() }
    }
}

/// Sends events to this node's clients. Apply calls it in the order of the log.
pub trait ClientNotifier: Send + Sync {
    /// Sends the events of an entry.
    fn notify(&self, events: ClientEvents, entry: AppliedEntry);

    /// Whether some notices may not be with their subscribers yet.
    fn is_delivering(&self) -> bool;

    /// Calls `then` once all notices so far are.
    fn after_delivery(&self, then: Box<dyn FnOnce() + Send>);

    /// Whether a client of any node is known to be subscribed to anything.
    fn has_subscribers(&self) -> bool;

    /// The whole state was replaced by that after the entry `last`, so any key may have changed.
    fn state_replaced(&self, last: u64);

    /// These slots are frozen. Another shard will own them, and this node does not learn of writes
    /// there.
    fn slots_frozen(&self, slots: &SlotSet);

    /// Another shard owns these slots now.
    fn slots_gone(&self, slots: &SlotSet);
}

/// Waits until all notices so far are with their subscribers.
pub(crate) async fn delivered(notifier: &dyn ClientNotifier) {
    let (sender, delivered) = oneshot::channel();
    notifier.after_delivery(Box::new(move || _ = sender.send(())));
    // An error means that the node is stopping.
    let _ = delivered.await;
}

/// What apply and the clients that cache keys have to know of each other for each key, without a
/// lock.
#[derive(Default)]
pub struct TrackingProgress {
    /// Number of clients that track keys, so that apply skips the rest while there are none.
    clients: AtomicUsize,
    /// The entry that is being applied, or was applied last.
    begun: AtomicU64,
    /// The last entry that was applied completely.
    applied: AtomicU64,
}

impl TrackingProgress {
    /// Whether any client tracks keys.
    #[inline]
    pub fn is_on(&self) -> bool {
        // Sequentially consistent with `begin` and `reached_index`: either apply sees the new
        // tracking client, or the client sees which entry apply has reached.
        self.clients.load(Ordering::SeqCst) > 0
    }

    /// Notes how many clients track keys.
    pub fn set_clients(&self, clients: usize) {
        self.clients.store(clients, Ordering::SeqCst);
    }

    /// Called when apply begins an entry.
    pub fn begin(&self, index: u64) {
        self.begun.store(index, Ordering::SeqCst);
    }

    /// Called when apply has finished an entry.
    pub fn end(&self, index: u64) {
        self.applied.store(index, Ordering::Release);
    }

    /// The last entry whose invalidations may have been sent already.
    pub fn reached_index(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// The last entry that all reads from now on will see.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }
}

/// For a shard without clients: in tests, and while a backup is restored.
pub(crate) struct NoClients;

impl ClientNotifier for NoClients {
    fn notify(&self, _: ClientEvents, _: AppliedEntry) {}
    fn is_delivering(&self) -> bool {
        false
    }
    fn after_delivery(&self, then: Box<dyn FnOnce() + Send>) {
        then();
    }
    fn has_subscribers(&self) -> bool {
        false
    }
    fn state_replaced(&self, _: u64) {}
    fn slots_frozen(&self, _: &SlotSet) {}
    fn slots_gone(&self, _: &SlotSet) {}
}
