//! Search: keeps the indexes of the crate `search` in step with the keys, and has its commands (decision 0049).
//!
//! A write does not touch an index. It only notes its key, with the value that the key had before (`notes`). Whoever
//! needs the index next brings it up to date (`live`): a search, or the shard's background task. The index then shows
//! one moment between two writes, and the notes keep that moment's values readable while later writes go on.
//!
//! Invariants:
//! - Apply never reads an index. Searches run alone or on a draft, and definitions change by internal commands.
//! - A query pins the index, and no write waits for it to end. Later queries index the noted keys for themselves, and
//!   wait only once that has taken long.
//! - Lock order: an index, the writer, a slot, an index's notes.
//!
//! `rows` has the commands, `records` shows keys as records, `reading` makes a shard's part of a search, and `drafting`
//! runs the commands in transactions and scripts. `moments` keeps what a slow search in a transaction has to see, and
//! `filling` keeps a step within the memory of the process.

mod drafting;
mod filling;
mod live;
mod moments;
mod notes;
mod reading;
mod records;
mod rows;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use search::{Cursors, Definition};

pub use self::drafting::LATER_SEARCH;
pub(crate) use self::drafting::run_on_draft;
pub use self::live::LiveIndex;
use self::live::is_replaying;
use self::moments::Moments;
pub(crate) use self::notes::Watchers;
pub use self::reading::QuickSearch;
pub(crate) use self::reading::{Overlay, part_of_draft};
pub(crate) use self::rows::{COMMANDS, INTERNAL_COMMANDS, doomed_keys};
use crate::keyspace::{Keyspace, Writer};
use crate::packed::Packed;

/// The indexes of a keyspace. None of this is replicated.
#[derive(Default)]
pub(crate) struct Indexes {
    all: Mutex<Vec<Arc<LiveIndex>>>,
    /// Those whose definitions are gone, until the background task frees them.
    retired: Mutex<Vec<Arc<LiveIndex>>>,
    /// Tells that task of new work. Without it, the keyspace keeps no indexes.
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The sum of their sizes.
    bytes: AtomicUsize,
    /// About the part of it that is for values which writes have replaced or deleted since.
    outdated_bytes: AtomicUsize,
    /// The part of those that are still being built.
    unfinished_bytes: AtomicUsize,
    /// What the steps that are under way have added, and `bytes` lacks.
    growing_bytes: AtomicUsize,
    /// The sum of their notes' `copied_bytes`.
    copied_bytes: AtomicUsize,
    /// The notes of one have reached their limit.
    is_behind: AtomicBool,
    cursors: Mutex<Cursors>,
    moments: Moments,
    limit: Mutex<IndexLimit>,
}

/// The memory for search in one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexLimit {
    /// An index fails if it makes the data and all indexes larger than this.
    pub data_bytes: usize,
    /// The same for one that is new, or has failed before. It is less, so that the index leaves room for writes.
    pub new_bytes: usize,
    /// When the replica started. No index counts as new while it replays earlier entries, since later ones may have
    /// filled the shard beside that index.
    pub started_ms: u64,
    /// No step takes them beyond this size, not even for a moment or while keys are evicted: the process would end.
    pub machine_bytes: usize,
    /// The process has no room for more data.
    pub is_full: bool,
    /// Keys are evicted at `data_bytes`, so an index waits instead.
    pub evicts: bool,
    /// The rows of all cursors.
    pub cursors_bytes: usize,
    /// The copies of written keys that overlapping indexes need, and as much for those of all kept moments.
    pub copies_bytes: usize,
}

impl Default for IndexLimit {
    fn default() -> IndexLimit {
        IndexLimit {
            data_bytes: usize::MAX,
            new_bytes: usize::MAX,
            started_ms: 0,
            machine_bytes: usize::MAX,
            is_full: false,
            evicts: false,
            cursors_bytes: usize::MAX,
            copies_bytes: usize::MAX,
        }
    }
}

impl Indexes {
    fn limit(&self) -> IndexLimit {
        *self.limit.lock()
    }

    fn wake(&self) {
        self.wake.get().into_iter().for_each(|wake| wake());
    }

    /// Counts one more copy of a written key, unless that exceeds their limit. Only the writer calls it.
    fn admit_copy(&self, bytes: usize) -> bool {
        let (all_bytes, bytes_max) =
            (self.copied_bytes.load(Ordering::Relaxed) + bytes, self.limit().copies_bytes);
        self.is_behind.fetch_or(all_bytes > bytes_max / 2, Ordering::Relaxed);
        self.copied_bytes
            .fetch_add(if all_bytes <= bytes_max { bytes } else { 0 }, Ordering::Relaxed);
        all_bytes <= bytes_max
    }

    /// Whether those copies have to be indexed before the next entry, so that it finds room for its own.
    fn has_many_copies(&self) -> bool {
        self.copied_bytes.load(Ordering::Relaxed) > self.limit().copies_bytes / 2
    }

    fn count_bytes(&self) {
        let all = self.all.lock();
        self.bytes.store(all.iter().map(|index| index.bytes()).sum(), Ordering::Relaxed);
        let unfinished = all.iter().filter(|index| index.is_unfinished());
        self.unfinished_bytes.store(unfinished.map(|index| index.bytes()).sum(), Ordering::Relaxed);
    }

    fn find(&self, definition: &Arc<Definition>, stored: u8) -> Option<Arc<LiveIndex>> {
        self.all.lock().iter().find(|index| index.is_of(definition, stored)).cloned()
    }
}

impl Keyspace {
    /// Keeps an index for each definition from now on. `wake` is called when one has work for
    /// [`LiveIndex::catch_up`], or when they have changed. It must be quick.
    pub fn keep_indexes(&self, wake: impl Fn() + Send + Sync + 'static) {
        let _ = self.indexes.wake.set(Box::new(wake));
        self.follow_definitions(&mut self.writer(), false);
    }

    /// Sets the memory for search from now on.
    pub fn set_index_limit(&self, limit: IndexLimit) {
        *self.indexes.limit.lock() = limit;
    }

    /// The indexes that it keeps.
    pub fn live_indexes(&self) -> Vec<Arc<LiveIndex>> {
        self.indexes.all.lock().clone()
    }

    /// The same, each with the number by which clients know its database.
    pub fn indexes_by_database(&self) -> impl Iterator<Item = (u8, Arc<LiveIndex>)> {
        let db_of = |index: &LiveIndex| {
            (0..self.databases()).find(|db| self.stored_at(*db) == index.stored())
        };
        self.live_indexes().into_iter().filter_map(move |index| Some((db_of(&index)?, index)))
    }

    /// Whether it has any index or cursor.
    pub fn holds_search_memory(&self) -> bool {
        !self.indexes.all.lock().is_empty() || !self.indexes.cursors.lock().is_empty()
    }

    /// Whether one of its indexes has not fitted into the memory.
    pub fn has_failed_index(&self) -> bool {
        self.indexes.all.lock().iter().any(|index| index.statistics().is_too_large())
    }

    /// Frees the indexes that were dropped, which takes long, and the cursors and moments that are idle.
    pub fn free_search_memory(&self, now_ms: u64) {
        let retired = std::mem::take(&mut *self.indexes.retired.lock());
        drop(retired);
        self.indexes.cursors.lock().expire(now_ms);
        self.indexes.moments.expire();
    }

    /// The memory of its indexes.
    pub fn index_bytes(&self) -> usize {
        self.indexes.bytes.load(Ordering::Relaxed)
    }

    /// The same without what they are about to free. So a deletion makes room at once, and the next write does not
    /// evict for the same bytes again.
    pub(crate) fn needed_index_bytes(&self) -> usize {
        // This first: a step publishes its size before it lowers this.
        let outdated_bytes = self.indexes.outdated_bytes.load(Ordering::Acquire);
        self.index_bytes().saturating_sub(outdated_bytes)
    }

    /// The size of the indexes that are being built. One that does not fit will fail, so no write is refused for it.
    pub fn unfinished_index_bytes(&self) -> usize {
        self.indexes.unfinished_bytes.load(Ordering::Relaxed)
    }

    /// Returns a function that estimates what the indexes free when a key of a database is deleted.
    pub(crate) fn index_bytes_per_key(&self) -> impl Fn(u8, &Packed) -> usize {
        let indexes = self.live_indexes();
        move |db, packed| {
            let of_database = indexes.iter().filter(|index| index.stored() == self.stored_at(db));
            of_database.map(|index| index.bytes_for(packed)).sum()
        }
    }

    /// Call it between entries. If writes have outrun the background task, it indexes them here, which limits the
    /// notes. That never involves a graph, and never waits for a query.
    #[inline]
    pub fn relieve_indexes(&self) {
        if self.indexes.is_behind.load(Ordering::Relaxed) {
            self.indexes.is_behind.store(false, Ordering::Relaxed);
            let relieve = || self.live_indexes().iter().for_each(|index| index.relieve(self));
            self.long_work.run(usize::MAX, relieve);
        }
    }

    /// Makes the indexes those of the definitions. `is_by_client`: a command has just made the new ones, so their
    /// SKIPINITIALSCAN counts.
    pub(crate) fn follow_definitions(&self, writer: &mut Writer, is_by_client: bool) {
        if self.indexes.wake.get().is_none() {
            return;
        }
        let (catalog, before) = (self.catalog(), self.live_indexes());
        let index_for = |(db, name, definition): (u8, &[u8], &Arc<Definition>)| {
            let stored = self.stored_at(db);
            let known = before.iter().find(|index| index.is_of(definition, stored)).cloned();
            let is_altered =
                || before.iter().any(|index| index.name() == name && index.stored() == stored);
            known.unwrap_or_else(|| {
                let scans = !(is_by_client && definition.skips_initial_scan()) || is_altered();
                let index = LiveIndex::new(name, definition.clone(), stored, scans);
                let is_new = is_by_client && !is_replaying(self);
                Arc::new(index.created_beside(is_new.then(|| self.stored_bytes())))
            })
        };
        let usable = catalog.definitions().iter().filter(|(db, ..)| *db < self.databases());
        let all: Vec<Arc<LiveIndex>> = usable.map(index_for).collect();
        if all.is_empty() && before.is_empty() {
            return;
        }
        let gone =
            before.into_iter().filter(|index| !all.iter().any(|kept| Arc::ptr_eq(kept, index)));
        self.indexes.retired.lock().extend(gone.inspect(|index| index.retire(self)));
        writer.watchers = Watchers::of(&all);
        *self.indexes.all.lock() = all;
        self.indexes.count_bytes();
        self.indexes.wake();
    }
}
