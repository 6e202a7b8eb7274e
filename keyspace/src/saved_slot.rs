//! What a pin keeps of a slot that changes before the pin has returned it.
//!
//! A write saves only the key that it changes, so that it does not wait for a copy of hundreds of
//! others. The pin's reader later combines the saved keys with those that have not changed. Keys are
//! saved by their hash, which gives their place in the slot's order.
//!
//! Invariant: the result has the same bytes that the slot had when the pin was taken.

use std::collections::BTreeMap;

use crate::long_work::{LongWork, LongWorkHost};
use crate::slot_data::SlotData;
use crate::unit::{encode_key, encode_slot_by};

/// At most one in so many keys of a slot is saved singly. A key takes more memory and time that way
/// than as a part of the whole slot.
const KEYS_PER_SAVED_KEY_MIN: usize = 8;

/// What a write may change in a slot.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// The key with this hash.
    Key(u32),
    /// All keys.
    Slot,
}

/// A slot as it was when a pin was taken.
pub(crate) enum SavedSlot {
    /// The serialized keys of each hash that was written since; no bytes if there were none. The slot
    /// itself has the other keys.
    Keys(BTreeMap<u32, Vec<u8>>),
    /// What the pin returns for the slot.
    Whole(Vec<u8>),
}

impl SavedSlot {
    /// For a slot that has not changed yet.
    pub(crate) fn new() -> SavedSlot {
        SavedSlot::Keys(BTreeMap::new())
    }

    /// Saves what is about to change in `data`, unless it was saved before.
    pub(crate) fn save(self, data: &SlotData, scope: Scope, long_work: &LongWorkHost) -> SavedSlot {
        let SavedSlot::Keys(mut keys) = self else { return self };
        match scope {
            Scope::Key(hash) if keys.contains_key(&hash) => {}
            Scope::Key(hash) if keys.len() < data.table().len() / KEYS_PER_SAVED_KEY_MIN => {
                keys.insert(hash, encode_keys_with(hash, data, long_work));
            }
            Scope::Key(_) | Scope::Slot => {
                let whole = || combine(&keys, data);
                return SavedSlot::Whole(long_work.run(
                    LongWork::Write,
                    data.counts().bytes,
                    whole,
                ));
            }
        }
        SavedSlot::Keys(keys)
    }

    /// What the pin returns for the slot, which now has `data`.
    pub(crate) fn into_bytes(self, data: &SlotData) -> Vec<u8> {
        match self {
            SavedSlot::Keys(keys) => combine(&keys, data),
            SavedSlot::Whole(bytes) => bytes,
        }
    }
}

/// The serialized keys that have this hash: one or none, unless hashes collide.
fn encode_keys_with(hash: u32, data: &SlotData, long_work: &LongWorkHost) -> Vec<u8> {
    let mut out = Vec::new();
    for (_, packed) in data.table().iter_from(hash).take_while(|(other, _)| *other == hash) {
        let bytes = packed.heap_bytes();
        long_work.run(LongWork::Write, bytes, || {
            out.reserve(bytes);
            encode_key(packed, &mut out);
        });
    }
    out
}

/// The serialized slot, with the saved keys in the place of the current ones.
fn combine(saved: &BTreeMap<u32, Vec<u8>>, data: &SlotData) -> Vec<u8> {
    encode_slot_by(data.counts().bytes, |out| {
        let mut saved = saved.iter().peekable();
        let mut last_saved = None;
        for (hash, packed) in data.table().iter_from(0) {
            while let Some((saved_hash, bytes)) = saved.next_if(|(other, _)| **other <= hash) {
                out.extend_from_slice(bytes);
                last_saved = Some(*saved_hash);
            }
            if last_saved != Some(hash) {
                encode_key(packed, out);
            }
        }
        saved.for_each(|(_, bytes)| out.extend_from_slice(bytes));
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::slot_data::Hashed;
    use crate::unit::encode_slot;
    use crate::value::{StringValue, Ttl};

    /// Sets a key, or removes it. Every three keys have the same hash.
    fn write(data: &mut SlotData, key: u8, value: Option<i64>) {
        let hashed = Hashed { key: &[key], hash: hash_of(key) };
        match value {
            Some(value) => data.set(hashed, StringValue::Int(value), Ttl::Clear, 0),
            None => data.remove(hashed),
        };
    }

    fn hash_of(key: u8) -> u32 {
        u32::from(key / 3) << 25
    }

    fn filled(keys: impl IntoIterator<Item = u8>) -> SlotData {
        let mut data = SlotData::default();
        keys.into_iter().for_each(|key| write(&mut data, key, Some(0)));
        data
    }

    proptest! {
        #[test]
        fn the_slot_comes_back_with_the_bytes_that_it_had(
            keys in prop::collection::vec(any::<u8>(), 0..300),
            writes in prop::collection::vec(any::<(u8, Option<i64>)>(), 0..30),
            is_cleared: bool,
        ) {
            let (mut data, long_work) = (filled(keys), LongWorkHost::default());
            let (before, mut saved) = (encode_slot(&data), SavedSlot::new());
            for (key, value) in writes {
                saved = saved.save(&data, Scope::Key(hash_of(key)), &long_work);
                write(&mut data, key, value);
            }
            if is_cleared {
                saved = saved.save(&data, Scope::Slot, &long_work);
                data.clear();
            }
            prop_assert_eq!(saved.into_bytes(&data), before);
        }
    }

    #[test]
    fn keys_are_saved_singly_up_to_an_eighth_of_the_slot() {
        let (data, long_work) = (filled(0..80), LongWorkHost::default());
        let save = |saved: SavedSlot, hash| saved.save(&data, Scope::Key(hash), &long_work);
        let saved = (0..10).chain(0..10).fold(SavedSlot::new(), save);
        assert!(matches!(&saved, SavedSlot::Keys(keys) if keys.len() == 10));
        assert!(matches!(save(saved, 10), SavedSlot::Whole(_)));
    }
}
