//! The items of a top-k: a heap with the smallest count on top, which the next item replaces.
//!
//! The order of items with equal counts depends on every step, and clients see it. So the steps are those of Redis.

use murmur2::murmur2;

use crate::pages::{COUNT_BYTES, Paged, Shared};
use crate::sketch::ITEM_STEPS_FREE;

/// Redis' seed for fingerprints.
const FINGERPRINT_SEED: u32 = 1919;

/// A place in the heap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) count: u32,
    fingerprint: u32,
    /// `None`: it is free.
    pub(crate) item: Option<Shared<[u8]>>,
}

impl Entry {
    pub(crate) fn new(item: &[u8], count: u32) -> Entry {
        Entry { count, fingerprint: fingerprint(item), item: Some(item.into()) }
    }

    /// 0 if the place is free.
    pub(crate) fn fingerprint(&self) -> u32 {
        self.fingerprint
    }
}

/// What distinguishes items in the counters.
pub(super) fn fingerprint(item: &[u8]) -> u32 {
    murmur2(item, FINGERPRINT_SEED)
}

/// All places, free ones included.
#[derive(Clone, Debug)]
pub(super) struct List {
    entries: Paged<Entry>,
    /// Of all items.
    item_bytes: usize,
}

impl List {
    /// The caller makes sure that there is at least one entry.
    pub(super) fn new(mut entries: Paged<Entry>) -> List {
        assert!(!entries.is_empty(), "a top-k has at least one place");
        let items = entries.iter().filter_map(|entry| entry.item.as_ref());
        let item_bytes = items.map(|item| item.len()).sum();
        entries.shrink_to_fit();
        List { entries, item_bytes }
    }

    pub(super) fn entries(&self) -> &Paged<Entry> {
        &self.entries
    }

    /// Estimated as if no place were free.
    pub(super) fn heap_bytes(&self) -> usize {
        self.entries.heap_bytes() + self.entries.len() * COUNT_BYTES + self.item_bytes
    }

    /// The bytes of all items.
    pub(super) fn item_bytes(&self) -> usize {
        self.item_bytes
    }

    /// What is charged for [`List::position`]. It compares all fingerprints, and items where they are equal.
    pub(super) fn search_steps(&self, item: &[u8]) -> u64 {
        let compared_bytes = self.entries.len().saturating_mul(item.len()).min(self.item_bytes);
        ((self.entries.len() / 4 + compared_bytes / 128) as u64).saturating_sub(ITEM_STEPS_FREE)
    }

    /// The smallest count; 0 while a place is free.
    pub(super) fn count_min(&self) -> u32 {
        self.entries[0].count
    }

    pub(super) fn position(&self, item: &[u8]) -> Option<usize> {
        let fingerprint = fingerprint(item);
        let is_it =
            |entry: &Entry| entry.fingerprint == fingerprint && entry.item.as_deref() == Some(item);
        self.entries.iter().position(is_it)
    }

    /// Sets an item's count, which must not be below the smallest one. Returns the item that it replaces.
    pub(super) fn set(&mut self, item: &[u8], count: u32) -> Option<Shared<[u8]>> {
        if let Some(at) = self.position(item) {
            self.entries[at].count = count;
            self.sift_down(at);
            return None;
        }
        let replaced = std::mem::replace(&mut self.entries[0], Entry::new(item, count)).item;
        self.item_bytes += item.len();
        self.item_bytes -= replaced.as_ref().map_or(0, |item| item.len());
        self.sift_down(0);
        replaced
    }

    /// Moves an entry down below all smaller ones; from the first position also below an equal one.
    fn sift_down(&mut self, mut at: usize) {
        let count = self.entries[at].count;
        let mut child = self.smaller_child(at);
        if child.is_some_and(|child| self.entries[child].count > count) {
            return;
        }
        while let Some(smaller) = child {
            let sinking = std::mem::take(&mut self.entries[at]);
            self.entries[at] = std::mem::replace(&mut self.entries[smaller], sinking);
            at = smaller;
            child = self.smaller_child(at).filter(|child| self.entries[*child].count < count);
        }
    }

    /// The first one, if both are equal.
    fn smaller_child(&self, at: usize) -> Option<usize> {
        let (left, right) = (2 * at + 1, 2 * at + 2);
        let count = |at: usize| (at < self.entries.len()).then(|| self.entries[at].count);
        let is_right = count(right).is_some_and(|right| Some(right) < count(left));
        count(left).map(|_| if is_right { right } else { left })
    }
}
