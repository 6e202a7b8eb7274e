//! Exponential backoff for failed moves, so that an unreachable or full shard is not asked all the time.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Backoff;
use tokio::time::Instant;

use super::MoveError;
use super::host::PlannedMove;

const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(5);

/// The delays of one migration's moves.
#[derive(Default)]
pub(super) struct MoveDelays(BTreeMap<Scope, Delay>);

/// What a delay applies to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// The move of this number.
    One(u32),
    /// All moves to this shard, since it has no memory for any.
    AllTo(u32),
}

struct Delay {
    until: Instant,
    backoff: Backoff,
}

impl MoveDelays {
    /// Whether a move has to wait before its next attempt.
    pub(super) fn is_delayed(&self, planned: &PlannedMove, now: Instant) -> bool {
        let scopes = [Scope::One(planned.number), Scope::AllTo(planned.to)];
        scopes.iter().any(|scope| self.0.get(scope).is_some_and(|delay| delay.until > now))
    }

    /// Ends the delays after a successful move.
    pub(super) fn reset(&mut self, number: u32, to: u32) {
        self.0.remove(&Scope::One(number));
        self.0.remove(&Scope::AllTo(to));
    }

    /// Delays a failed move, and returns for how long.
    pub(super) fn delay_after(&mut self, number: u32, to: u32, why: &MoveError) -> Duration {
        let scope = match why {
            MoveError::Full => Scope::AllTo(to),
            _ => Scope::One(number),
        };
        let now = Instant::now();
        let first = || Delay { until: now, backoff: Backoff::new(DELAY_MIN, DELAY_MAX) };
        let delay = self.0.entry(scope).or_insert_with(first);
        let lasts = delay.backoff.next_delay();
        delay.until = now + lasts;
        lasts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_shard_delays_all_moves_to_it_and_no_others() {
        let planned = |number, to| PlannedMove { number, to, slots: [7].into_iter().collect() };
        let mut backoff = MoveDelays::default();
        backoff.delay_after(0, 1, &MoveError::Lost);
        backoff.delay_after(1, 2, &MoveError::Full);
        let now = Instant::now();
        let held = |backoff: &MoveDelays| {
            [(0, 1), (1, 2), (2, 1), (3, 2)]
                .map(|(number, to)| backoff.is_delayed(&planned(number, to), now))
        };
        assert_eq!(held(&backoff), [true, true, false, true]);
        assert!(!backoff.is_delayed(&planned(3, 2), now + DELAY_MIN));
        assert_eq!(backoff.delay_after(3, 2, &MoveError::Full).as_millis(), 200);
        backoff.reset(3, 2);
        assert_eq!(held(&backoff), [true, false, false, false]);
    }
}
