//! How long this process' log syncs and a group's commits took: a slow disk or network shows here first.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// One for each power of two, in microseconds; the last also has everything above half an hour.
const BUCKETS: usize = 32;

/// Counts durations by their length.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The first bucket counts durations below a microsecond; each further one doubles the limit.
    counts: [AtomicU64; BUCKETS],
    total_us: AtomicU64,
}

/// Syncs of the log.
pub(crate) static SYNCS: Recorder = Recorder::new();

impl Recorder {
    pub(crate) const fn new() -> Recorder {
        Recorder { counts: [const { AtomicU64::new(0) }; BUCKETS], total_us: AtomicU64::new(0) }
    }

    /// Counts one that took `time`.
    pub(crate) fn record(&self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let bucket = us.checked_ilog2().map_or(0, |bit| bit as usize + 1).min(BUCKETS - 1);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.total_us.fetch_add(us, Ordering::Relaxed);
    }

    pub(crate) fn snapshot(&self) -> Times {
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        Times { counts, total: Duration::from_micros(self.total_us.load(Ordering::Relaxed)) }
    }
}

/// A snapshot of the durations of one kind.
#[derive(Clone, Debug, Default)]
pub struct Times {
    counts: Vec<u64>,
    /// Their sum.
    pub total: Duration,
}

impl Times {
    /// How long each sync of the log took.
    pub fn of_syncs() -> Times {
        SYNCS.snapshot()
    }

    /// How many there were.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// How many took less than `us` microseconds, a power of two.
    pub fn below(&self, us: u64) -> u64 {
        self.counts.iter().take(us.ilog2() as usize + 1).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_counted_by_their_length() {
        let recorder = Recorder::new();
        for us in [0, 1, 63, 64, 5_000, u64::MAX] {
            recorder.record(Duration::from_micros(us));
        }
        let times = recorder.snapshot();
        assert_eq!([1, 2, 64, 128, 4096, 8192].map(|us| times.below(us)), [1, 2, 3, 4, 4, 5]);
        assert_eq!(times.count(), 6);
    }
}
