//! The search for expired keys and fields of hashes, which the leader deletes by a log entry.
//!
//! Each slot has a lower bound on its next expiry, so slots in which nothing has expired are
//! skipped without locking. Visiting a slot from start to end makes its bound exact. A slot with
//! more keys than one call may check is visited in parts and keeps its bound, so it is searched
//! again and again, at the bounded cost of a call.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::keyspace::Keyspace;
use crate::locks::Unit;
use crate::once::KEPT_REPLIES;
use crate::packed::{Packed, Value};
use crate::slot::SLOTS;
use crate::slot_data::is_live;

/// Keys that one call checks: some milliseconds if none of them is in the CPU's cache. A slot may
/// not be locked, or a thread occupied, for longer.
const KEYS_CHECKED_MAX: usize = 20_000;

/// A key that has expired, or a hash with fields that have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expired {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
    /// How many fields to delete; `None`: the key itself has expired.
    pub fields: Option<usize>,
}

impl Expired {
    /// How many keys or fields to delete.
    pub fn count(&self) -> usize {
        self.fields.unwrap_or(1)
    }
}

/// The position within a large slot that is visited in parts: its unit, and the hash to continue
/// from.
#[derive(Default)]
pub(crate) struct ExpiryProgress(AtomicU64);

impl ExpiryProgress {
    /// The hash to continue from in a unit.
    fn from(&self, unit: Unit) -> u32 {
        let progress = self.0.load(Ordering::Relaxed);
        if progress >> 32 == u64::from(unit.0) { progress as u32 } else { 0 }
    }

    fn set(&self, unit: Unit, hash: u32) {
        self.0.store(u64::from(unit.0) << 32 | u64::from(hash), Ordering::Relaxed);
    }
}

impl Keyspace {
    /// Finds up to `limit` expired keys and fields, for the leader's expiry cycle. Starts at unit
    /// `cursor` and returns the one to continue from, 0 at the end. Visits only slots that
    /// `may_delete` accepts and in which something can have expired, and stops early when it has
    /// checked enough keys. Call it again after the deletion: it continues with the same hash if
    /// that has more expired fields.
    pub fn expired(
        &self,
        now_ms: u64,
        cursor: u32,
        limit: usize,
        may_delete: &dyn Fn(u16) -> bool,
        found: &mut Vec<Expired>,
    ) -> u32 {
        let now_ms = now_ms.max(self.last_now_ms());
        let (mut left, mut checked) = (limit, 0);
        for db in (0..self.databases()).chain([KEPT_REPLIES]) {
            let database = self.database(db);
            let has_expiries = database.volatile_len() > 0 || database.timed_len() > 0;
            let Some(slots) = database.slots().filter(|_| has_expiries) else { continue };
            let units = (0..SLOTS).map(|slot| Unit::new(db, slot)).zip(slots);
            for (unit, slot) in units.filter(|(unit, _)| unit.0 >= cursor) {
                // A key lives through the millisecond of its expiry.
                if database.next_expiry_ms(unit.slot()) >= now_ms
                    || !may_delete(unit.slot())
                    || self.is_imported(unit.slot())
                {
                    continue;
                }
                let mut data = slot.data.lock();
                let from = self.expiry_progress().from(unit);
                for (hash, packed) in data.table().iter_from(from) {
                    if left == 0 || checked == KEYS_CHECKED_MAX {
                        self.expiry_progress().set(unit, hash);
                        return unit.0;
                    }
                    checked += 1;
                    let count = expired_len(packed, now_ms);
                    if count == 0 {
                        continue;
                    }
                    let fields = is_live(packed, now_ms).then_some(count.min(left));
                    let expired = Expired { db, key: packed.key().to_vec(), fields };
                    left -= expired.count();
                    found.push(expired);
                    if fields.is_some_and(|fields| fields < count) {
                        self.expiry_progress().set(unit, hash);
                        return unit.0;
                    }
                }
                self.expiry_progress().set(unit, 0);
                if from == 0 {
                    data.tighten_expiry();
                    database.set_next_expiry_ms(unit.slot(), data.counts().next_expiry_ms);
                }
            }
        }
        0
    }
}

/// 1 for an expired key, else the number of expired fields.
pub(crate) fn expired_len(packed: &Packed, now_ms: u64) -> usize {
    match packed.value() {
        _ if !is_live(packed, now_ms) => 1,
        Value::Hash(hash) => hash.expired_len(now_ms),
        Value::Int(_) | Value::Bytes(_) | Value::Object(_) => 0,
    }
}
