//! How much memory the keys of each type take, and which keys are the largest.
//!
//! Counted slot by slot, whenever a slot is written to a checkpoint, compared with other replicas, or loaded. So
//! nothing is scanned for it, and the numbers are as old as the last of these walks. Not part of the replicated
//! state.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::access::Found;
use crate::keyspace::Keyspace;
use crate::locks::Unit;
use crate::packed::Packed;
use crate::slot_data::SlotData;
use crate::value::Kind;

/// Smaller keys are not remembered by name, so the names take little memory beside the data.
const BIG_BYTES_MIN: usize = 16 * 1024;
/// Large keys remembered in each slot. Keys with the same hash tag share one.
const BIG_KEYS_OF_SLOT: usize = 8;
/// Bytes kept of a key's name.
const NAME_BYTES_MAX: usize = 4096;

/// The keys of one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypeSize {
    /// The type.
    pub kind: Kind,
    /// Number of keys.
    pub keys: u64,
    /// Bytes that they take, as MEMORY USAGE counts them.
    pub bytes: u64,
}

/// A large key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BigKey {
    /// Its database.
    pub db: u8,
    /// Its slot.
    pub slot: u16,
    /// The start of its name.
    pub key: Vec<u8>,
    /// Its type.
    pub kind: Kind,
    /// Bytes that it takes.
    pub bytes: u64,
}

/// The counts of all slots.
#[derive(Default)]
pub(crate) struct Census(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    slots: HashMap<u32, SlotCount>,
    /// The sums over all slots.
    types: Vec<TypeSize>,
}

/// The counts of one slot.
#[derive(Default)]
pub(crate) struct SlotCount {
    types: Vec<TypeSize>,
    /// The largest keys, the largest first: name, type and bytes.
    big: Vec<(Box<[u8]>, Kind, u64)>,
}

impl Census {
    /// Counts a slot anew.
    pub(crate) fn count(&self, unit: Unit, data: &SlotData) {
        let mut count = SlotCount::default();
        data.table().iter().for_each(|packed| count.add(packed));
        self.set(unit, count);
    }

    /// Replaces the counts of a slot.
    pub(crate) fn set(&self, unit: Unit, count: SlotCount) {
        if unit.is_of_kept_replies() {
            return;
        }
        let mut counts = self.0.lock();
        let Counts { slots, types } = &mut *counts;
        let before = match count.types.is_empty() {
            true => slots.remove(&unit.0),
            false => {
                add(types, &count.types);
                slots.insert(unit.0, count)
            }
        };
        for TypeSize { kind, keys, bytes } in before.unwrap_or_default().types {
            let sum = types.iter_mut().find(|sum| sum.kind == kind).expect("it was added before");
            (sum.keys, sum.bytes) = (sum.keys - keys, sum.bytes - bytes);
        }
    }
}

/// Adds the sizes of some keys to others.
fn add(sums: &mut Vec<TypeSize>, types: &[TypeSize]) {
    for size in types {
        match sums.iter_mut().find(|sum| sum.kind == size.kind) {
            Some(sum) => (sum.keys, sum.bytes) = (sum.keys + size.keys, sum.bytes + size.bytes),
            None => sums.push(*size),
        }
    }
}

impl SlotCount {
    /// Counts another key.
    pub(crate) fn add(&mut self, packed: &Packed) {
        let found = Found::new(packed, 0);
        let (kind, bytes) = (found.kind(), found.memory_bytes());
        add(&mut self.types, &[TypeSize { kind, keys: 1, bytes: bytes as u64 }]);
        if bytes >= BIG_BYTES_MIN {
            let name = &packed.key()[..packed.key().len().min(NAME_BYTES_MAX)];
            let at = self.big.partition_point(|(.., other)| *other >= bytes as u64);
            self.big.insert(at, (name.into(), kind, bytes as u64));
            self.big.truncate(BIG_KEYS_OF_SLOT);
        }
    }
}

impl Keyspace {
    /// The sizes of all types that occur.
    pub fn type_sizes(&self) -> Vec<TypeSize> {
        let counts = self.census().0.lock();
        counts.types.iter().copied().filter(|size| size.keys > 0).collect()
    }

    /// The largest keys, the largest first.
    pub fn big_keys(&self, count: usize) -> Vec<BigKey> {
        let databases: HashMap<u8, u8> =
            (0..self.databases()).map(|db| (self.stored_at(db), db)).collect();
        let counts = self.census().0.lock();
        let keys = counts.slots.iter().flat_map(|(unit, slot)| {
            slot.big.iter().map(|(key, kind, bytes)| (Unit(*unit), key, *kind, *bytes))
        });
        let mut largest: Vec<_> = keys.collect();
        largest.sort_by(|(_, one, _, a), (_, other, _, b)| b.cmp(a).then_with(|| one.cmp(other)));
        largest.truncate(count);
        let big = largest.into_iter().filter_map(|(unit, key, kind, bytes)| {
            let db = *databases.get(&unit.stored())?;
            Some(BigKey { db, slot: unit.slot(), key: key.to_vec(), kind, bytes })
        });
        big.collect()
    }

    /// Counts every slot now. Takes long with many keys.
    pub fn take_census(&self) {
        for db in 0..self.databases() {
            let stored = self.stored_at(db);
            for (number, slot) in (0..).zip(self.stored(stored).slots().unwrap_or_default()) {
                self.census().count(Unit::new(stored, number), &slot.data.lock());
            }
        }
    }
}
