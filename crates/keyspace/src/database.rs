//! One database: 16,384 slots, each with its table and lock, and counts that can be read without a
//! lock.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::slot::SLOTS;
use crate::slot_data::{Counts, SlotData};

/// Slots whose keys are counted together, so that SCAN and RANDOMKEY skip empty regions without
/// locking: they read up to 128 counts, then lock at most 128 slots.
pub(crate) const BLOCK_SLOTS: usize = 128;

const BLOCKS: usize = SLOTS as usize / BLOCK_SLOTS;

/// One slot, on a cache line of its own. The lock is a `parking_lot` mutex rather than a read-write
/// lock: it takes one byte and one atomic operation, and readers seldom meet in one slot.
#[repr(align(64))]
pub(crate) struct Slot {
    pub(crate) data: Mutex<SlotData>,
}

/// The slots of a database.
struct Slots {
    all: Box<[Slot]>,
    /// For each slot: nothing expires before this. Copies of the values behind the locks, side by side, since the
    /// expiry cycle reads all of them.
    next_expiry_ms: Box<[AtomicU64]>,
    /// For each slot its keys, and those with an expiry, for eviction. Copies too.
    keys: Box<[AtomicU32]>,
    volatile: Box<[AtomicU32]>,
}

/// One database. Its slots take more than 1 MiB, so they are allocated on the first write.
pub(crate) struct Database {
    slots: OnceLock<Slots>,
    block_keys: [AtomicUsize; BLOCKS],
    block_volatile: [AtomicUsize; BLOCKS],
    keys: AtomicUsize,
    volatile: AtomicUsize,
    timed: AtomicUsize,
    bytes: AtomicUsize,
}

impl Database {
    /// An empty database without slots.
    pub(crate) fn new() -> Database {
        Database {
            slots: OnceLock::new(),
            block_keys: std::array::from_fn(|_| AtomicUsize::new(0)),
            block_volatile: std::array::from_fn(|_| AtomicUsize::new(0)),
            keys: AtomicUsize::new(0),
            volatile: AtomicUsize::new(0),
            timed: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    /// Its slots, if they are allocated.
    pub(crate) fn slots(&self) -> Option<&[Slot]> {
        self.slots.get().map(|slots| &slots.all[..])
    }

    /// Its slots; allocates them if necessary.
    pub(crate) fn slots_or_make(&self) -> &[Slot] {
        let slots = self.slots.get_or_init(|| {
            let numbers = 0..usize::from(SLOTS);
            Slots {
                all: numbers.clone().map(|_| Slot { data: Mutex::default() }).collect(),
                keys: numbers.clone().map(|_| AtomicU32::new(0)).collect(),
                volatile: numbers.clone().map(|_| AtomicU32::new(0)).collect(),
                next_expiry_ms: numbers.map(|_| AtomicU64::new(u64::MAX)).collect(),
            }
        });
        &slots.all
    }

    /// Updates the totals after a slot changed. Only the one writer calls it, so nothing is lost
    /// between load and store.
    pub(crate) fn update_totals(&self, slot: u16, before: Counts, after: Counts) {
        let add = |total: &AtomicUsize, before: usize, after: usize| {
            if before != after {
                let sum = total.load(Ordering::Relaxed).wrapping_add(after).wrapping_sub(before);
                total.store(sum, Ordering::Relaxed);
            }
        };
        if (before.keys, before.volatile) != (after.keys, after.volatile) {
            let (slots, slot) = (self.slots.get().expect("one was changed"), usize::from(slot));
            slots.keys[slot].store(after.keys as u32, Ordering::Relaxed);
            add(&self.block_keys[slot / BLOCK_SLOTS], before.keys, after.keys);
            add(&self.keys, before.keys, after.keys);
            if before.volatile != after.volatile {
                slots.volatile[slot].store(after.volatile as u32, Ordering::Relaxed);
                add(&self.block_volatile[slot / BLOCK_SLOTS], before.volatile, after.volatile);
                add(&self.volatile, before.volatile, after.volatile);
            }
        }
        add(&self.timed, before.timed, after.timed);
        add(&self.bytes, before.bytes, after.bytes);
        if before.next_expiry_ms != after.next_expiry_ms {
            self.set_next_expiry_ms(slot, after.next_expiry_ms);
        }
    }

    /// No key and no field of a hash in the slot expires before this.
    pub(crate) fn next_expiry_ms(&self, slot: u16) -> u64 {
        let slots = self.slots.get();
        slots.map_or(u64::MAX, |slots| {
            slots.next_expiry_ms[usize::from(slot)].load(Ordering::Relaxed)
        })
    }

    /// Publishes the value behind the slot's lock.
    pub(crate) fn set_next_expiry_ms(&self, slot: u16, next_expiry_ms: u64) {
        let slots = self.slots.get().expect("one of its slots was changed");
        slots.next_expiry_ms[usize::from(slot)].store(next_expiry_ms, Ordering::Relaxed);
    }

    /// Keys in a block of [`BLOCK_SLOTS`] slots.
    pub(crate) fn block_len(&self, block: usize) -> usize {
        self.block_keys[block].load(Ordering::Relaxed)
    }

    /// The slot of the key with this rank, if the keys are sorted by slot; only those with an expiry if
    /// `volatile_only`. `None`: there are fewer, or a write came in between.
    pub(crate) fn slot_of_rank(&self, mut rank: usize, volatile_only: bool) -> Option<u16> {
        let slots = self.slots.get()?;
        let (blocks, slots) = match volatile_only {
            true => (&self.block_volatile, &slots.volatile),
            false => (&self.block_keys, &slots.keys),
        };
        let mut has_rank = |count: usize| rank.checked_sub(count).map(|rest| rank = rest).is_none();
        let block = blocks.iter().position(|count| has_rank(count.load(Ordering::Relaxed)))?;
        let within = &slots[block * BLOCK_SLOTS..][..BLOCK_SLOTS];
        let slot =
            within.iter().position(|count| has_rank(count.load(Ordering::Relaxed) as usize))?;
        Some((block * BLOCK_SLOTS + slot) as u16)
    }

    /// The slots that have keys, in ascending order.
    pub(crate) fn occupied_slots(&self) -> impl Iterator<Item = u16> {
        let keys = self.slots.get().map_or(&[][..], |slots| &slots.keys);
        let blocks = (0..keys.len() / BLOCK_SLOTS)
            .filter(|block| self.block_keys[*block].load(Ordering::Relaxed) > 0);
        let slots = blocks.flat_map(|block| block * BLOCK_SLOTS..(block + 1) * BLOCK_SLOTS);
        slots.filter(|slot| keys[*slot].load(Ordering::Relaxed) > 0).map(|slot| slot as u16)
    }

    /// Keys.
    pub(crate) fn len(&self) -> usize {
        self.keys.load(Ordering::Relaxed)
    }

    /// Keys with an expiry.
    pub(crate) fn volatile_len(&self) -> usize {
        self.volatile.load(Ordering::Relaxed)
    }

    /// Hashes with fields that expire.
    pub(crate) fn timed_len(&self) -> usize {
        self.timed.load(Ordering::Relaxed)
    }

    /// Bytes of its keys, values and their tables. Its slots take the same however many keys they have, and do not
    /// count.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_a_cache_line() {
        assert_eq!(size_of::<Slot>(), 64);
    }
}
