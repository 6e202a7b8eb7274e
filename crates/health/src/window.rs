//! A sliding window over the samples of one figure, by period.

use std::collections::VecDeque;
use std::time::Duration;

/// The periods that are kept: about a minute, which includes an idle moment of a busy machine.
const PERIODS_MAX: usize = 64;
/// A figure recurs if it is reached in [`RECURRENCES`] of the last [`RECENT`] periods. The answers that queue during
/// an outage arrive in one period, or two.
const RECURRENCES: usize = 3;
const RECENT: usize = 10;
/// Periods without a sample are passed over, but none counts that is older than this.
const AGE_MAX: usize = 16;

/// The samples of the last minute.
#[derive(Debug, Default)]
pub(crate) struct Window {
    open: Option<Period>,
    /// The newest first. `None`: that period had no sample.
    closed: VecDeque<Option<Period>>,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    min: Duration,
    max: Duration,
    sum: Duration,
    count: u32,
}

impl Period {
    fn mean(self) -> Duration {
        self.sum / self.count
    }
}

impl Window {
    pub(crate) fn add(&mut self, sample: Duration) {
        let first = Period { min: sample, max: sample, sum: Duration::ZERO, count: 0 };
        let open = self.open.get_or_insert(first);
        (open.min, open.max) = (open.min.min(sample), open.max.max(sample));
        (open.sum, open.count) = (open.sum.saturating_add(sample), open.count.saturating_add(1));
    }

    pub(crate) fn end_period(&mut self) {
        self.closed.truncate(PERIODS_MAX - 1);
        self.closed.push_front(self.open.take());
    }

    /// The highest mean that recurs. `None`: there are too few samples.
    pub(crate) fn recurring(&self) -> Option<Duration> {
        recurring(self.last(AGE_MAX).map(Period::mean))
    }

    /// The same for the amount by which a period's mean exceeds the minimum of it and of the period before.
    pub(crate) fn jitter(&self) -> Option<Duration> {
        let earlier = self.last(AGE_MAX).skip(1).map(|it| it.min).chain([Duration::MAX]);
        recurring(
            self.last(AGE_MAX)
                .zip(earlier)
                .map(|(it, min)| it.mean().saturating_sub(it.min.min(min))),
        )
    }

    /// What every sample of the last periods has reached.
    pub(crate) fn floor(&self) -> Option<Duration> {
        let last = self.last(RECENT).take(RECURRENCES);
        last.clone().nth(RECURRENCES - 1).and(last.map(|period| period.min).min())
    }

    /// The smallest sample that is kept.
    pub(crate) fn least(&self) -> Option<Duration> {
        self.last(PERIODS_MAX).chain(self.open).map(|period| period.min).min()
    }

    /// The largest recent sample, or zero.
    pub(crate) fn peak(&self) -> Duration {
        self.last(AGE_MAX).chain(self.open).map(|period| period.max).max().unwrap_or_default()
    }

    fn last(&self, periods: usize) -> impl Iterator<Item = Period> + Clone {
        self.closed.iter().take(periods).flatten().copied()
    }
}

/// The highest figure that recurs among the newest ones.
fn recurring(newest_first: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut figures = [None; RECENT];
    figures.iter_mut().zip(newest_first).for_each(|(at, figure)| *at = Some(figure));
    figures.sort_unstable();
    figures[RECENT - RECURRENCES]
}
