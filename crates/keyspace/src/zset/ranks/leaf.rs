//! A leaf of the tree: entries in order. Scores and positions have an array each, so that a search
//! reads little memory, and an entry costs 12 bytes plus its share of the free space.

use std::ops::Range;

use crate::pages::Shared;

/// Entries in a leaf. With its reference count they make it 1,528 bytes, just below an allocator's size class of 1,536.
pub(super) const ENTRIES_MAX: usize = 126;

/// A member in the order.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Entry {
    /// Never NaN.
    pub(crate) score: f64,
    /// The position at which the member is stored.
    pub(crate) position: u32,
}

/// Up to [`ENTRIES_MAX`] entries.
#[derive(Clone, Debug)]
pub(super) struct Leaf {
    scores: [f64; ENTRIES_MAX],
    positions: [u32; ENTRIES_MAX],
    len: u16,
}

impl Leaf {
    pub(super) fn new() -> Shared<Leaf> {
        Shared::new(Leaf { scores: [0.0; ENTRIES_MAX], positions: [0; ENTRIES_MAX], len: 0 })
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.len)
    }

    pub(super) fn entry(&self, index: usize) -> Entry {
        debug_assert!(index < self.len());
        Entry { score: self.scores[index], position: self.positions[index] }
    }

    pub(super) fn set_position(&mut self, index: usize, position: u32) {
        debug_assert!(index < self.len());
        self.positions[index] = position;
    }

    /// The number of entries at the start for which `before` is `true`. It must be `false` for all
    /// entries after those.
    pub(super) fn partition_point(&self, before: impl Fn(f64, u32) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = (low + high) / 2;
            if before(self.scores[middle], self.positions[middle]) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Inserts an entry. The leaf must not be full.
    pub(super) fn insert(&mut self, index: usize, entry: Entry) {
        let len = self.len();
        self.scores.copy_within(index..len, index + 1);
        self.positions.copy_within(index..len, index + 1);
        self.scores[index] = entry.score;
        self.positions[index] = entry.position;
        self.len += 1;
    }

    /// Removes entries.
    pub(super) fn remove(&mut self, indexes: Range<usize>) {
        let len = self.len();
        self.scores.copy_within(indexes.end..len, indexes.start);
        self.positions.copy_within(indexes.end..len, indexes.start);
        self.len -= indexes.len() as u16;
    }

    /// Moves entries between two adjacent leaves so that the left one has `left_len`.
    pub(super) fn balance(left: &mut Leaf, right: &mut Leaf, left_len: usize) {
        let (left_before, right_before) = (left.len(), right.len());
        let right_len = left_before + right_before - left_len;
        if left_len < left_before {
            let moved = left_before - left_len;
            right.scores.copy_within(..right_before, moved);
            right.positions.copy_within(..right_before, moved);
            right.scores[..moved].copy_from_slice(&left.scores[left_len..left_before]);
            right.positions[..moved].copy_from_slice(&left.positions[left_len..left_before]);
        } else {
            let moved = left_len - left_before;
            left.scores[left_before..left_len].copy_from_slice(&right.scores[..moved]);
            left.positions[left_before..left_len].copy_from_slice(&right.positions[..moved]);
            right.scores.copy_within(moved..right_before, 0);
            right.positions.copy_within(moved..right_before, 0);
        }
        left.len = left_len as u16;
        right.len = right_len as u16;
    }
}
