//! WATCH: notices changes of watched keys.
//!
//! A watch lives on the leader, as a flag that apply sets. Whether EXEC runs has to be the same on
//! every replica, so it is decided before the entry exists. The proposer closes a batch with a
//! watched EXEC only when nothing else is in flight, and drops the EXEC if its flag is set. Within
//! the entry, `apply` compares the watched keys with those that earlier records changed, and checks
//! whether one has expired. A change of leader or term breaks every watch, which aborts the
//! transaction, unless the watch has a [`Shadow`].

mod placing;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use keyspace::Keyspace;
use keyspace::slot::slot_of;
use parking_lot::Mutex;
use raft::NodeId;

use crate::local_shard::LocalShard;
use crate::segment::Segment;

/// Set when a watched key changed, or may have changed.
#[derive(Debug, Default)]
pub struct WatchFlag(AtomicBool);

impl WatchFlag {
    /// Notes a change of a watched key.
    pub fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Whether a watched key changed.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Where a watch is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// In this node's table: it led when the keys were watched.
    Here,
    /// At the leader, under the connection's id.
    At(NodeId),
}

/// A client's watched keys.
#[derive(Debug)]
pub struct Watch {
    /// Shared with this node's table, if the watch is kept there.
    pub flag: Arc<WatchFlag>,
    /// The leader's term when the first key was watched; in another term the watch is broken.
    pub term: u64,
    /// The connection's id.
    pub session: u64,
    /// The shard of the keys.
    pub shard: u32,
    /// Where the watch is kept.
    pub home: Home,
    /// Database and key.
    pub keys: Vec<(u8, Vec<u8>)>,
    /// With `single-redis`.
    pub shadow: Option<Box<Shadow>>,
}

/// Watches the same keys in this node's own replica, so that a watch can be renewed after its leader has lost it.
/// Some programs take an aborted EXEC for proof that a key changed: arq drops its job.
///
/// A replica that lags also notices changes from just before the WATCH. So the shadow decides only at a renewal.
#[derive(Debug)]
pub struct Shadow {
    /// Shared with this node's table.
    pub flag: Arc<WatchFlag>,
    /// When the leader took all keys; the default if it has not.
    pub epoch: WatchEpoch,
}

/// While this stays the same, the leader of this node's shard has the watches that it took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchEpoch {
    /// The leader's term.
    pub term: u64,
    /// [`Links::breaks`](crate::forward::link::Links::breaks)
    pub link_breaks: u64,
}

impl Watch {
    /// A watch without keys.
    pub fn new(session: u64, shard: u32) -> Watch {
        let flag = Arc::default();
        Watch { flag, term: 0, session, shard, home: Home::Here, keys: Vec::new(), shadow: None }
    }

    /// Whether EXEC has to abort, as far as this node knows.
    pub fn is_broken(&self, local: &LocalShard) -> bool {
        let term_changed = self.home == Home::Here && self.term != local.group.term();
        (term_changed && self.shadow.is_none()) || self.flag.is_set()
    }

    /// Whether all of its keys have moved to `shard`, where nobody watched them.
    pub fn has_moved(&self, local: &LocalShard, shard: u32) -> bool {
        shard != self.shard && self.keys.iter().all(|(_, key)| local.owner(slot_of(key)) == shard)
    }
}

/// Deletes those of the keys that have expired; `None`: none has. This has to happen before they
/// are watched: afterwards it would break the watch, though the client sees no change.
pub fn deletion_of_expired<'k>(
    keyspace: &Keyspace,
    keys: impl IntoIterator<Item = (u8, &'k [u8])>,
    now_ms: u64,
) -> Option<Box<Segment>> {
    let mut segment = Box::<Segment>::default();
    for (db, key) in keys {
        if keyspace.is_over(db, key, now_ms) {
            segment.write(db, &[b"ringfort.expire", key], true);
        }
    }
    segment.has_writes().then_some(segment)
}

/// Database and key.
type WatchedKey = (u8, Vec<u8>);

/// The keys that this node watches: as the leader, and for shadows.
#[derive(Default)]
pub struct Watches {
    /// Number of watched keys, so that `apply` skips the lock while there are none.
    count: AtomicUsize,
    by_key: Mutex<HashMap<WatchedKey, Vec<Arc<WatchFlag>>>>,
}

impl Watches {
    /// Starts watching a key for `flag`.
    pub fn add(&self, db: u8, key: &[u8], flag: &Arc<WatchFlag>) {
        let mut by_key = self.by_key.lock();
        by_key.entry((db, key.to_vec())).or_default().push(flag.clone());
        self.count.store(by_key.len(), Ordering::Release);
    }

    /// Removes a watch (UNWATCH, EXEC, end of the connection). An EXEC that nobody waits for any
    /// more may still use it, and would miss later changes. So it is aborted.
    pub fn remove(&self, watch: &Watch) {
        self.remove_flag(&watch.flag, &watch.keys);
    }

    /// The same for one flag of these keys.
    pub fn remove_flag(&self, removed: &Arc<WatchFlag>, keys: &[WatchedKey]) {
        removed.set();
        let mut by_key = self.by_key.lock();
        for key in keys {
            if let Some(flags) = by_key.get_mut(key) {
                flags.retain(|flag| !Arc::ptr_eq(flag, removed));
                if flags.is_empty() {
                    by_key.remove(key);
                }
            }
        }
        self.count.store(by_key.len(), Ordering::Release);
    }

    /// Sets the flags of a changed key's watches. Called by apply.
    pub fn touched(&self, db: u8, key: &[u8]) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        if let Some(flags) = self.by_key.lock().get(&(db, key.to_vec())) {
            flags.iter().for_each(|flag| flag.set());
        }
    }

    /// Breaks the watches of matching keys, whose slots have moved to another shard.
    pub fn break_matching(&self, is_affected: impl Fn(&[u8]) -> bool) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        // The order does not matter: each flag is only set.
        #[allow(clippy::iter_over_hash_type)]
        for ((_, key), flags) in self.by_key.lock().iter() {
            if is_affected(key) {
                flags.iter().for_each(|flag| flag.set());
            }
        }
    }

    /// Breaks every watch, since the state was replaced.
    pub fn break_all(&self) {
        let mut by_key = self.by_key.lock();
        // The order does not matter: each flag is only set.
        #[allow(clippy::iter_over_hash_type)]
        for flags in by_key.values() {
            flags.iter().for_each(|flag| flag.set());
        }
        by_key.clear();
        self.count.store(0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_sets_the_flags_of_that_key_only() {
        let watches = Watches::default();
        let (a, b) = (Arc::new(WatchFlag::default()), Arc::new(WatchFlag::default()));
        watches.add(0, b"a", &a);
        watches.add(0, b"b", &b);
        watches.touched(1, b"a");
        watches.touched(0, b"c");
        assert!(!a.is_set() && !b.is_set());
        watches.touched(0, b"a");
        assert!(a.is_set() && !b.is_set());
    }

    #[test]
    fn a_transaction_that_waits_with_a_removed_watch_is_aborted() {
        let watches = Watches::default();
        let watch = Watch { keys: vec![(0, b"a".to_vec())], ..Watch::new(1, 0) };
        watches.add(0, b"a", &watch.flag);
        let waiting = watch.flag.clone();
        watches.remove(&watch);
        assert!(waiting.is_set());
        assert!(watches.by_key.lock().is_empty(), "the removed flag gets no more changes");
    }
}
