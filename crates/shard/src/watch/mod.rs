//! WATCH: notices changes of watched keys.
//!
//! A watch lives on the leader, as a flag that apply sets. `verdict` decides whether its EXEC runs. If the
//! leader or the key goes, the `history` tells what the flag has missed.

mod history;
mod verdict;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use keyspace::slot::slot_of;
use parking_lot::Mutex;
use raft::NodeId;
use tokio::sync::Notify;

pub(crate) use self::history::Changed;
use self::history::History;
pub(crate) use self::verdict::holds_in_entry;
pub use self::verdict::{ExecWatch, WatchVerdict};

/// Set when a watched key changed, or may have changed.
#[derive(Debug, Default)]
pub struct WatchFlag(AtomicBool, Notify);

impl WatchFlag {
    /// The flag of a watch that was lost.
    pub fn broken() -> Arc<WatchFlag> {
        Arc::new(WatchFlag(AtomicBool::new(true), Notify::new()))
    }

    /// Notes a change of a watched key.
    pub fn set(&self) {
        if !self.0.swap(true, Ordering::AcqRel) {
            self.1.notify_one();
        }
    }

    /// Resolves when it is set, for one waiter.
    pub(crate) async fn until_set(&self) {
        self.1.notified().await;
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
    /// For each key: the last entry of the shard that had ended before it was watched.
    pub since: Vec<u64>,
    /// The state of the cluster when the leader took all keys; `None`: it has not.
    pub placed_in: Option<Placement>,
    /// A key has changed, or nothing can tell any more. It is not placed again.
    pub is_lost: bool,
    /// With `single-redis`.
    pub shadow: Option<Box<Shadow>>,
}

/// While this stays the same and no slots move, only a change of a key sets a watch's flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The shard's term and the node's streams.
    pub epoch: WatchEpoch,
    /// The topology's epoch.
    pub topology: u64,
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
    /// Streams to other nodes that have ended. With each, a leader dropped this node's watches.
    pub link_breaks: u64,
}

impl Watch {
    /// A watch without keys.
    pub fn new(session: u64, shard: u32) -> Watch {
        let (flag, keys, since, placed_in, shadow) = Default::default();
        let home = Home::Here;
        Watch {
            flag,
            term: 0,
            session,
            shard,
            home,
            keys,
            since,
            placed_in,
            is_lost: false,
            shadow,
        }
    }

    /// Stands for a watch whose EXEC has to abort.
    pub fn lost(session: u64, shard: u32) -> Watch {
        Watch { flag: WatchFlag::broken(), is_lost: true, ..Watch::new(session, shard) }
    }
}

/// Database and key.
pub type WatchedKey = (u8, Vec<u8>);

/// The keys that this node watches: for any client as the leader, and for its own clients as a follower.
#[derive(Default)]
pub(crate) struct Watches {
    /// Number of watched keys, so that `apply` skips the lock while there are none.
    count: AtomicUsize,
    by_key: Mutex<HashMap<WatchedKey, Vec<Arc<WatchFlag>>>>,
    pub(crate) history: History,
}

impl Watches {
    /// Whether any key is watched.
    pub(crate) fn any(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// The slots of the watched keys.
    pub(crate) fn slots(&self) -> BTreeSet<u16> {
        self.by_key.lock().keys().map(|(_, key)| slot_of(key)).collect()
    }

    /// Starts watching a key for `flag`.
    pub(crate) fn add(&self, db: u8, key: &[u8], flag: &Arc<WatchFlag>) {
        let mut by_key = self.by_key.lock();
        by_key.entry((db, key.to_vec())).or_default().push(flag.clone());
        self.count.store(by_key.len(), Ordering::Release);
    }

    /// Removes a watch (UNWATCH, EXEC, end of the connection). An EXEC that nobody waits for any
    /// more may still use it, and would miss later changes. So it is aborted.
    pub(crate) fn remove(&self, removed: &Arc<WatchFlag>, keys: &[WatchedKey]) {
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
    pub(crate) fn touched(&self, db: u8, key: &[u8]) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        if let Some(flags) = self.by_key.lock().get(&(db, key.to_vec())) {
            flags.iter().for_each(|flag| flag.set());
        }
    }

    /// Breaks the watches of matching keys, whose slots have moved to another shard.
    pub(crate) fn break_matching(&self, is_affected: impl Fn(&[u8]) -> bool) {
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
    pub(crate) fn break_all(&self) {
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
        watches.remove(&watch.flag, &watch.keys);
        assert!(waiting.is_set());
        assert!(watches.by_key.lock().is_empty(), "the removed flag gets no more changes");
    }
}
