//! Measures how long a transaction has waited for what. Locks, leaders and memory have different limits, and a minute
//! of waiting for memory must not use up the seconds that a transaction has for the others.

use std::time::Duration;

use memory::{Account, Memory, SMALL_BYTES_MAX};
use tokio::time::Instant;

/// A transaction gives up when no other client has released memory for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The same on a full machine whose clients hold nothing that they could release.
const FULL_SILENCE_MAX: Duration = Duration::from_secs(5);

/// It also does after this long, since it may never fit.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(600);

/// The waits of one transaction, over all its attempts.
pub(super) struct Waits {
    /// When it first came.
    pub(super) begun: Instant,
    for_memory: Duration,
    /// What [`Waits::for_keys`] was when a shard first could not be used.
    troubled_after: Option<Duration>,
    at_shards: Option<MemoryWait>,
}

/// A wait for a process that has no memory for a transaction.
pub(super) struct MemoryWait {
    pub(super) since: Instant,
    released_at: Instant,
    /// The most that was held since then.
    most_bytes: usize,
}

impl MemoryWait {
    pub(super) fn begin() -> MemoryWait {
        let since = Instant::now();
        MemoryWait { since, released_at: since, most_bytes: 0 }
    }

    /// Looks at what others hold, and returns whether the wait may go on. Their requests do not count: two
    /// transactions that can never fit would take each other's attempts for progress. `is_full`: the data fill a
    /// machine of this node's shard.
    pub(super) fn goes_on(&mut self, memory: &Memory, is_full: bool) -> bool {
        let bytes = memory.held_bytes(Account::Replies) + memory.held_bytes(Account::Work);
        if bytes + SMALL_BYTES_MAX < self.most_bytes {
            (self.released_at, self.most_bytes) = (Instant::now(), 0);
        }
        self.most_bytes = self.most_bytes.max(bytes);
        let charged_bytes = memory.all_held_bytes().saturating_sub(memory.reserved_bytes());
        let is_idle = charged_bytes + memory.held_bytes(Account::Work) <= SMALL_BYTES_MAX;
        let silence_max = if is_full && is_idle { FULL_SILENCE_MAX } else { SILENCE_MAX };
        self.released_at.elapsed() < silence_max && self.since.elapsed() < MEMORY_WAIT_MAX
    }
}

impl Waits {
    pub(super) fn begin() -> Waits {
        let begun = Instant::now();
        Waits { begun, for_memory: Duration::ZERO, troubled_after: None, at_shards: None }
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

    /// Its wait for the memory of shards, which begins with the first call.
    pub(super) fn at_shards(&mut self) -> &mut MemoryWait {
        self.at_shards.get_or_insert_with(MemoryWait::begin)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_wait_for_memory_goes_on_while_others_release_some() {
        let (memory, now) = (Arc::<Memory>::default(), Instant::now());
        let mut wait = MemoryWait { released_at: now - SILENCE_MAX, ..MemoryWait::begin() };
        let [small, large] = [1, 80].map(|mb| memory.charge(Account::Replies, mb << 20));
        assert!(!wait.goes_on(&memory, false));
        drop(small);
        assert!(!wait.goes_on(&memory, false));
        drop(large);
        assert!(wait.goes_on(&memory, false));
        wait.since = now - MEMORY_WAIT_MAX;
        assert!(!wait.goes_on(&memory, false));
    }

    #[test]
    fn a_wait_on_a_full_machine_ends_early_unless_others_hold_memory() {
        let (memory, released_at) = (Arc::<Memory>::default(), Instant::now() - FULL_SILENCE_MAX);
        let mut wait = MemoryWait { released_at, ..MemoryWait::begin() };
        assert!(wait.goes_on(&memory, false) && !wait.goes_on(&memory, true));
        let _unread = memory.charge(Account::Replies, 20 << 20);
        assert!(wait.goes_on(&memory, true));
    }

    #[test]
    fn a_wait_for_memory_counts_against_no_other_limit() {
        let ago = |hours: u64| Instant::now() - Duration::from_secs(3600 * hours);
        let mut waits = Waits {
            begun: ago(53),
            troubled_after: Some(Duration::from_secs(3600)),
            ..Waits::begin()
        };
        waits.note_memory(ago(49));
        let waited = [waits.for_keys(), waits.for_shards(), waits.at_shards().since.elapsed()];
        assert_eq!(waited.map(|time| (time.as_secs_f64() / 3600.0).round()), [4.0, 3.0, 0.0]);
    }
}
