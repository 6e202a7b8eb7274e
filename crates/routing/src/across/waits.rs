//! Measures how long a transaction has waited for what. Locks, leaders and memory have different limits, and a minute
//! of waiting for memory must not use up the seconds that a transaction has for the others.

use std::time::Duration;

use tokio::time::Instant;

/// The waits of one transaction, over all its attempts.
pub(super) struct Waits {
    /// When it first came.
    pub(super) begun: Instant,
    for_memory: Duration,
    /// What [`Waits::for_keys`] was when a shard first could not be used.
    troubled_after: Option<Duration>,
    /// When a shard first had no memory for it.
    refused_at: Option<Instant>,
}

impl Waits {
    pub(super) fn begin() -> Waits {
        let begun = Instant::now();
        Waits { begun, for_memory: Duration::ZERO, troubled_after: None, refused_at: None }
    }

    /// Counts the time `since` then as a wait for memory.
    pub(super) fn note_memory(&mut self, since: Instant) {
        self.for_memory += since.elapsed();
    }

    /// All its time, except the waits for memory.
    pub(super) fn for_keys(&self) -> Duration {
        self.begun.elapsed().saturating_sub(self.for_memory)
    }

    /// The same from the first call on, at which a shard could not be used.
    pub(super) fn for_shards(&mut self) -> Duration {
        let for_keys = self.for_keys();
        for_keys.saturating_sub(*self.troubled_after.get_or_insert(for_keys))
    }

    /// The time from the first call on, at which a shard had no memory.
    pub(super) fn since_refusal(&mut self) -> Duration {
        self.refused_at.get_or_insert_with(Instant::now).elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_memory_counts_against_no_other_limit() {
        let ago = |hours: u64| Instant::now() - Duration::from_secs(3600 * hours);
        let mut waits = Waits {
            begun: ago(53),
            troubled_after: Some(Duration::from_secs(3600)),
            ..Waits::begin()
        };
        waits.note_memory(ago(49));
        let waited = [waits.for_keys(), waits.for_shards(), waits.since_refusal()];
        assert_eq!(waited.map(|time| (time.as_secs_f64() / 3600.0).round()), [4.0, 3.0, 0.0]);
    }
}
