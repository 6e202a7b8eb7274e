//! How many commands ran in the last seconds, and how long clients waited.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::histogram::Times;

/// Seconds that count.
const SECONDS: usize = 10;

/// The sums of all counters at the last seconds, oldest first.
#[derive(Default)]
pub(super) struct RecentSeconds(Mutex<VecDeque<(u64, Times)>>);

/// Commands of the last seconds.
#[derive(Clone, Debug, Default)]
pub struct Recent {
    /// Commands a second.
    pub rate: f64,
    /// How long this node's clients waited for replies.
    pub times: Times,
}

impl RecentSeconds {
    pub(super) fn tick(&self, calls: u64, latencies: Times) {
        let mut seen = self.0.lock();
        if seen.len() > SECONDS {
            seen.pop_front();
        }
        seen.push_back((calls, latencies));
    }

    pub(super) fn sum(&self) -> Recent {
        let seen = self.0.lock();
        let (Some((before, times_before)), Some((calls, times))) = (seen.front(), seen.back())
        else {
            return Recent::default();
        };
        let mut times = times.clone();
        times.subtract(times_before);
        let seconds = seen.len().saturating_sub(1).max(1);
        Recent { rate: (calls - before) as f64 / seconds as f64, times }
    }
}
