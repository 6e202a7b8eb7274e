//! The recent times at which a link has delivered no answer.
//!
//! Under heavy packet loss, TCP holds all answers back for seconds and then delivers them at once. Their round trips
//! then fall into too few periods to recur, so the silences between them are measured too.

use std::collections::VecDeque;
use std::time::Duration;

use crate::{PERIOD_TICKS, TICK};

/// The ticks that are kept: ten periods.
const TICKS_MAX: u32 = 10 * PERIOD_TICKS;

/// For each recent tick, the oldest first: whether an answer was missing.
#[derive(Debug, Default)]
pub(crate) struct Silences(VecDeque<bool>);

impl Silences {
    pub(crate) fn add(&mut self, is_silent: bool) {
        if self.0.len() == TICKS_MAX as usize {
            self.0.pop_front();
        }
        self.0.push_back(is_silent);
    }

    /// How many silences have begun.
    pub(crate) fn count(&self) -> usize {
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        pairs.filter(|(before, now)| !**before && **now).count()
    }

    /// A lower bound of the time by which the average answer was late.
    pub(crate) fn lateness(&self) -> Duration {
        self.0.iter().filter(|is_silent| **is_silent).map(|_| TICK).sum::<Duration>() / TICKS_MAX
    }
}
