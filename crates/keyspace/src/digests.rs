//! Digests of a snapshot, to compare replicas at the same log entry.
//!
//! They cover everything that affects the outcome of later entries: keys, values, encodings, expiry
//! times, and the keyspace's metadata with time, seeds, limits, scripts and functions. They leave
//! out access data, which each replica has for itself.

use parking_lot::MutexGuard;

use crate::hashing::hash;
use crate::keyspace::{Keyspace, META_UNIT, UnitId};
use crate::packed::Packed;
use crate::pin::Pin;
use crate::saved_slot::SavedSlot;
use crate::unit::{DIGEST_SEED, digest_key};

/// Replicas compare digests only if their versions are equal. Raise it when the digest of an equal
/// state changes: with the hash function, the layout of the metadata, or that of a collection.
pub const DIGEST_VERSION: u32 = 1;

/// The digests of a snapshot, read unit by unit while writes go on. Dropping it takes the lock that
/// writes hold.
pub struct DigestPin(pub(crate) Pin);

impl DigestPin {
    /// Identifies the snapshot, as [`Pin::epoch`] does.
    pub fn epoch(&self) -> u64 {
        self.0.epoch()
    }

    /// The next unit and its digest. The replies that ONCE keeps are left out.
    pub fn next_unit(&mut self) -> Option<(UnitId, u64)> {
        if let Some(meta) = self.0.take_meta() {
            return Some((META_UNIT, digest_of(&meta)));
        }
        let unit = self.0.next_slot().filter(|unit| !unit.is_of_kept_replies())?;
        let mut sum: u64 = 0;
        self.0.visit_slot(unit, &mut |packed: &Packed| sum = sum.wrapping_add(digest_key(packed)));
        Some((unit.id(), sum))
    }
}

/// The digest of bytes that are equal on every replica.
pub fn digest_of(bytes: &[u8]) -> u64 {
    hash(DIGEST_SEED, bytes)
}

impl Keyspace {
    /// A digest of one slot's keys, values and TTLs, equal on every replica whatever the tables' history; 0 for an
    /// empty slot. It locks the slot for a short step at a time, so it means nothing if the slot changes meanwhile.
    ///
    /// It is the sum of the keys' digests, not their exclusive or, in which two equal terms would cancel out.
    pub fn digest(&self, db: u8, slot: u16) -> u64 {
        let (mut reader, mut sum) = (SavedSlot::default(), 0_u64);
        let mut add = |packed: &Packed| sum = sum.wrapping_add(digest_key(packed));
        while let Some(data) = self.lock_slot(db, slot) {
            let step = reader.step(data.table(), &mut add);
            MutexGuard::unlock_fair(data);
            step.large.iter().for_each(&mut add);
            if step.is_last {
                break;
            }
        }
        sum
    }
}
