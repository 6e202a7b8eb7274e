//! The search for expired keys and fields of hashes, which the leader deletes by a log entry.
//!
//! Each slot has a lower bound on its next expiry, so slots in which nothing has expired are
//! skipped without locking. Its table has such bounds for every few keys, so a *pass* over a slot costs about what has
//! expired in it, and raises its bound. A pass that is too long for one call is made in parts, and the other slots have
//! their turn between them.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::Mutex;

use crate::keyspace::Keyspace;
use crate::locks::Unit;
use crate::once::KEPT_REPLIES;
use crate::packed::{Packed, Value};
use crate::slot::SLOTS;
use crate::slot_data::{SlotData, is_live};
use crate::table::ExpiryCheck;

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

/// Where the search continues.
#[derive(Default)]
pub(crate) struct ExpiryProgress(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    /// The database and the slot with which the next call begins.
    next: (u8, u16),
    /// The passes that are not finished, by the slots' units: the hashes to continue from.
    passes: BTreeMap<u32, u32>,
}

/// What one call looks for, and may still do.
struct Search<'f> {
    now_ms: u64,
    count_left: usize,
    checks_left: usize,
    found: &'f mut Vec<Expired>,
}

impl Keyspace {
    /// Finds up to `limit` expired keys and fields, for the leader's expiry cycle. Visits only slots that `may_delete`
    /// accepts and in which something can have expired, and stops early when it has checked enough keys. Returns
    /// whether it came round; if not, the next call continues.
    pub fn expired(
        &self,
        now_ms: u64,
        limit: usize,
        may_delete: &dyn Fn(u16) -> bool,
        found: &mut Vec<Expired>,
    ) -> bool {
        let now_ms = now_ms.max(self.last_now_ms());
        let mut search = Search { now_ms, count_left: limit, checks_left: KEYS_CHECKED_MAX, found };
        let progress = &mut *self.expiry_progress().0.lock();
        for (db, slots) in self.once_round(progress.next) {
            let (database, stored) = (self.database(db), self.stored_at(db));
            if database.volatile_len() == 0 && database.timed_len() == 0 {
                continue;
            }
            for slot in slots {
                let unit = Unit::new(stored, slot).0;
                // A key lives through the millisecond of its expiry.
                let is_due = database.next_expiry_ms(slot) < now_ms
                    || (!progress.passes.is_empty() && progress.passes.contains_key(&unit));
                if !is_due || !may_delete(slot) || self.is_imported(slot) {
                    continue;
                }
                let mut data =
                    database.slots().expect("it has keys")[usize::from(slot)].data.lock();
                let from = progress.passes.remove(&unit).unwrap_or(0);
                let passed = search.pass(db, &mut data, from);
                database.set_next_expiry_ms(slot, data.counts().next_expiry_ms);
                if let Err(from) = passed {
                    progress.passes.insert(unit, from);
                }
                if passed.is_err() || search.checks_left == 0 {
                    progress.next = (db, slot + 1);
                    return false;
                }
            }
        }
        true
    }

    /// All slots of all databases, beginning with this one.
    fn once_round(&self, (first, slot): (u8, u16)) -> impl Iterator<Item = (u8, Range<u16>)> {
        let all = (0..self.databases()).chain([KEPT_REPLIES]);
        let others =
            all.clone().filter(move |db| *db > first).chain(all.filter(move |db| *db < first));
        let others = others.map(|db| (db, 0..SLOTS));
        [(first, slot..SLOTS)].into_iter().chain(others).chain([(first, 0..slot)])
    }
}

impl Search<'_> {
    /// Passes over a slot from a hash on. `Err`: it has to continue from this one.
    fn pass(&mut self, db: u8, data: &mut SlotData, from: u32) -> Result<(), u32> {
        let Search { now_ms, ref mut count_left, checks_left: ref mut keys_left, ref mut found } =
            *self;
        let visit = &mut |packed: &Packed| {
            let count = expired_len(packed, now_ms);
            let taken = count.min(*count_left);
            if taken > 0 {
                *count_left -= taken;
                let fields = is_live(packed, now_ms).then_some(taken);
                found.push(Expired { db, key: packed.key().to_vec(), fields });
            }
            taken == count
        };
        data.check_expiries(from, &mut ExpiryCheck { now_ms, keys_left, visit })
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
