//! Decides when the allocator has to return freed memory ahead of its schedule, or that it would otherwise keep.
//!
//! Freed memory stays resident for up to a second, and a measurement cannot tell it from used memory. Large requests
//! free hundreds of megabytes in that time, for which the next ones would wait.

use crate::system::Usage;

/// A process that has less than half of its limit free may grow by this share of it between two releases.
const GROWTH_ONE_IN: usize = 32;

/// Close to the limit, it may grow only by this share of what is free.
const GROWTH_OF_FREE_ONE_IN: usize = 4;

/// A process that takes more than this share of its limit may need its gaps later. Each size class may then keep the
/// second share.
const GAPS_LIMITED_FROM_ONE_IN: usize = 8;
const GAPS_OF_CLASS_ONE_IN: usize = 192;

/// What the allocator has to do after a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// It has to return its free memory now.
    pub is_due: bool,
    /// What each size class may keep of large blocks that are freed between others, until further notice.
    pub gap_bytes_max: usize,
}

/// [`Release::gap_bytes_max`] for a process that is not near its limit.
pub(crate) fn usual_gap_bytes_max(usage: Usage) -> usize {
    match usage.own_bytes > usage.limit_bytes / GAPS_LIMITED_FROM_ONE_IN {
        true => usage.limit_bytes / GAPS_OF_CLASS_ONE_IN,
        false => usize::MAX,
    }
}

/// Follows the size of a process.
pub(crate) struct ReleaseTrigger {
    /// Its least size since the last release.
    least_bytes: usize,
}

impl ReleaseTrigger {
    pub(crate) fn new() -> ReleaseTrigger {
        ReleaseTrigger { least_bytes: usize::MAX }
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
}
