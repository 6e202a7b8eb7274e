//! Exponential backoff, for loops that decide for themselves when to retry.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Delays that double up to a limit. There is no jitter, so that a simulation replays them.
#[derive(Debug)]
pub struct Backoff {
    policy: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// The first delay is `min`, and none exceeds `max`.
    pub fn new(min: Duration, max: Duration) -> Backoff {
        let policy =
            ExponentialBuilder::new().with_min_delay(min).with_max_delay(max).without_max_times();
        Backoff { policy, delays: policy.build() }
    }

    /// How long to wait after a failure.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next().expect("the number of delays is unlimited")
    }

    /// Starts at the shortest delay again, after a success.
    pub fn reset(&mut self) {
        self.delays = self.policy.build();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 1);
    }
}
