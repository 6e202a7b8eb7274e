//! How many commands ran in the last seconds, and how long clients waited.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::histogram::Times;

/// Seconds that count.
const SECONDS: usize = 10;

/// The sums of all counters at the last seconds, oldest first.
#[derive(Default)]
pub(super) struct RecentSeconds(Mutex<VecDeque<Totals>>);

/// The counters at one moment.
pub(super) struct Totals {
    pub(super) calls: u64,
    pub(super) latencies: Times,
    pub(super) client_commands: u64,
    pub(super) transactions: u64,
    pub(super) transaction_latencies: Times,
    pub(super) lock_waits: Times,
}

/// Commands of the last seconds.
#[derive(Clone, Debug, Default)]
pub struct Recent {
    /// Commands a second.
    pub rate: f64,
    /// How long this node's clients waited for replies.
    pub times: Times,
    /// Transactions across shards.
    pub transactions: RecentTransactions,
}

/// Transactions across shards of the last seconds.
#[derive(Clone, Debug, Default)]
pub struct RecentTransactions {
    /// Those of this node's clients, a second.
    pub rate: f64,
    /// All commands of these clients, a second. Unlike [`Recent::rate`], it includes those that were forwarded.
    pub client_commands_rate: f64,
    /// How long the transactions took.
    pub times: Times,
    /// Waits for a lock at this node, a second.
    pub lock_waits_rate: f64,
    /// How long these took.
    pub lock_waits: Times,
}

impl RecentSeconds {
    pub(super) fn tick(&self, totals: Totals) {
        let mut seen = self.0.lock();
        if seen.len() > SECONDS {
            seen.pop_front();
        }
        seen.push_back(totals);
    }

    pub(super) fn sum(&self) -> Recent {
        let seen = self.0.lock();
        let (Some(before), Some(now)) = (seen.front(), seen.back()) else {
            return Recent::default();
        };
        let seconds = seen.len().saturating_sub(1).max(1) as f64;
        // CONFIG RESETSTAT sets some counters back.
        let rate = |of: fn(&Totals) -> u64| of(now).saturating_sub(of(before)) as f64 / seconds;
        let times = |of: fn(&Totals) -> &Times| {
            let mut times = of(now).clone();
            times.subtract(of(before));
            times
        };
        Recent {
            rate: rate(|totals| totals.calls),
            times: times(|totals| &totals.latencies),
            transactions: RecentTransactions {
                rate: rate(|totals| totals.transactions),
                client_commands_rate: rate(|totals| totals.client_commands),
                times: times(|totals| &totals.transaction_latencies),
                lock_waits_rate: rate(|totals| totals.lock_waits.count()),
                lock_waits: times(|totals| &totals.lock_waits),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::Metrics;
    use crate::stats::count;

    #[test]
    fn only_the_transactions_of_the_last_seconds_count() {
        let metrics = Metrics::default();
        let transactions = &metrics.transactions;
        count(&transactions.executed, 50);
        transactions.latency.record(Duration::from_secs(1));
        metrics.tick();
        count(&transactions.executed, 2);
        count(&metrics.stats.commands, 8);
        transactions.latency.record(Duration::from_millis(2));
        transactions.lock_waits.record(Duration::from_millis(1));
        metrics.tick();
        let recent = metrics.recent().transactions;
        assert_eq!(
            [recent.rate, recent.client_commands_rate, recent.lock_waits_rate],
            [2.0, 8.0, 1.0]
        );
        assert!((2_000_000..2_200_000).contains(&recent.times.percentile(99.0)));
        assert_eq!(transactions.latency.seconds(), 1.002);

        metrics.reset();
        metrics.tick();
        assert_eq!(metrics.recent().transactions.rate, 0.0);
    }
}
