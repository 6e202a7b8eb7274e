//! Iterating over a database: SCAN, KEYS, RANDOMKEY.
//!
//! Keys are ordered by slot, then by hash within the slot; the order depends only on the keys.
//! SCAN's cursor is a position in that order, `slot << 32 | hash`, so a key that exists during the
//! whole iteration is visited exactly when the cursor passes it. A step costs what it visits, plus
//! at most 128 locks for each block of 128 slots that has keys. Keys with equal 32-bit hashes are
//! visited in one step: of n keys in a slot, n^2 / 2^33 pairs.

use parking_lot::{Mutex, MutexGuard};

use crate::access::{Found, View};
use crate::database::BLOCK_SLOTS;
use crate::locks::{Locks, Unit};
use crate::long_work::lock_quickly;
use crate::room::Lack;
use crate::slot::SLOTS;
use crate::slot_data::SlotData;
use crate::slot_ranges::{EVERY_SLOT, SlotRange, first_from};

/// Attempts of RANDOMKEY that may pick an expired key before it searches all keys.
const RANDOM_DRAWS_MAX: usize = 100;

/// RANDOMKEY picks among the keys in a window of hashes with about this many keys: enough to make
/// all keys nearly equally likely, and few enough to take a microsecond in a slot of millions.
const RANDOM_WINDOW_KEYS: u64 = 64;

impl View<'_> {
    /// One step of SCAN over the command's database: visits about `count` keys from `cursor` on (0
    /// to start), and returns the cursor to continue with, 0 at the end. Every key that exists
    /// during the whole iteration is visited, however tables grow or shrink meanwhile.
    pub fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&[u8], Found<'_>)) -> u64 {
        self.scan_within(EVERY_SLOT, cursor, count, visit)
    }

    /// [`View::scan`] over some of the slots.
    pub(crate) fn scan_within(
        &self,
        within: &[SlotRange],
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(&[u8], Found<'_>),
    ) -> u64 {
        let Ok(mut slot) = usize::try_from(cursor >> 32) else { return 0 };
        let mut from = cursor as u32;
        let mut visited = 0;
        while let Some(next) = self.next_slot(within, slot) {
            if next != slot {
                (slot, from) = (next, 0);
            }
            let rest = self.with_slot(slot, |data| {
                let mut last = None;
                for (hash, packed) in data.table().iter_from(from) {
                    if visited >= count && last.is_some_and(|last| last != hash) {
                        return Some(hash);
                    }
                    if self.is_live(packed) {
                        visit(packed.key(), self.found(packed));
                    }
                    visited += 1;
                    last = Some(hash);
                }
                None
            });
            match rest {
                Some(hash) => return (slot as u64) << 32 | u64::from(hash),
                None => (slot, from) = (slot + 1, 0),
            }
            if visited >= count || self.taken.lack().is_some() {
                return self.next_slot(within, slot).map_or(0, |slot| (slot as u64) << 32);
            }
        }
        0
    }

    /// Visits every key of the command's database (KEYS), in the order of [`View::scan`].
    pub fn for_each(&self, visit: &mut dyn FnMut(&[u8], Found<'_>)) {
        self.scan(0, usize::MAX, visit);
    }

    /// Keys in some of the database's slots, including expired ones that are not yet deleted.
    pub(crate) fn len_within(&self, within: &[SlotRange]) -> usize {
        let (mut len, mut slot) = (0, 0);
        while let Some(next) = self.next_slot(within, slot) {
            len += self.with_slot(next, |data| data.table().len());
            slot = next + 1;
        }
        len
    }

    /// A random key of the command's database, all about equally likely; `None` if it has none.
    pub fn random_key(&self) -> Option<Vec<u8>> {
        for _ in 0..RANDOM_DRAWS_MAX {
            let total = self.len();
            if total == 0 || self.taken.lack().is_some() {
                return None;
            }
            let drawn = self.random_key_at(self.random_below(total as u64) as usize);
            if let Some(key) = drawn {
                return Some(key);
            }
        }
        // Nearly all keys have expired, so the first live one is good enough.
        let mut first = None;
        self.for_each(&mut |key, _| {
            first.get_or_insert_with(|| key.to_vec());
        });
        first
    }

    /// A random key from the slot of the database's key number `rank`; `None` if it has expired.
    fn random_key_at(&self, mut rank: usize) -> Option<Vec<u8>> {
        let database = self.keyspace.database(self.db());
        let mut block = 0;
        while rank >= database.block_len(block) {
            rank -= database.block_len(block);
            block += 1;
            if block * BLOCK_SLOTS >= usize::from(SLOTS) {
                // A write changed the counts meanwhile.
                return None;
            }
        }
        let first = block * BLOCK_SLOTS;
        for slot in first..first + BLOCK_SLOTS {
            let len = self.with_slot(slot, |data| data.table().len());
            if rank < len {
                return self.random_key_in(slot);
            }
            rank -= len;
        }
        None
    }

    fn random_key_in(&self, slot: usize) -> Option<Vec<u8>> {
        let (start, choice) = (self.random() as u32, self.random());
        self.with_slot(slot, |data| {
            let len = data.table().len() as u64;
            // A window of hashes that wraps around, or all of them.
            let window = (RANDOM_WINDOW_KEYS << 32).checked_div(len)?.min(1 << 32);
            let start = if window == 1 << 32 { 0 } else { start };
            let end = u64::from(start) + window;
            let wrapped = end.saturating_sub(1 << 32);
            let below = |end: u64, from| {
                data.table().iter_from(from).take_while(move |(hash, _)| u64::from(*hash) < end)
            };
            let in_window = || below(end, start).chain(below(wrapped, 0));
            let count = in_window().count() as u64;
            let chosen = ((u128::from(choice) * u128::from(count)) >> 64) as usize;
            let (_, packed) = in_window().nth(chosen)?;
            self.is_live(packed).then(|| packed.key().to_vec())
        })
    }

    /// The first slot from `slot` on, among those in `within`, whose block of slots has keys.
    fn next_slot(&self, within: &[SlotRange], mut slot: usize) -> Option<usize> {
        let database = self.keyspace.database(self.db());
        loop {
            slot = first_from(within, slot)?;
            let block = slot / BLOCK_SLOTS;
            if database.block_len(block) > 0 {
                return Some(slot);
            }
            slot = (block + 1) * BLOCK_SLOTS;
        }
    }

    /// Calls `look` with a slot's data: one that is locked already, or else locks it for the call.
    fn with_slot<R: Default>(&self, slot: usize, look: impl FnOnce(&SlotData) -> R) -> R {
        let stored = self.keyspace.stored_at(self.db());
        match &self.locks {
            Locks::SlotBySlot => match self.keyspace.stored(stored).slots() {
                Some(slots) => self
                    .lock_for_visit(&slots[slot].data)
                    .map_or_else(R::default, |data| look(&data)),
                None => R::default(),
            },
            locks => match locks.get_unit(Unit::new(stored, slot as u16)) {
                Some(held) => look(&held.data),
                None => R::default(),
            },
        }
    }

    /// `None`: the read is quick, and has to run again.
    fn lock_for_visit<'d>(&self, data: &'d Mutex<SlotData>) -> Option<MutexGuard<'d, SlotData>> {
        if self.taken.room.is_none_or(|room| !room.is_quick) {
            return Some(self.keyspace.long_work.lock(data));
        }
        let locked = if self.taken.lack().is_none() { lock_quickly(data) } else { None };
        if locked.is_none() {
            self.taken.stop(Lack::Lock);
        }
        locked
    }
}
