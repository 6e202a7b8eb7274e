//! Limits the share of the time for which a degraded process locks a key.
//!
//! Its batches hold their locks for many times as long as those of healthy processes. If they only took turns, a queue
//! with one worker there would run at that worker's speed everywhere. So after each of its batches, the next
//! transactions on the same keys back off, and travel together afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace::across::KeyId;
use tokio::time::Instant;

/// The keys are left to the others for this many times a batch's duration: four fifths of the time...
const FACTOR: u32 = 4;
/// ...but no longer than a blocking pop may be overdue, or its own workers would get no job at all.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Further keys do not back off.
const KEYS_MAX: usize = 4096;

/// Each key, with the time from which it may be locked again.
#[derive(Default)]
pub(crate) struct Backoff(BTreeMap<KeyId, Instant>);

impl Backoff {
    /// Notes that a batch has needed these keys from `since` until `now`.
    pub(crate) fn note(&mut self, keys: &[KeyId], since: Instant, now: Instant) {
        self.0.retain(|_, until| now < *until);
        let until = now + ((now - since) * FACTOR).min(BACKOFF_MAX);
        for key in keys.iter().take(KEYS_MAX - self.0.len()) {
            self.0.entry(*key).and_modify(|known| *known = until.max(*known)).or_insert(until);
        }
    }

    /// Whether a transaction on these keys has to wait.
    pub(super) fn holds_back(&self, keys: &[KeyId], now: Instant) -> bool {
        !self.0.is_empty() && keys.iter().any(|key| self.0.get(key).is_some_and(|it| now < *it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_a_batch_wait_and_never_for_long() {
        let (mut backoff, start) = (Backoff::default(), Instant::now());
        let ([queue, other], ms) =
            ([b"queue", b"other"].map(|it| KeyId::of(it)), Duration::from_millis);
        backoff.note(&[queue], start, start + ms(100));
        assert!(backoff.holds_back(&[other, queue], start + ms(499)));
        assert!(!backoff.holds_back(&[other], start + ms(499)));
        assert!(!backoff.holds_back(&[queue], start + ms(500)));
        backoff.note(&[queue], start, start + ms(9_000));
        assert!(!backoff.holds_back(&[queue], start + ms(9_000) + BACKOFF_MAX));
    }
}
