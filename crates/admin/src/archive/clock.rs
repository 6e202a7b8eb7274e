//! The archive's clock: follows the cluster's clocks, but ignores short jumps.

use archive::CLOCKS_DIFFER_MS;
use base::unix_ms;
use shard::uptime_ms;

/// A jump of all clocks that lasts this long is accepted as a deliberate change.
const SETTLED_MS: u64 = 60_000;

/// Advances with the monotonic clock, and is adjusted to the cluster's clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    set: Reading,
    /// Since which uptime the store's clocks differ.
    differs_since_ms: Option<u64>,
}

/// The clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    store_ms: u64,
    own_ms: u64,
    uptime_ms: u64,
}

impl Reading {
    /// `shards`: the times that the shards' leaders have told, up to `age_ms` ago. Nodes of 0.2.0 tell none.
    pub(super) fn of(mut shards: Vec<u64>, age_ms: u64) -> Reading {
        let own_ms = unix_ms();
        shards.retain(|ms| *ms > 0);
        let nearest = shards.into_iter().map(|ms| own_ms.clamp(ms, ms + age_ms));
        let store_ms = nearest.min_by_key(|ms| ms.abs_diff(own_ms)).unwrap_or(own_ms);
        Reading { store_ms, own_ms, uptime_ms: uptime_ms() }
    }
}

impl Clock {
    pub(super) fn new(set: Reading) -> Clock {
        Clock { set, differs_since_ms: None }
    }

    /// In Unix milliseconds.
    pub(super) fn now_ms(&self) -> u64 {
        self.set.store_ms + (uptime_ms() - self.set.uptime_ms)
    }

    /// Follows the store's clocks, unless they have jumped lately, or this machine's clock contradicts them.
    pub(super) fn adjust(&mut self, now: Reading) {
        let elapsed_ms = now.uptime_ms - self.set.uptime_ms;
        let expected_ms = self.set.store_ms + elapsed_ms;
        let since_ms = *self.differs_since_ms.get_or_insert(now.uptime_ms);
        let was_corrected =
            agree(now.own_ms, now.store_ms) && agree(now.own_ms, self.set.own_ms + elapsed_ms);
        let has_settled = now.uptime_ms - since_ms >= SETTLED_MS && !agree(now.own_ms, expected_ms);
        if agree(now.store_ms, expected_ms) || was_corrected || has_settled {
            *self = Clock::new(now);
        }
    }
}

fn agree(one_ms: u64, other_ms: u64) -> bool {
    one_ms.abs_diff(other_ms) <= CLOCKS_DIFFER_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the clock is ahead after readings of the store's clock and its own, ten seconds apart.
    fn is_ahead_after(readings: &[(u64, u64)]) -> bool {
        let reading = |(at, (store, own)): (usize, &(u64, u64))| {
            let uptime_ms = at as u64 * 10_000;
            Reading {
                store_ms: uptime_ms + store * 3_600_000,
                own_ms: uptime_ms + own * 3_600_000,
                uptime_ms,
            }
        };
        let mut readings = readings.iter().enumerate().map(reading);
        let mut clock = Clock::new(readings.next().unwrap());
        readings.for_each(|reading| clock.adjust(reading));
        clock.set.store_ms > clock.set.uptime_ms
    }

    #[test]
    fn only_clocks_that_stay_at_another_time_are_followed() {
        assert!(!is_ahead_after(&[(0, 0), (1, 1), (1, 1)]));
        assert!(is_ahead_after(&[&[(0, 0)][..], &[(1, 1); 8]].concat()));
        assert!(
            !is_ahead_after(&[&[(0, 0)][..], &[(1, 0); 8]].concat()),
            "only the store's has jumped"
        );
        assert!(!is_ahead_after(&[(1, 0), (0, 0)]), "it was wrong at the start");
    }
}
