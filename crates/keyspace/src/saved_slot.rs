//! A slot as it was when a pin was taken, read in small steps while it changes.
//!
//! The pin's reader goes through the slot in the order of hashes. A write ahead of it first saves a clone of its key,
//! which takes constant time. A slot that is emptied hands over its whole table.
//!
//! Invariant: the reader visits exactly the keys that the slot had when the pin was taken.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::packed::Packed;
use crate::table::Table;

/// What a step visits under the slot's lock: about a tenth of a millisecond of work.
const STEP_BYTES_MAX: usize = 64 << 10;

/// A larger key is cloned under the lock, and visited without it. The clone holds about this much itself, and shares
/// the rest.
const LOCKED_KEY_BYTES_MAX: usize = 16 << 10;

/// What a saved hash takes besides its keys.
const HASH_BYTES: usize = 80;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct SavedSlot {
    /// The keys with lower hashes were visited.
    from: u32,
    /// The keys of each hash that was written since: one or none, unless hashes collide.
    keys: BTreeMap<u32, Vec<Packed>>,
    /// The table with the other keys, once the slot no longer has it.
    table: Option<Arc<Table>>,
    /// The memory that only this holds.
    bytes: usize,
}

/// The result of a step.
pub(crate) struct Step {
    /// Clones of large keys, which are still to be visited.
    pub(crate) large: Vec<Packed>,
    pub(crate) is_last: bool,
}

impl SavedSlot {
    /// Saves the keys of a hash that is about to change in `current`, unless that is needless.
    pub(crate) fn save_key(&mut self, hash: u32, current: &Table) {
        if self.table.is_some() || hash < self.from || self.keys.contains_key(&hash) {
            return;
        }
        let same = current.iter_from(hash).take_while(|(other, _)| *other == hash);
        let mut keys = Vec::new();
        for (_, packed) in same {
            keys.reserve_exact(1);
            keys.push(packed.clone());
        }
        self.bytes += bytes_of(&keys);
        self.keys.insert(hash, keys);
    }

    /// Keeps the table that the slot has given up, with keys of this many bytes.
    pub(crate) fn save_table(&mut self, table: &Arc<Table>, bytes: usize) {
        if self.table.is_none() {
            self.table = Some(table.clone());
            self.bytes += bytes;
        }
    }

    /// Whether later changes of the slot may have to be saved.
    pub(crate) fn follows_slot(&self) -> bool {
        self.table.is_none()
    }

    /// The memory that it keeps from being freed, without pages that large values have replaced.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Visits the next keys. `current` is the slot's table.
    pub(crate) fn step(&mut self, current: &Table, visit: &mut impl FnMut(&Packed)) -> Step {
        let (mut large, mut bytes) = (Vec::new(), 0);
        let table = self.table.as_deref().unwrap_or(current);
        let mut unchanged = table.iter_from(self.from).peekable();
        loop {
            let next_saved = self.keys.first_key_value().map(|(hash, _)| *hash);
            let Some(hash) =
                unchanged.peek().map(|(hash, _)| *hash).into_iter().chain(next_saved).min()
            else {
                return Step { large, is_last: true };
            };
            if bytes >= STEP_BYTES_MAX {
                self.from = hash;
                return Step { large, is_last: false };
            }
            let mut take = |packed: &Packed| {
                let own = packed.heap_bytes();
                if own > LOCKED_KEY_BYTES_MAX {
                    large.push(packed.clone())
                } else {
                    visit(packed)
                }
                bytes += own;
            };
            let is_saved = next_saved == Some(hash);
            while let Some((_, packed)) = unchanged.next_if(|(other, _)| *other == hash) {
                if !is_saved {
                    take(packed);
                }
            }
            if is_saved && let Some((_, keys)) = self.keys.pop_first() {
                keys.iter().for_each(take);
                self.bytes -= bytes_of(&keys);
                bytes += HASH_BYTES;
            }
        }
    }
}

fn bytes_of(keys: &[Packed]) -> usize {
    let own = |packed: &Packed| match packed.value().kind() {
        // A string is mostly replaced as a whole.
        crate::value::Kind::String => packed.heap_bytes(),
        _ => packed.heap_bytes().min(LOCKED_KEY_BYTES_MAX),
    };
    HASH_BYTES + keys.iter().map(own).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::slot_data::{Hashed, SlotData};
    use crate::unit::digest_key;
    use crate::value::{StringValue, Ttl};

    /// Sets a key to a value of so many times 100 bytes, or removes it.
    fn write(data: &mut SlotData, key: u8, len: Option<u8>) {
        let hashed = Hashed { key: &[key], hash: hash_of(key) };
        match len.map(|len| vec![len; usize::from(len) * 100]) {
            Some(value) => data.set(hashed, StringValue::Bytes(&value), Ttl::Clear, 0),
            None => data.remove(hashed),
        };
    }

    /// Every three keys have the same hash.
    fn hash_of(key: u8) -> u32 {
        u32::from(key / 3) << 25
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_reader_sees_the_keys_that_the_slot_had(
            keys in prop::collection::vec(any::<(u8, u8)>(), 0..100),
            writes in prop::collection::vec(any::<(u8, Option<u8>)>(), 0..60),
            cleared_at in 0..60_usize,
        ) {
            let (mut data, mut saved) = (SlotData::default(), SavedSlot::default());
            keys.into_iter().for_each(|(key, len)| write(&mut data, key, Some(len)));
            let mut before: Vec<u64> = data.table().iter().map(digest_key).collect();
            let mut seen = Vec::new();
            for round in 0.. {
                for (key, len) in writes.iter().skip(3 * round).take(3) {
                    saved.save_key(hash_of(*key), data.table());
                    write(&mut data, *key, *len);
                }
                if round == cleared_at {
                    saved.save_table(&Arc::new(data.clear()), 0);
                }
                let step = saved.step(data.table(), &mut |packed| seen.push(digest_key(packed)));
                seen.extend(step.large.iter().map(digest_key));
                if step.is_last {
                    break;
                }
            }
            before.sort_unstable();
            seen.sort_unstable();
            prop_assert_eq!((seen, saved.bytes()), (before, 0));
        }
    }
}
