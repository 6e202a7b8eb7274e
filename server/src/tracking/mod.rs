//! Client-side caching (CLIENT TRACKING): which client may cache which key, and invalidations when
//! a key changes.
//!
//! Every replica applies all writes of its shard, so each node notifies its own clients, no matter
//! which client wrote or which node leads. A read of this replica's data is recorded *before* it
//! runs. A later change finds the record, and its invalidation waits in the client's
//! [`Mailbox`](crate::clients::Mailbox) until the replies of the turn are written. So the client
//! never keeps an outdated value.
//!
//! A value from another node may be older than what this replica has applied, or belong to a shard
//! that this node does not follow (`other_shards`). Such a read is a pending invalidation
//! ([`PendingInvalidations`]): unless the value proves to be recent enough, the key is invalidated
//! directly after the reply. Decision 0014 has the whole argument.
//!
//! Invariants: a client is in the table exactly while it tracks. There may be unnecessary
//! invalidations, but none is missing.

mod other_shards;
mod pending_invalidations;
mod staleness;
mod subscribers;
mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use memory::Memory;
use parking_lot::Mutex;
use proto::forward::Changes;
use settings::Settings;
use shard::{Change, TrackingProgress};
use tokio::sync::mpsc;

use self::other_shards::OtherShards;
pub use self::other_shards::follow_other_shards;
pub use self::pending_invalidations::PendingInvalidations;
pub use self::staleness::watch;
use self::subscribers::Subscribers;
use self::table::Table;
pub use self::table::{Counts, Mode, Target};
use crate::clients::Client;

/// See the module's documentation.
pub struct Tracking {
    progress: Arc<TrackingProgress>,
    /// This replica does not receive the shard's writes in time.
    stale: AtomicBool,
    table: Mutex<Table>,
    /// Nodes of other shards whose clients cache. They count as clients for apply.
    pub subscribers: Subscribers,
    other_shards: OtherShards,
    settings: Arc<Settings>,
    memory: Arc<Memory>,
}

impl Tracking {
    /// Without clients.
    pub fn new(settings: Arc<Settings>, memory: Arc<Memory>) -> Tracking {
        Tracking {
            progress: Arc::default(),
            stale: AtomicBool::new(false),
            table: Mutex::default(),
            subscribers: Subscribers::default(),
            other_shards: OtherShards::default(),
            settings,
            memory,
        }
    }

    /// What apply has to know of the tracking clients, and they of apply.
    pub fn progress(&self) -> &Arc<TrackingProgress> {
        &self.progress
    }

    /// Whether any client tracks.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.progress.is_on()
    }

    /// The last entry whose invalidations may have been sent already.
    pub fn reached_index(&self) -> u64 {
        self.progress.reached_index()
    }

    /// Starts tracking for a client, or changes its mode.
    pub fn start(&self, client: &Arc<Client>, mode: Mode, prefixes: &[&[u8]]) {
        let mut table = self.table.lock();
        table.start(client, mode, prefixes, &self.settings);
        self.count_clients(&table);
    }

    /// Adds a subscriber; `None`: there are too many.
    pub fn subscribe(&self) -> Option<mpsc::Receiver<Changes>> {
        let changes = self.subscribers.add();
        self.count_clients(&self.table.lock());
        changes
    }

    fn count_clients(&self, table: &Table) {
        self.progress.set_clients(table.clients() + self.subscribers.count());
    }

    /// Stops tracking for a client, also when it disconnects.
    pub fn stop(&self, client: &Client) {
        if self.is_on() {
            let mut table = self.table.lock();
            table.stop(client);
            self.count_clients(&table);
        }
    }

    /// Called when a client disconnects. Stops its tracking, and notifies the clients whose
    /// invalidations were redirected to it.
    pub fn leave(&self, client: &Client) {
        if self.is_on() {
            self.stop(client);
            self.table.lock().redirect_targets_gone(|target| target.id() == client.id);
        }
    }

    /// Records that a client is about to read a key.
    pub fn remember(&self, client: u64, key: &[u8]) {
        let mut table = self.table.lock();
        table.remember(client, key);
        table.shrink(self.settings.tracking_keys_max(), self.memory.table_bytes_max());
    }

    /// Invalidates the keys that an entry changed, for the clients that may cache them.
    pub fn invalidate(&self, changes: &[Change]) {
        if !changes.is_empty() && self.is_on() {
            self.table.lock().invalidate(changes);
        }
    }

    /// Invalidates keys for one client, whether they were recorded or not.
    pub fn invalidate_for<'k>(&self, client: u64, keys: impl Iterator<Item = &'k [u8]>) {
        self.table.lock().invalidate_for(client, keys);
    }

    /// Invalidates all keys for all clients. Also clears the records of clients that stopped
    /// tracking, since they may start again.
    pub fn flush(&self) {
        self.table.lock().flush(false);
    }

    /// The same when a shard was emptied. All shards of a single Redis are at once, which is one message.
    pub fn flush_for_shard(&self) {
        self.table.lock().flush(self.other_shards.follows_any());
    }

    /// Invalidates the matching keys, whose changes this node will no longer receive.
    pub fn flush_matching(&self, is_affected: impl Fn(&[u8]) -> bool) {
        if self.is_on() {
            self.table.lock().flush_matching(is_affected);
        }
    }

    /// Whether reads may be outdated for an unlimited time.
    pub fn is_stale(&self) -> bool {
        self.stale.load(Ordering::SeqCst)
    }

    /// Notes whether this replica receives the shard's writes in time.
    fn set_stale(&self, stale: bool) {
        // Set the flag first: a read that does not see it was recorded before the flush.
        if self.stale.swap(stale, Ordering::SeqCst) != stale && stale {
            self.flush();
        }
    }

    /// Notices that clients of other nodes have left, to which invalidations are redirected.
    fn check_targets(&self) {
        self.table.lock().redirect_targets_gone(Target::has_left_other_node);
    }

    /// Applies `tracking-table-max-keys`, which may have been lowered.
    fn shrink(&self) {
        if self.is_on() {
            self.table
                .lock()
                .shrink(self.settings.tracking_keys_max(), self.memory.table_bytes_max());
        }
    }

    /// The counts for INFO.
    pub fn counts(&self) -> Counts {
        self.table.lock().counts()
    }

    /// A client's tracking mode; `None`: it does not track.
    pub fn mode(&self, client: u64) -> Option<Mode> {
        self.table.lock().mode(client)
    }

    /// A client's prefixes, for TRACKINGINFO.
    pub fn prefixes(&self, client: u64) -> Vec<Vec<u8>> {
        self.table.lock().prefixes(client)
    }
}

#[cfg(test)]
mod tests;
