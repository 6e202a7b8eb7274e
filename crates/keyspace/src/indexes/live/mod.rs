//! One index of a replica, and how it is brought up to date.
//!
//! Two kinds of work are left to it. The keys that writes have noted are few, and are all indexed in one step. The keys
//! of whole slots, after the index was created or slots were replaced, are indexed in many steps. Searches wait for
//! both.
//!
//! An index that outgrows its [`IndexLimit`](super::IndexLimit) is replaced by an empty one that says so. It is built
//! again when there is more room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use search::{Definition, Error, Index, Record, SlotSet, Statistics, Store};

use super::filling::{Filling, LargeKey};
use super::notes::{BYPASSED_WEIGHT_MAX, Notes};
use super::records::{Stored, is_of_type};
use crate::keyspace::Keyspace;
use crate::packed::Packed;
use crate::slot::{SLOTS, slot_of};
use crate::slot_data::SlotData;

/// The work of one step over whole slots, in bytes of text: some tens of milliseconds, for which searches wait.
const STEP_WEIGHT: usize = 1 << 20;

/// Near the limit, a step is as small as if each unit of its weight could take so many bytes. A text of unique words
/// takes half of that.
const BYTES_PER_WEIGHT_MAX: usize = 128;

/// The work of a step for a search on a thread for which others wait, and how long that waits for the index's lock.
const QUICK_WEIGHT: usize = 64 << 10;
const QUICK_WAIT: Duration = Duration::from_millis(2);

/// The total size of the keys that such a step may index.
const QUICK_BYTES_MAX: usize = 4 * QUICK_WEIGHT;

/// How long other steps keep new queries out, so that those which run can end, and how often they look.
const PINNED_WAIT: Duration = Duration::from_millis(20);
const ADOPTION_WAIT: Duration = Duration::from_secs(10);
const PINNED_POLL: Duration = Duration::from_micros(200);

/// Writes wait for at most one futile search of a transaction in this time. The others give up much sooner.
const SLOW_SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// An index that has failed is built again when its room has grown, or the keys have shrunk, by this share.
const CHANGE_ONE_IN: usize = 32;

/// What it costs to look at a key, and to index one, beside its bytes.
const LOOK_WEIGHT: usize = 4;
const INDEX_WEIGHT: usize = 256;

/// An index is taken to hold at most so many bytes for each byte of a key. Its average record says little about a small
/// key that its filter leaves out.
const BYTES_PER_KEY_BYTE_MAX: usize = 16;

/// See the module's documentation.
pub struct LiveIndex {
    name: Box<[u8]>,
    definition: Arc<Definition>,
    /// Its database's place in storage, which SWAPDB does not change.
    stored: u8,
    /// Locked during a step. A query has a clone, and no step is made while any does.
    built: Mutex<Arc<Built>>,
    /// Counts how often the queries that run were told to end.
    pub(super) interruptions: AtomicUsize,
    pub(super) notes: Mutex<Notes>,
    /// As of the last step.
    statistics: Mutex<Statistics>,
    bytes: AtomicUsize,
    /// What its average record takes.
    record_bytes: AtomicUsize,
    /// When a search in a transaction last used its full time in vain.
    slow_search_at: Mutex<Option<Instant>>,
}

/// An index with the work on whole slots that it still needs.
pub(super) struct Built {
    pub(super) index: Index,
    /// The slots whose keys may be missing, and the hash at which the scan of the first one goes on.
    unscanned: SlotSet,
    next_hash: u32,
    /// Keys of replaced slots, which may be gone.
    doubtful: Vec<Box<[u8]>>,
    /// Counts that work.
    pub(super) progress: u64,
    failure: Option<Failure>,
    /// The index that did not fit, until the background task frees it. That takes seconds, for which writes and
    /// searches would wait if a step did it.
    failed: Option<Box<Built>>,
    /// Until a new index or another attempt is whole: the size of the keys when it began.
    began_beside: Option<usize>,
}

/// Why an index did not fit.
struct Failure {
    /// The size that it had reached, and that of the keys then.
    had_bytes: usize,
    stored_bytes: usize,
    large_key: Option<LargeKey>,
    /// It failed while the replica replayed its log, so the next attempt does not count as new.
    was_replaying: bool,
}

/// Keys with their values; `None`: deleted.
type LaterKeys = Vec<(Box<[u8]>, Option<Packed>)>;

/// An index for a query, and what it lacks.
pub(super) struct Pinned {
    pub(super) built: Arc<Built>,
    /// The keys that were written since its last step, as they are now.
    pub(super) later: LaterKeys,
}

impl Built {
    fn new(index: Index, scans: bool) -> Built {
        let mut unscanned = SlotSet::default();
        if scans {
            unscanned.insert_range(0, SLOTS - 1);
        }
        Built {
            index,
            unscanned,
            next_hash: 0,
            doubtful: Vec::new(),
            progress: 0,
            failure: None,
            failed: None,
            began_beside: None,
        }
    }

    /// The slots that it lacks, and at least 1 while any work on slots is left.
    pub(super) fn unscanned_slots(&self) -> u64 {
        (self.unscanned.count() as u64).max((!self.doubtful.is_empty()).into())
    }

    /// Whether no work on slots is left, also because it has failed.
    pub(super) fn is_whole(&self) -> bool {
        self.failure.is_some() || (self.doubtful.is_empty() && self.unscanned.first().is_none())
    }
}

impl LiveIndex {
    /// `scans`: it gets the keys that exist, and not only those of later writes.
    pub(super) fn new(
        name: &[u8],
        definition: Arc<Definition>,
        stored: u8,
        scans: bool,
    ) -> LiveIndex {
        let built = Built::new(Index::new(definition.clone()), scans);
        let mut statistics = Statistics::default();
        statistics.unscanned_slots = built.unscanned_slots();
        LiveIndex {
            name: name.into(),
            definition,
            stored,
            built: Mutex::new(Arc::new(built)),
            interruptions: AtomicUsize::new(0),
            notes: Mutex::default(),
            statistics: Mutex::new(statistics),
            bytes: AtomicUsize::new(0),
            record_bytes: AtomicUsize::new(0),
            slow_search_at: Mutex::default(),
        }
    }

    /// The name that clients gave it.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Its database's place in storage.
    pub fn stored(&self) -> u8 {
        self.stored
    }

    /// Its size as of a moment ago. It does not wait for a step.
    pub fn statistics(&self) -> Statistics {
        self.statistics.lock().clone()
    }

    pub(super) fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// Marks it as created by a client, when the keys had this size.
    pub(super) fn created_beside(mut self, stored_bytes: Option<usize>) -> LiveIndex {
        Arc::get_mut(self.built.get_mut()).expect("no query has it yet").began_beside =
            stored_bytes;
        self
    }

    pub(super) fn is_of(&self, definition: &Arc<Definition>, stored: u8) -> bool {
        Arc::ptr_eq(&self.definition, definition) && self.stored == stored
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether a search in a transaction has just held up writes, only to be put off.
    pub(super) fn was_brief_search_slow(&self) -> bool {
        self.slow_search_at.lock().is_some_and(|at| at.elapsed() < SLOW_SEARCH_INTERVAL)
    }

    /// Notes that one has.
    pub(super) fn note_slow_brief_search(&self) {
        if !self.was_brief_search_slow() {
            *self.slow_search_at.lock() = Some(Instant::now());
        }
    }

    /// Estimates what it frees when a key of its database is deleted.
    pub(super) fn bytes_for(&self, packed: &Packed) -> usize {
        if !(self.definition.covers(packed.key()) && is_of_type(packed, &self.definition)) {
            return 0;
        }
        self.record_bytes.load(Ordering::Relaxed).min(BYTES_PER_KEY_BYTE_MAX * packed.heap_bytes())
    }

    pub(super) fn retire(&self, keyspace: &Keyspace) {
        let mut notes = self.notes.lock();
        notes.is_retired = true;
        let outdated_bytes = std::mem::take(&mut notes.outdated_bytes);
        keyspace.indexes.outdated_bytes.fetch_sub(outdated_bytes, Ordering::Relaxed);
        let copied_bytes = std::mem::take(&mut notes.copied_bytes);
        keyspace.indexes.copied_bytes.fetch_sub(copied_bytes, Ordering::Relaxed);
    }

    /// Makes one step, unless queries run. Returns whether another one should follow at once.
    pub fn catch_up(&self, keyspace: &Keyspace) -> bool {
        let mut locked = self.built.lock();
        if !self.needs_step(keyspace, &locked) && locked.failed.is_none() {
            return false;
        }
        let Some(built) = unpinned(&mut locked, PINNED_WAIT) else { return false };
        let before = built.progress;
        self.step(keyspace, built, STEP_WEIGHT);
        let (has_more, failed) =
            (!built.is_whole() && built.progress != before, built.failed.take());
        drop(locked);
        drop(failed);
        has_more
    }

    /// Whether it has all keys, but for those that were just written.
    pub fn is_built(&self) -> bool {
        self.statistics.lock().unscanned_slots == 0
    }

    /// Indexes the noted keys if there are too many.
    pub(super) fn relieve(&self, keyspace: &Keyspace) {
        let has_many_copies = keyspace.indexes.has_many_copies();
        let is_due = |notes: &Notes| notes.is_full() || (has_many_copies && notes.copied_bytes > 0);
        if !is_due(&self.notes.lock()) {
            return;
        }
        if let Some(built) =
            self.built.try_lock_for(QUICK_WAIT).as_mut().and_then(|it| Arc::get_mut(it))
        {
            return self.step(keyspace, built, 0);
        }
        if self.notes.lock().weight > 2 * BYPASSED_WEIGHT_MAX {
            self.interruptions.fetch_add(1, Ordering::Relaxed);
            keyspace.indexes.moments.drop_those_of(self);
            // Another step may be under way, which limits the notes only if writes wait for it.
            if let Some(built) = unpinned(&mut self.built.lock(), QUICK_WAIT) {
                self.step(keyspace, built, 0);
            }
        }
    }

    /// Whether new queries have to wait until those that run have ended, so that it can make a step.
    pub(super) fn awaits_queries(&self) -> bool {
        let is_step_due = || self.notes.lock().is_step_due();
        // A step may have ended meanwhile.
        is_step_due() && Arc::strong_count(&self.built.lock()) > 1 && is_step_due()
    }

    /// The index with all writes that have ended, after a step if it needs one. Whole slots may still be missing.
    /// `None`: it may not wait, and that would take long.
    pub(super) fn current(&self, keyspace: &Keyspace, may_wait: bool) -> Option<Pinned> {
        loop {
            let mut built =
                if may_wait { self.built.lock() } else { self.built.try_lock_for(QUICK_WAIT)? };
            let pinned = |built: &Arc<Built>, later| Some(Pinned { built: built.clone(), later });
            if !self.needs_step(keyspace, &built) {
                return pinned(&built, Vec::new());
            } else if !may_wait && !self.is_step_quick(keyspace, &built) {
                return None;
            } else if let Some(own) = Arc::get_mut(&mut built) {
                self.step(keyspace, own, if may_wait { STEP_WEIGHT } else { QUICK_WEIGHT });
                return pinned(&built, Vec::new());
            } else if let Some(later) = self.later_keys(keyspace) {
                return pinned(&built, later);
            }
            drop(built);
            may_wait.then(|| std::thread::sleep(QUICK_WAIT))?;
            keyspace.indexes.moments.expire();
        }
    }

    fn needs_step(&self, keyspace: &Keyspace, built: &Built) -> bool {
        !(self.notes.lock().is_empty() && built.is_whole()) || self.may_fit_now(keyspace, built)
    }

    /// Whether the next step meets no large key. The notes' weight has only the size that keys had before their writes.
    fn is_step_quick(&self, keyspace: &Keyspace, built: &Built) -> bool {
        if self.notes.lock().weight > QUICK_WEIGHT {
            return false;
        } else if keyspace.stored_bytes() <= QUICK_BYTES_MAX {
            return true;
        }
        let is_small = |later: LaterKeys| {
            later.iter().flat_map(|(_, it)| it).map(Packed::heap_bytes).sum::<usize>()
                <= QUICK_BYTES_MAX
        };
        built.is_whole()
            && !self.may_fit_now(keyspace, built)
            && self.later_keys(keyspace).is_some_and(is_small)
    }

    /// Whether it has failed and is freed, and much has changed since.
    fn may_fit_now(&self, keyspace: &Keyspace, built: &Built) -> bool {
        let Some(Failure { had_bytes, stored_bytes, large_key, was_replaying }) =
            built.failure.as_ref().filter(|_| built.failed.is_none())
        else {
            return false;
        };
        let has_shrunk = |before: usize, now: usize| now < before - before / CHANGE_ONE_IN;
        let bytes_of = |key| self.value_now(keyspace, key).map_or(0, |it| it.heap_bytes());
        let limit = keyspace.indexes.limit();
        let bytes_max = if *was_replaying { limit.data_bytes } else { limit.new_bytes };
        let room = bytes_max.saturating_sub(keyspace.data_bytes());
        room > had_bytes + had_bytes / CHANGE_ONE_IN + STEP_WEIGHT
            || has_shrunk(*stored_bytes, keyspace.stored_bytes())
            || large_key.as_ref().is_some_and(|(key, before)| has_shrunk(*before, bytes_of(key)))
    }

    /// The noted keys between two writes; `None`: they are too many, or whole slots.
    fn later_keys(&self, keyspace: &Keyspace) -> Option<LaterKeys> {
        let _between_writes = keyspace.writer();
        let notes = self.notes.lock();
        notes.can_be_bypassed().then_some(())?;
        let keys: Vec<Box<[u8]>> = notes.changed.keys().cloned().collect();
        drop(notes);
        let with_value = |key: Box<[u8]>| {
            let packed = self.value_now(keyspace, &key);
            (key, packed)
        };
        Some(keys.into_iter().map(with_value).collect())
    }

    /// A key as it is now, if it has the index's type.
    fn value_now(&self, keyspace: &Keyspace, key: &[u8]) -> Option<Packed> {
        let data = self.lock_slot(keyspace, slot_of(key))?;
        data.get(keyspace.hashed(key)).filter(|it| is_of_type(it, &self.definition)).cloned()
    }

    /// Whether it had slots to scan after its last step.
    pub(super) fn is_unfinished(&self) -> bool {
        self.statistics.lock().unscanned_slots > 0
    }

    /// Its size after the last step, if that has left slots to scan. The next step may take a second.
    pub(super) fn progress(&self) -> Option<Statistics> {
        let is_begun = |it: &Statistics| it.documents > 0 || it.unscanned_slots < SLOTS.into();
        Some(self.statistics()).filter(|it| it.unscanned_slots > 0 && is_begun(it))
    }

    /// Whether whole slots were replaced since its last step.
    pub(super) fn has_replaced_slots(&self) -> bool {
        self.notes.lock().replaced.is_some()
    }

    /// Notes are taken last: a scan reads each slot at another moment, and they make up the difference.
    fn step(&self, keyspace: &Keyspace, built: &mut Built, mut weight_left: usize) {
        let (limit, bytes_before, mut renewed_bytes) = (keyspace.indexes.limit(), self.bytes(), 0);
        if self.may_fit_now(keyspace, built) {
            let is_new = built.failure.as_ref().is_some_and(|it| !it.was_replaying);
            *built = Built {
                began_beside: is_new.then(|| keyspace.stored_bytes()),
                ..Built::new(Index::new(self.definition.clone()), true)
            };
        }
        built.began_beside = built.began_beside.filter(|_| !is_replaying(keyspace));
        let room = limit.data_bytes.saturating_sub(keyspace.data_bytes());
        weight_left = weight_left.min((room / BYTES_PER_WEIGHT_MAX).max(QUICK_WEIGHT));
        let awaits_eviction = limit.evicts && keyspace.data_bytes() > limit.data_bytes;
        let mut filling = Filling::begin(keyspace, self, &built.index, limit.machine_bytes);
        loop {
            if built.failure.is_none() && !awaits_eviction {
                self.work_on_slots(&mut filling, built, &mut weight_left);
            }
            let Notes { changed, replaced, outdated_bytes, copied_bytes, .. } = {
                let _between_writes = keyspace.writer();
                let mut notes = self.notes.lock();
                let rest = Notes { is_retired: notes.is_retired, ..Notes::default() };
                std::mem::replace(&mut *notes, rest)
            };
            renewed_bytes += outdated_bytes;
            keyspace.indexes.copied_bytes.fetch_sub(copied_bytes, Ordering::Relaxed);
            if built.failure.is_some() || filling.refused_bytes.is_some() {
                break;
            }
            for key in changed.into_keys() {
                self.refresh(&mut filling, &mut built.index, &key);
            }
            let Some(replaced) = replaced else { break };
            built.doubtful.extend(built.index.take_slots(&replaced));
            built.unscanned.add(&replaced);
            built.next_hash = 0;
            weight_left = weight_left.saturating_sub(QUICK_WEIGHT);
            if weight_left == 0 {
                break;
            }
        }
        if let Some(had_bytes) = filling.refused_bytes {
            self.fail(keyspace, built, had_bytes, filling.large_key.take());
        }
        self.publish(built);
        keyspace.indexes.count_bytes();
        let large_key = filling.end();
        keyspace.indexes.outdated_bytes.fetch_sub(renewed_bytes, Ordering::Release);
        // Later writes were admitted by a leader, whose index may have been whole by then.
        let of_new =
            |before| limit.new_bytes.saturating_add(keyspace.stored_bytes().saturating_sub(before));
        let bytes_max = match limit.evicts {
            true => limit.machine_bytes,
            false => built.began_beside.map_or(usize::MAX, of_new).min(limit.data_bytes),
        };
        built.began_beside = built.began_beside.filter(|_| !built.is_whole());
        if keyspace.data_bytes() > bytes_max && self.bytes() > bytes_before {
            self.fail(keyspace, built, self.bytes(), large_key);
            self.publish(built);
            keyspace.indexes.count_bytes();
        }
    }

    /// Replaces an index that does not fit by an empty one that says so.
    fn fail(
        &self,
        keyspace: &Keyspace,
        built: &mut Built,
        had_bytes: usize,
        large_key: Option<LargeKey>,
    ) {
        let (stored_bytes, was_replaying) = (keyspace.stored_bytes(), is_replaying(keyspace));
        let failure = Some(Failure { had_bytes, stored_bytes, large_key, was_replaying });
        let empty = Built::new(Index::too_large(self.definition.clone()), true);
        let failed = std::mem::replace(built, Built { failure, ..empty });
        built.failed = Some(Box::new(failed));
    }

    fn publish(&self, built: &Built) {
        let mut statistics = built.index.statistics();
        statistics.unscanned_slots = built.unscanned_slots();
        self.bytes.store(statistics.bytes as usize, Ordering::Relaxed);
        let records = (statistics.documents + statistics.failures).max(1);
        self.record_bytes.store((statistics.bytes / records) as usize, Ordering::Relaxed);
        *self.statistics.lock() = statistics;
    }

    fn work_on_slots(&self, filling: &mut Filling<'_>, built: &mut Built, weight_left: &mut usize) {
        while *weight_left > 0 && filling.refused_bytes.is_none() {
            let weight = match (built.doubtful.pop(), built.unscanned.first()) {
                (Some(key), _) => self.refresh(filling, &mut built.index, &key),
                (None, Some(slot)) => self.scan(filling, built, slot, *weight_left),
                (None, None) => return built.doubtful.shrink_to_fit(),
            };
            built.progress += 1;
            *weight_left = weight_left.saturating_sub(weight);
        }
    }

    /// Indexes the next keys of a slot. Returns the weight of that.
    fn scan(
        &self,
        filling: &mut Filling<'_>,
        built: &mut Built,
        slot: u16,
        weight_max: usize,
    ) -> usize {
        let (mut found, mut weight, mut rest) = (Vec::new(), 1, None);
        if let Some(data) = self.lock_slot(filling.keyspace, slot) {
            let mut last = None;
            for (hash, packed) in data.table().iter_from(built.next_hash) {
                if weight >= weight_max && last.is_some_and(|last| last != hash) {
                    rest = Some(hash);
                    break;
                }
                (last, weight) = (Some(hash), weight + LOOK_WEIGHT);
                if self.definition.covers(packed.key()) && is_of_type(packed, &self.definition) {
                    weight += INDEX_WEIGHT + packed.heap_bytes() / 4;
                    found.push(packed.clone());
                }
            }
        }
        built.next_hash = rest.unwrap_or(0);
        if rest.is_none() {
            built.unscanned.remove(slot);
        }
        for record in found.into_iter().map(Stored::whole) {
            filling.put(&mut built.index, (record.packed.key(), slot), Some(&record));
        }
        weight
    }

    /// Indexes a key as it was when the notes were last taken. Returns the weight of that.
    fn refresh(&self, filling: &mut Filling<'_>, index: &mut Index, key: &[u8]) -> usize {
        // A slot that was replaced since is scanned anew anyway.
        let record = self.read(filling.keyspace, key).unwrap_or(None).map(Stored::whole);
        filling.put(index, (key, slot_of(key)), record.as_ref());
        INDEX_WEIGHT + record.map_or(0, |record| record.packed.heap_bytes() / 4)
    }

    /// A key as it was when the notes were last taken, if it had the index's type.
    fn read(&self, keyspace: &Keyspace, key: &[u8]) -> search::Result<Option<Packed>> {
        let slot = slot_of(key);
        let data = self.lock_slot(keyspace, slot);
        let notes = self.notes.lock();
        if notes.is_retired || notes.replaced.as_ref().is_some_and(|slots| slots.contains(slot)) {
            return Err(Error::Interrupted);
        }
        let now = || {
            data.as_ref()?
                .get(keyspace.hashed(key))
                .filter(|it| is_of_type(it, &self.definition))
                .cloned()
        };
        Ok(notes.changed.get(key).cloned().unwrap_or_else(now))
    }

    fn lock_slot<'k>(&self, keyspace: &'k Keyspace, slot: u16) -> Option<MutexGuard<'k, SlotData>> {
        Some(
            keyspace.long_work.lock(&keyspace.stored(self.stored).slots()?[usize::from(slot)].data),
        )
    }

    /// Whether it has missed writes because it was dropped.
    pub(super) fn is_retired(&self) -> bool {
        self.notes.lock().is_retired
    }
}

/// The index for changes, once its queries have ended; `None`: that takes longer than `wait_max`.
fn unpinned(built: &mut Arc<Built>, wait_max: Duration) -> Option<&mut Built> {
    let began = Instant::now();
    while Arc::strong_count(built) > 1 && began.elapsed() < wait_max {
        std::thread::sleep(PINNED_POLL);
    }
    Arc::get_mut(built)
}

/// Whether the last entry that was applied is from before the replica's start.
pub(super) fn is_replaying(keyspace: &Keyspace) -> bool {
    keyspace.last_now_ms() < keyspace.indexes.limit().started_ms
}

/// The graphs of its vectors. Only the background task calls these.
impl LiveIndex {
    /// Makes one step towards graphs with all vectors; `false`: they have them, or a slow query runs. Searches go on
    /// while it is planned.
    pub fn link(&self) -> bool {
        let planned = self.pin();
        let (Some(change), progress) = (planned.index.plan_graph(), planned.progress) else {
            return false;
        };
        drop(planned);
        let mut built = self.built.lock();
        let built = unpinned(&mut built, PINNED_WAIT);
        // After a failure, the plan is for another index.
        let Some(built) = built.filter(|it| it.failure.is_none() && it.progress >= progress) else {
            return false;
        };
        built.index.change_graph(change);
        self.publish(built);
        true
    }

    fn pin(&self) -> Arc<Built> {
        self.built.lock().clone()
    }

    /// Whether a field has a graph.
    pub fn has_graph(&self) -> bool {
        self.definition.has_graph()
    }

    /// The vectors in its graphs, and how many were ever linked or removed.
    pub fn graph_progress(&self) -> (u64, u64) {
        self.pin().index.graph_progress()
    }

    /// Its graphs, for [`LiveIndex::adopt_graphs`].
    pub fn save_graphs(&self) -> Vec<u8> {
        self.pin().index.save_graphs()
    }

    /// Takes the links of saved graphs, before [`LiveIndex::link`] is first called. Returns how many vectors they had.
    pub fn adopt_graphs(&self, saved: &[u8]) -> u64 {
        let mut built = self.built.lock();
        // The first queries after a start have waited for the index, and would be slow without its graphs.
        let Some(built) = unpinned(&mut built, ADOPTION_WAIT) else { return 0 };
        let adopted = built.index.adopt_graphs(saved);
        self.publish(built);
        adopted
    }
}

/// The keys of an index at the moment that it shows, for as long as it is pinned.
pub(super) struct AtMoment<'m> {
    pub(super) keyspace: &'m Keyspace,
    pub(super) live: &'m LiveIndex,
}

impl AtMoment<'_> {
    pub(super) fn packed(&self, key: &[u8]) -> search::Result<Packed> {
        let packed = self.live.read(self.keyspace, key)?;
        debug_assert!(packed.is_some(), "every write is noted");
        packed.ok_or(Error::Interrupted)
    }
}

impl Store for AtMoment<'_> {
    fn get(&self, key: &[u8]) -> search::Result<Box<dyn Record + '_>> {
        Ok(Box::new(Stored::whole(self.packed(key)?)))
    }
}

/// Records that are not as the index has them: those of a draft, and hashes with fields that have expired.
#[derive(Clone, Default)]
pub(super) struct Apart(pub(super) BTreeMap<Box<[u8]>, Stored>);

impl Store for Apart {
    fn get(&self, key: &[u8]) -> search::Result<Box<dyn Record + '_>> {
        Ok(Box::new(self.0.get(key).ok_or(Error::Interrupted)?.clone()))
    }
}

#[cfg(test)]
mod tests;
