//! Flap damping, as in BGP: something that has failed is used again only after it has worked for a while, and that
//! hold time doubles whenever the trust turns out to be misplaced.

use std::time::Duration;

use crate::TICK;

/// The hold after a single outage, which is usually a crash or a reboot.
const FIRST_HOLD: Duration = Duration::from_secs(2);
/// The next hold. It doubles from here on.
const SECOND_HOLD: Duration = Duration::from_secs(20);
/// The failures that count: the longest hold is 21 minutes.
const FAILURES_MAX: u32 = 8;
/// One failure is forgotten after each such time without a hold.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// The failures of one process or link.
#[derive(Debug, Default)]
pub(crate) struct Damping {
    failures: u32,
    hold_left: Duration,
    doubt_left: Duration,
    trusted_for: Duration,
    /// The present hold is for that, and not only for an outage.
    was_degraded: bool,
}

impl Damping {
    /// An outage has begun. During a hold, that only restarts the hold: nothing has relied on it.
    pub(crate) fn fail(&mut self) {
        if self.hold_left.is_zero() {
            (self.failures, self.was_degraded) = (FAILURES_MAX.min(self.failures + 1), false);
        }
        self.restart_hold();
    }

    /// It is degraded. That tends to return with the load, so the first hold would be too short.
    pub(crate) fn degrade(&mut self) {
        self.fail();
        (self.failures, self.was_degraded) = (self.failures.max(2), true);
        self.restart_hold();
    }

    /// It is not to be used for a moment, but has not failed.
    pub(crate) fn doubt(&mut self) {
        self.doubt_left = FIRST_HOLD;
    }

    /// Forgets the failures, unless it was degraded.
    pub(crate) fn pardon_outages(&mut self) {
        if !self.was_degraded {
            *self = Damping::default();
        }
    }

    /// It has worked for a tick.
    pub(crate) fn work(&mut self) {
        self.doubt_left = self.doubt_left.saturating_sub(TICK);
        if !self.hold_left.is_zero() {
            self.hold_left = self.hold_left.saturating_sub(TICK);
        } else if self.trusted_for < FORGOTTEN_AFTER {
            self.trusted_for += TICK;
        } else {
            (self.failures, self.trusted_for) = (self.failures.saturating_sub(1), Duration::ZERO);
        }
    }

    /// For how long it still has to work before it is used again.
    pub(crate) fn hold_left(&self) -> Duration {
        self.hold_left.max(self.doubt_left)
    }

    /// Whether it is on hold for more than a single outage.
    pub(crate) fn has_relapsed(&self) -> bool {
        self.failures >= 2 && !self.hold_left.is_zero()
    }

    fn restart_hold(&mut self) {
        let doublings = self.failures.checked_sub(2);
        self.hold_left = doublings.map_or(FIRST_HOLD, |count| SECOND_HOLD * (1 << count));
        self.trusted_for = Duration::ZERO;
    }
}
