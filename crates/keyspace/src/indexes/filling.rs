//! Keeps one step of an index within the memory of its process.
//!
//! `maxmemory` is checked after a step. That is too late for the process: a step indexes all keys that were written
//! since the last one, whatever their size, and an index may take twenty times the size of a key.

use std::sync::atomic::Ordering;

use base::AllocationMeter;
use search::{Index, Record};

use super::live::LiveIndex;
use super::records::Stored;
use crate::keyspace::Keyspace;

/// What a step, or a search that indexes some keys for itself, may take from the margin of the process.
pub(super) const UNCHECKED_BYTES_MAX: usize = 8 << 20;

/// The name of a [`LargeKey`] is kept only up to this length, since no limit counts it.
const NAME_BYTES_MAX: usize = 16 << 10;

/// A key that took more than [`UNCHECKED_BYTES_MAX`] by itself, with its size. Without it, an index that has
/// failed may fit.
pub(super) type LargeKey = (Box<[u8]>, usize);

/// The memory that one step has taken.
pub(super) struct Filling<'f> {
    pub(super) keyspace: &'f Keyspace,
    live: &'f LiveIndex,
    /// The limit as of the step's beginning. Later measurements of the process count what the step has taken.
    machine_bytes: usize,
    /// The index's size before the step.
    bytes_before: usize,
    /// What the step has really taken, in case the index counts too little.
    allocated: AllocationMeter,
    /// Its part of the keyspace's `growing_bytes`.
    grown_bytes: usize,
    /// Set once the index does not fit: the size that it needed then.
    pub(super) refused_bytes: Option<usize>,
    pub(super) large_key: Option<LargeKey>,
}

impl<'f> Filling<'f> {
    pub(super) fn begin(
        keyspace: &'f Keyspace,
        live: &'f LiveIndex,
        index: &Index,
        machine_bytes: usize,
    ) -> Filling<'f> {
        Filling {
            keyspace,
            live,
            machine_bytes,
            bytes_before: index.held_bytes(),
            allocated: AllocationMeter::start(),
            grown_bytes: 0,
            refused_bytes: None,
            large_key: None,
        }
    }

    /// Indexes a record, unless the index does not fit.
    pub(super) fn put(&mut self, index: &mut Index, key: (&[u8], u16), record: Option<&Stored>) {
        let (before, mut taken) = (index.held_bytes(), 0);
        if self.refused_bytes.is_some() || (record.is_some() && !self.may_reach(before)) {
            return;
        }
        index.put(key, record.map(|record| record as &dyn Record), &mut |bytes| {
            taken = bytes;
            self.may_reach(before + bytes)
        });
        if let Some(record) =
            record.filter(|_| taken > UNCHECKED_BYTES_MAX && key.0.len() <= NAME_BYTES_MAX)
        {
            self.large_key = Some((key.0.into(), record.packed.heap_bytes()));
        }
    }

    /// Call it when the keyspace counts the index's new size.
    pub(super) fn end(self) -> Option<LargeKey> {
        self.keyspace.indexes.growing_bytes.fetch_sub(self.grown_bytes, Ordering::Relaxed);
        self.large_key
    }

    /// Whether the index may have this size. Other indexes of the replica may be growing too.
    fn may_reach(&mut self, bytes: usize) -> bool {
        let bytes = bytes.max(self.bytes_before + self.allocated.bytes());
        let (indexes, grown_bytes) = (&self.keyspace.indexes, bytes - self.bytes_before);
        if grown_bytes <= UNCHECKED_BYTES_MAX {
            return true;
        }
        let of_all = indexes.growing_bytes.fetch_add(grown_bytes, Ordering::Relaxed);
        let of_others = of_all - self.grown_bytes;
        indexes.growing_bytes.fetch_sub(self.grown_bytes, Ordering::Relaxed);
        self.grown_bytes = grown_bytes;
        let fits = self.keyspace.data_bytes() + of_others + grown_bytes <= self.machine_bytes;
        if !fits || indexes.limit().is_full || self.live.is_retired() {
            self.refused_bytes = Some(bytes);
        }
        self.refused_bytes.is_none()
    }
}
