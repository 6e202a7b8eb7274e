//! The keys whose elements have gone to others while clients that block across shards waited for them.
//!
//! A client that blocks within the shard gets an element in the entry that adds it, and so would always be first. It
//! has to stand in line with the others until one of those has had a turn.

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace::across::KeyId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a key counts after anybody last waited for it. A line asks every second.
const KEPT_FOR: Duration = Duration::from_secs(3);

/// Each key with the time until which it counts. Bounded by the keys of blocked clients.
#[derive(Default)]
pub(crate) struct PassedOver(Mutex<BTreeMap<KeyId, Instant>>);

impl PassedOver {
    /// Notes that a line has found nothing. `has_changed`: although its keys have just changed.
    pub(crate) fn found_nothing(&self, keys: &[KeyId], has_changed: bool) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        for key in keys {
            let is_known = all.get(key).is_some_and(|until| now < *until);
            if has_changed && !is_known {
                all.retain(|_, until| now < *until);
            }
            if has_changed || is_known {
                all.insert(*key, now + KEPT_FOR);
            }
        }
    }

    pub(crate) fn found_something(&self, keys: &[KeyId]) {
        let mut all = self.0.lock();
        keys.iter().for_each(|key| _ = all.remove(key));
    }

    pub(crate) fn has_any(&self, keys: impl FnOnce() -> Vec<KeyId>) -> bool {
        let all = self.0.lock();
        let counts = |key: &KeyId| all.get(key).is_some_and(|until| Instant::now() < *until);
        !all.is_empty() && keys().iter().any(counts)
    }
}
