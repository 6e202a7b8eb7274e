//! The keys that shards have lately refused to this node's batches, because others held them.
//!
//! Transactions on such keys wait for locks and are aborted. They get batches of their own, so that nobody else does.

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace::across::KeyId;
use tokio::time::Instant;

use super::member::Member;

/// Batches that lock in order are not refused, but try without that twice a second.
const REMEMBERED_FOR: Duration = Duration::from_secs(2);
const KEYS_MAX: usize = 4096;

/// Each key, with the time until which it counts.
#[derive(Default)]
pub(super) struct Contention(BTreeMap<KeyId, Instant>);

impl Contention {
    /// `slack`: what distances and slow disks add to a batch.
    pub(super) fn note(&mut self, keys: &[KeyId], now: Instant, slack: Duration) {
        self.0.retain(|_, until| now < *until);
        for key in keys {
            if self.0.len() < KEYS_MAX || self.0.contains_key(key) {
                self.0.insert(*key, now + REMEMBERED_FOR + slack);
            }
        }
    }

    /// Those of a member, ascending; `None`: it is a stranger to them. A script without keys may use any.
    pub(super) fn of(&self, member: &Member, now: Instant) -> Option<Vec<KeyId>> {
        let is_recent = |until: &Instant| now < *until;
        let keys = member.reach.keys.iter().copied();
        let keys: Vec<KeyId> = keys.filter(|key| self.0.get(key).is_some_and(is_recent)).collect();
        let may_use_any = member.planned.is_none() && member.reach.keys.is_empty();
        (!keys.is_empty() || (may_use_any && self.0.values().any(is_recent))).then_some(keys)
    }
}

/// Whether any of `keys` is among `ascending`.
pub(crate) fn shares_key(keys: &[KeyId], ascending: &[KeyId]) -> bool {
    keys.iter().any(|key| ascending.binary_search(key).is_ok())
}
