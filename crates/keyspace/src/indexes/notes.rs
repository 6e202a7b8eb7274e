//! What writes tell an index: which of its keys have changed since it was last brought up to date, and what they were.
//!
//! A key that several indexes cover is copied for each. When these copies reach their limit, only the first index gets
//! one, and the others are told to scan the key's slot again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use search::SlotSet;

use super::live::LiveIndex;
use super::records::{copy_bytes, is_of_type};
use crate::keyspace::Keyspace;
use crate::locks::{Held, Unit};
use crate::packed::Packed;
use crate::slot_data::Hashed;

/// What a key counts beside its bytes. Indexing one costs about as much as splitting this much text.
const KEY_WEIGHT: usize = 512;

/// The weight at which apply indexes the keys itself: at most 16,384 keys, or some tenths of a second.
const WEIGHT_MAX: usize = 8 << 20;

/// While queries keep the index as it is, later ones index the noted keys for themselves up to this weight. Beyond it
/// they wait, and at twice as much the earlier ones are interrupted.
pub(super) const BYPASSED_WEIGHT_MAX: usize = 4 * WEIGHT_MAX;

/// They also wait once they have spent so long on that together. Otherwise each would run long enough to make the next
/// one do the same work. The time of a quick one does not count.
const BYPASSING_MAX: Duration = Duration::from_secs(1);
const QUICK_BYPASS_MAX: Duration = Duration::from_millis(20);

/// The changes that an index has not seen.
#[derive(Default)]
pub(super) struct Notes {
    /// Each key with its value before the first of them, if that had the index's type.
    pub(super) changed: BTreeMap<Box<[u8]>, Option<Packed>>,
    /// The slots whose keys were all replaced.
    pub(super) replaced: Option<SlotSet>,
    /// About the work to index the changed keys, in bytes of text.
    pub(super) weight: usize,
    /// About what the index holds for the earlier values of the changed keys.
    pub(super) outdated_bytes: usize,
    /// The memory for the keys that an earlier index covers too.
    pub(super) copied_bytes: usize,
    /// How long queries have indexed these keys for themselves.
    pub(super) bypassing: Duration,
    /// The index gets no more notes, since its definition is gone.
    pub(super) is_retired: bool,
}

impl Notes {
    pub(super) fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.replaced.is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.weight >= WEIGHT_MAX
    }

    /// Whether a query can tell from them which keys the index lacks, and these are not too many.
    pub(super) fn can_be_bypassed(&self) -> bool {
        self.replaced.is_none() && self.weight <= BYPASSED_WEIGHT_MAX
    }

    /// Whether a new query does better to wait for the next step.
    pub(super) fn is_step_due(&self) -> bool {
        !self.can_be_bypassed() || self.bypassing >= BYPASSING_MAX
    }

    /// Counts the time for which a query has indexed them for itself.
    pub(super) fn count_bypass(&mut self, time: Duration) {
        if time > QUICK_BYPASS_MAX {
            self.bypassing += time;
        }
    }
}

/// The indexes that writes have to tell. The writer has them, so that it needs no lock to find none.
#[derive(Default)]
pub(crate) struct Watchers {
    indexes: Vec<Arc<LiveIndex>>,
    /// A bit for each byte with which a prefix begins.
    first_bytes: [u64; 4],
}

impl Watchers {
    pub(super) fn of(indexes: &[Arc<LiveIndex>]) -> Watchers {
        let mut first_bytes = [0; 4];
        for prefix in indexes.iter().flat_map(|index| index.definition().prefixes()) {
            match prefix.first() {
                Some(byte) => first_bytes[usize::from(byte / 64)] |= 1 << (byte % 64),
                None => first_bytes = [u64::MAX; 4],
            }
        }
        Watchers { indexes: indexes.to_vec(), first_bytes }
    }

    /// `false`: no index covers the key. All other writes pay only for this.
    #[inline]
    pub(crate) fn may_cover(&self, key: &[u8]) -> bool {
        !self.indexes.is_empty()
            && key
                .first()
                .is_none_or(|byte| self.first_bytes[usize::from(byte / 64)] & 1 << (byte % 64) != 0)
            && self.indexes.iter().any(|index| index.definition().covers(key))
    }

    /// Call it before a key changes, with its slot locked until it has.
    #[cold]
    pub(crate) fn note(&self, keyspace: &Keyspace, held: &Held<'_>, hashed: Hashed<'_>) {
        let covers = |index: &&Arc<LiveIndex>| {
            index.stored() == held.unit.stored() && index.definition().covers(hashed.key)
        };
        let (indexes, slot) = (&keyspace.indexes, held.unit.slot());
        for (earlier, index) in self.indexes.iter().filter(covers).enumerate() {
            let mut notes = index.notes.lock();
            let is_replaced = notes.replaced.as_ref().is_some_and(|slots| slots.contains(slot));
            if (earlier > 0 && is_replaced) || notes.changed.contains_key(hashed.key) {
                continue;
            }
            let before =
                held.data.get(hashed).filter(|packed| is_of_type(packed, index.definition()));
            let was_empty = notes.is_empty();
            if earlier > 0 {
                let bytes = copy_bytes(hashed.key, before);
                if !indexes.admit_copy(bytes) {
                    notes.replaced.get_or_insert_default().insert(slot);
                    drop(notes);
                    indexes.wake();
                    continue;
                }
                notes.copied_bytes += bytes;
            }
            notes.weight += KEY_WEIGHT
                + hashed.key.len()
                + before.map_or(0, Packed::heap_bytes).min(WEIGHT_MAX / 8);
            let outdated_bytes = before.map_or(0, |packed| index.bytes_for(packed));
            notes.outdated_bytes += outdated_bytes;
            indexes.outdated_bytes.fetch_add(outdated_bytes, Ordering::Relaxed);
            notes.changed.insert(hashed.key.into(), before.cloned());
            if notes.is_full() {
                indexes.is_behind.store(true, Ordering::Relaxed);
            }
            drop(notes);
            if was_empty {
                indexes.wake();
            }
        }
    }

    /// Call it when all keys of a locked slot are replaced.
    pub(crate) fn note_slot(&self, keyspace: &Keyspace, unit: Unit) {
        for index in self.indexes.iter().filter(|index| index.stored() == unit.stored()) {
            let mut notes = index.notes.lock();
            let was_empty = notes.is_empty();
            notes.replaced.get_or_insert_default().insert(unit.slot());
            drop(notes);
            if was_empty {
                keyspace.indexes.wake();
            }
        }
    }
}
