//! When the next batch may begin.

use std::time::Duration;

use raft::Group;
use tokio::time::Instant;

use super::linger::Linger;
use super::pipeline::{IN_FLIGHT_MAX, SPACING_MAX, spacing};
use super::proposals::Returned;

/// Interval of the check how far away the quorum is.
const SPACING_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Pause after an entry without a client's segment has failed. Its evictions, waiters or change of the time are still
/// due, and a leader without a lease, or one that hands over, refuses the next entry at once too.
const REFUSAL_PAUSE: Duration = Duration::from_millis(10);

/// See the module's documentation.
pub(super) struct Pace {
    linger: Linger,
    /// The time between two entries in flight, and when it was determined.
    spacing: Duration,
    spaced_at: Instant,
    begun_at: Instant,
    paused_until: Instant,
    /// A segment waits for the batches in flight. Nothing may follow them, not even evictions, or it could starve.
    must_drain: bool,
}

/// What the next batch waits for, besides the return of another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Wait {
    /// So many more segments; `None`: they change nothing.
    pub segments: Option<usize>,
    pub until: Option<Instant>,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Pace {
        Pace {
            linger: Linger::new(now),
            spacing: SPACING_MAX,
            spaced_at: now,
            begun_at: now,
            paused_until: now,
            must_drain: false,
        }
    }

    pub(super) fn measure(&mut self, group: &Group, now: Instant) {
        if now >= self.spaced_at + SPACING_CHECK_INTERVAL {
            (self.spacing, self.spaced_at) = (spacing(group.quorum_round_trip()), now);
        }
    }

    /// `None`: a batch may begin now. `waiting` counts segments, and `in_flight` batches.
    pub(super) fn wait(&mut self, waiting: usize, in_flight: usize, now: Instant) -> Option<Wait> {
        self.must_drain &= in_flight > 0;
        if now < self.paused_until {
            Some(Wait { segments: None, until: Some(self.paused_until) })
        } else if in_flight == 0 {
            let missing = self.linger.wanted(waiting, now).saturating_sub(waiting);
            (missing > 0)
                .then_some(Wait { segments: Some(missing), until: Some(self.linger.until) })
        } else if self.must_drain || in_flight >= IN_FLIGHT_MAX {
            Some(Wait::default())
        } else {
            // Timers are late by up to a millisecond, so an arrival may find that the spacing is over.
            let (segments, next_at) =
                (self.is_distant().then_some(1), self.begun_at + self.spacing);
            (now < next_at).then_some(Wait { segments, until: Some(next_at) })
        }
    }

    pub(super) fn begun(&mut self, now: Instant) {
        self.begun_at = now;
    }

    pub(super) fn drain(&mut self) {
        self.must_drain = true;
    }

    pub(super) fn returned(&mut self, batch: &Returned, waiting: usize, now: Instant) {
        if batch.result.is_err() && batch.segments == 0 {
            self.paused_until = now + REFUSAL_PAUSE;
        }
        // With several entries in flight, nobody waits for a whole round.
        if !self.is_distant() {
            self.linger.completed(batch.segments, waiting, now - self.begun_at, now);
        }
    }

    fn is_distant(&self) -> bool {
        self.spacing < SPACING_MAX
    }
}

#[cfg(test)]
mod tests {
    use raft::ProposeError;

    use super::*;

    #[test]
    fn a_batch_follows_another_after_the_spacing_unless_a_segment_waits_for_that() {
        let start = Instant::now();
        let (mut pace, later) = (Pace::new(start), start + SPACING_MAX);
        assert_eq!(pace.wait(1, 0, start), None);
        assert_eq!(pace.wait(1, 1, start), Some(Wait { segments: None, until: Some(later) }));
        assert_eq!(pace.wait(1, 1, later), None);
        pace.drain();
        assert_eq!(pace.wait(1, 1, later), Some(Wait::default()));
        assert_eq!([0, 1].map(|in_flight| pace.wait(1, in_flight, later)), [None, None]);
    }

    #[test]
    fn a_refused_entry_of_its_own_is_not_repeated_at_once() {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        let result = Err(ProposeError::NotLeader { leader: None });
        pace.returned(&Returned { number: 0, segments: 0, result }, 0, now);
        assert!(pace.wait(0, 0, now).is_some() && pace.wait(0, 0, now + REFUSAL_PAUSE).is_none());
    }
}
