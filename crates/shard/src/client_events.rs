//! What apply tells this node's clients: which keys changed, for those that cache them, and keyspace
//! notifications.
//!
//! Apply collects an entry's events and passes them on at once, before its replies. While no client
//! tracks keys and no notifications are chosen, this costs a few atomic operations for each entry.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cluster::migration::SlotSet;
use keyspace::events::Event;

/// A changed key, and the client that changed it; 0: no client of this node.
pub type Change = (Vec<u8>, u64);

/// What to send to this node's clients about an entry.
#[derive(Default)]
pub struct ClientEvents {
    /// Changed keys, which clients may cache.
    pub changed: Vec<Change>,
    /// A database was emptied.
    pub emptied: bool,
    /// Notifications.
    pub notices: Vec<KeyspaceEvent>,
}

impl ClientEvents {
    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && !self.emptied && self.notices.is_empty()
    }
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
    /// Sends the events of an entry; `is_ours`: this node proposed the entry.
    fn notify(&self, events: &ClientEvents, is_ours: bool);

    /// The whole state was replaced, so any key may have changed.
    fn state_replaced(&self);

    /// These slots are frozen. Another shard will own them, and this node does not learn of writes
    /// there.
    fn slots_frozen(&self, slots: &SlotSet);

    /// Another shard owns these slots now.
    fn slots_gone(&self, slots: &SlotSet);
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
    fn notify(&self, _: &ClientEvents, _: bool) {}
    fn state_replaced(&self) {}
    fn slots_frozen(&self, _: &SlotSet) {}
    fn slots_gone(&self, _: &SlotSet) {}
}
