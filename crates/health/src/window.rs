//! A sliding window over the samples of one figure, by period.

use std::collections::VecDeque;
use std::time::Duration;

/// The periods that are kept: about a minute, which includes an idle moment of a busy machine.
const PERIODS_MAX: usize = 64;
/// A figure recurs if it is reached in [`RECURRENCES`] of the last [`RECENT`] periods. The answers that queue during
/// an outage arrive in one period, or two.
const RECURRENCES: usize = 3;
pub(crate) const RECENT: usize = 10;
/// Periods without a sample are passed over, but none counts that is older than this.
const AGE_MAX: usize = 16;

/// A steady period has so many samples, which differ by no more than this part of the smallest, or of a long distance.
const STEADY_SAMPLES_MIN: u32 = 3;
const STEADY_ONE_IN: u32 = 3;
const STEADY_MAX: Duration = Duration::from_millis(400);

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

    /// Whether its samples are alike. Answers that were held back together have waited for different times.
    fn is_steady(self) -> bool {
        self.count >= STEADY_SAMPLES_MIN
            && self.max - self.min <= self.min.min(STEADY_MAX) / STEADY_ONE_IN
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

    /// The same for the amount by which a period's mean exceeds the minimum of it and of the period before. A step to
    /// another distance is no jitter.
    pub(crate) fn jitter(&self) -> Option<Duration> {
        let periods = || self.last(AGE_MAX).map(Some);
        let neighbours = [None].into_iter().chain(periods()).zip(periods().skip(1).chain([None]));
        recurring(self.last(AGE_MAX).zip(neighbours).map(|(it, (later, earlier))| {
            let is_longer_distance = |other: Period| other.is_steady() && other.max >= it.mean();
            if it.is_steady() {
                it.mean().saturating_sub(it.min)
            } else if later.into_iter().chain(earlier).any(is_longer_distance) {
                Duration::ZERO
            } else {
                it.mean().saturating_sub(earlier.map_or(it.min, |earlier| earlier.min.min(it.min)))
            }
        }))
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

    /// The number of samples in so many of the last periods, and since.
    pub(crate) fn count(&self, periods: usize) -> u32 {
        self.last(periods).chain(self.open).map(|period| period.count).fold(0, u32::saturating_add)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn jitter_ms(periods: &[[u64; 4]]) -> u128 {
        let mut window = Window::default();
        for period in periods {
            period.iter().for_each(|ms| window.add(Duration::from_millis(*ms)));
            window.end_period();
        }
        window.jitter().expect("there are enough periods").as_millis()
    }

    #[test]
    fn steps_between_distances_are_no_jitter_but_answers_that_were_held_back_are() {
        let (near, far) = ([70, 72, 68, 70], [290, 310, 300, 300]);
        let (up, down) = ([70, 70, 300, 300], [300, 300, 70, 70]);
        assert!(jitter_ms(&[near, up, far, far, down, near, up, far, far]) <= 10);
        let held = [520, 370, 220, 70];
        assert!(jitter_ms(&[near, held, near, held, held, near]) > 200);
    }
}
