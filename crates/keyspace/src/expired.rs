//! The search for expired keys and fields of hashes, which the leader deletes by a log entry.
//!
//! Each slot has a lower bound on its next expiry, so slots in which nothing has expired are
//! skipped without locking. A *pass* over a slot makes its bound exact. A slot with more keys than one call may check
//! is passed in parts, and the other slots have their turn between them.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::Mutex;

use crate::keyspace::Keyspace;
use crate::locks::Unit;
use crate::once::KEPT_REPLIES;
use crate::packed::{Packed, Value};
use crate::slot::SLOTS;
use crate::slot_data::{SlotData, is_live, next_expiry_ms};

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
    /// The passes that are not finished, by the slots' units.
    passes: BTreeMap<u32, Pass>,
}

/// A pass over a slot. Meanwhile the slot's own bound covers only what is written.
struct Pass {
    /// The hash to continue from.
    from: u32,
    /// The earliest expiry before that.
    next_expiry_ms: u64,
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
                let pass = progress.passes.remove(&unit);
                let unfinished = search.continue_pass(db, &mut data, pass);
                database.set_next_expiry_ms(slot, data.counts().next_expiry_ms);
                if let Some(pass) = unfinished {
                    progress.passes.insert(unit, pass);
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
    /// Begins or continues a pass, and returns it if it is not finished.
    fn continue_pass(&mut self, db: u8, data: &mut SlotData, pass: Option<Pass>) -> Option<Pass> {
        let mut pass = pass.unwrap_or_else(|| {
            data.set_next_expiry_ms(u64::MAX);
            Pass { from: 0, next_expiry_ms: u64::MAX }
        });
        for (hash, packed) in data.table().iter_from(pass.from) {
            pass.from = hash;
            if self.count_left == 0 || self.checks_left == 0 {
                return Some(pass);
            }
            self.checks_left -= 1;
            // Also of what has expired, since its deletion may fail.
            pass.next_expiry_ms = pass.next_expiry_ms.min(next_expiry_ms(packed));
            let count = expired_len(packed, self.now_ms);
            if count == 0 {
                continue;
            }
            let fields = is_live(packed, self.now_ms).then_some(count.min(self.count_left));
            let expired = Expired { db, key: packed.key().to_vec(), fields };
            self.count_left -= expired.count();
            self.found.push(expired);
            if fields.is_some_and(|fields| fields < count) {
                return Some(pass);
            }
        }
        data.set_next_expiry_ms(pass.next_expiry_ms.min(data.counts().next_expiry_ms));
        None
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
