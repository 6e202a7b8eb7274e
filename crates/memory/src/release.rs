//! Decides when the allocator has to return freed memory ahead of its schedule, or that it would otherwise keep.
//!
//! Freed memory stays resident for up to a second, and a measurement cannot tell it from used memory. Large requests
//! free hundreds of megabytes in that time, for which the next ones would wait.

use std::time::{Duration, Instant};

use crate::margin::Margin;
use crate::system::Usage;

/// A process that has less than half of its limit free may grow by this share of it between two releases.
const GROWTH_ONE_IN: usize = 32;

/// Close to the limit, it may grow only by this share of what is free.
const GROWTH_OF_FREE_ONE_IN: usize = 4;

/// The data count as shrinking for this long after they have reached a new low, by at least so much.
const SHRINKING_FOR: Duration = Duration::from_secs(10);
const SHRUNK_BYTES_MIN: usize = 1 << 20;

/// What the allocator has to do after a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// It has to return its free memory now.
    pub is_due: bool,
    /// What it also has to return until further notice.
    pub gaps: Gaps,
}

/// Which large blocks return to the system at once, although they are freed between others that are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gaps {
    /// The next blocks of their size will fill the gaps.
    None,
    /// Deleted values do, but not buffers that were only just allocated.
    OfOldBlocks,
    /// The process is near its limit.
    All,
}

/// Follows the size of a process.
pub(crate) struct ReleaseTrigger {
    /// Its least size since the last release.
    least_bytes: usize,
    /// The last low of its data. It rises only in large steps, so that data that come and go reach no new one.
    low_data_bytes: usize,
    shrunk_at: Option<Instant>,
}

impl ReleaseTrigger {
    pub(crate) fn new() -> ReleaseTrigger {
        ReleaseTrigger { least_bytes: usize::MAX, low_data_bytes: 0, shrunk_at: None }
    }

    /// Takes a measurement, and returns whether to release now.
    pub(crate) fn is_due(&mut self, usage: Usage) -> bool {
        let growth = usage.own_bytes.saturating_sub(self.least_bytes);
        let growth_max =
            (usage.limit_bytes / GROWTH_ONE_IN).min(usage.free_bytes / GROWTH_OF_FREE_ONE_IN);
        let is_due = usage.free_bytes < usage.limit_bytes / 2 && growth > growth_max;
        if is_due || growth == 0 {
            self.least_bytes = usage.own_bytes;
        }
        is_due
    }

    /// Takes a measurement, and returns whether deletions are leaving gaps that the process may need later.
    pub(crate) fn is_shrinking(&mut self, usage: Usage, data_bytes: usize, now: Instant) -> bool {
        if data_bytes + SHRUNK_BYTES_MIN <= self.low_data_bytes {
            (self.low_data_bytes, self.shrunk_at) = (data_bytes, Some(now));
        }
        let step = Margin::of_limit(usage.limit_bytes).bytes() / 2;
        self.low_data_bytes = self.low_data_bytes.max(data_bytes.saturating_sub(step));
        usage.own_bytes > usage.limit_bytes / 4
            && self.shrunk_at.is_some_and(|at| now.duration_since(at) < SHRINKING_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_grows_beyond_half_of_its_limit_releases_early() {
        let mut trigger = ReleaseTrigger::new();
        let is_due = |mb: &usize| trigger.is_due(Usage::of_process(1024 << 20, mb << 20));
        let sizes = [100, 500, 520, 540, 560, 560, 530, 565, 960, 970, 975];
        assert_eq!(Vec::from_iter(sizes.into_iter().filter(is_due)), [520, 560, 565, 960, 975]);
    }

    #[test]
    fn data_that_come_and_go_do_not_count_as_shrinking() {
        let (mut trigger, mut now) = (ReleaseTrigger::new(), Instant::now());
        let is_shrinking = |mb: &usize| {
            now += SHRINKING_FOR;
            trigger.is_shrinking(Usage::of_process(1024 << 20, (mb + 100) << 20), mb << 20, now)
        };
        let sizes = [700, 680, 700, 660, 650, 670, 650, 300, 100];
        assert_eq!(Vec::from_iter(sizes.into_iter().filter(is_shrinking)), [660, 650, 300]);
    }
}
