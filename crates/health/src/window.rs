//! A sliding window over the samples of one figure, by period.

use std::collections::VecDeque;
use std::time::Duration;

/// The periods that are kept: about a minute, which includes an idle moment of a busy machine.
const PERIODS_MAX: usize = 64;
/// A figure recurs if it is reached in [`RECURRENCES`] of the last [`RECENT`] periods. The answers that queue during
/// an outage arrive in one period, or two.
const RECURRENCES: usize = 3;
const RECENT: usize = 10;
/// The periods for which a peak is remembered.
const PEAK_PERIODS: usize = 16;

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
        self.recurring_by(|period| period.sum / period.count)
    }

    /// The same for the amount by which a period's mean exceeds its minimum.
    pub(crate) fn jitter(&self) -> Option<Duration> {
        self.recurring_by(|period| (period.sum / period.count).saturating_sub(period.min))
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
        self.last(PEAK_PERIODS).chain(self.open).map(|period| period.max).max().unwrap_or_default()
    }

    fn recurring_by(&self, figure: fn(Period) -> Duration) -> Option<Duration> {
        let mut figures = [None; RECENT];
        figures.iter_mut().zip(self.last(RECENT)).for_each(|(at, it)| *at = Some(figure(it)));
        figures.sort_unstable();
        figures[RECENT - RECURRENCES]
    }

    fn last(&self, periods: usize) -> impl Iterator<Item = Period> + Clone {
        self.closed.iter().take(periods).flatten().copied()
    }
}
