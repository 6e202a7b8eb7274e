//! Latency histogram with logarithmic buckets, 16 for each doubling, so that a percentile is right
//! within 6 %.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Buckets for each doubling of the time.
const BUCKETS_PER_DOUBLING: u64 = 16;

/// Doublings from 16 ns on: the last bucket holds everything longer than about a minute.
const DOUBLINGS: u64 = 32;

const BUCKETS: usize = (BUCKETS_PER_DOUBLING * (DOUBLINGS + 1)) as usize;

/// Counts of times, which any thread may read.
pub struct Histogram([AtomicU64; BUCKETS]);

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Histogram {
    pub(super) fn add(&self, ns: u64, times: u64) {
        let count = &self.0[bucket(ns)];
        count.store(count.load(Ordering::Relaxed) + times, Ordering::Relaxed);
    }
}

/// A histogram that any thread may also write, with the sum of its times.
#[derive(Default)]
pub struct SharedHistogram {
    counts: Histogram,
    sum_ns: AtomicU64,
}

impl SharedHistogram {
    /// Counts a time.
    pub fn record(&self, time: Duration) {
        let ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.counts.0[bucket(ns)].fetch_add(1, Ordering::Relaxed);
        self.sum_ns.fetch_add(ns, Ordering::Relaxed);
    }

    /// All times.
    pub fn times(&self) -> Times {
        let mut times = Times::default();
        times.add(&self.counts);
        times
    }

    /// Their sum in seconds.
    pub fn seconds(&self) -> f64 {
        self.sum_ns.load(Ordering::Relaxed) as f64 / 1e9
    }
}

/// The bucket of a time: below 16 ns one for each nanosecond, above that by the five highest bits.
fn bucket(ns: u64) -> usize {
    if ns < BUCKETS_PER_DOUBLING {
        return ns as usize;
    }
    let doublings = u64::from(ns.ilog2() - BUCKETS_PER_DOUBLING.ilog2());
    let within = (ns >> doublings) - BUCKETS_PER_DOUBLING;
    ((BUCKETS_PER_DOUBLING * (doublings + 1) + within) as usize).min(BUCKETS - 1)
}

/// The bucket's upper bound in nanoseconds, inclusive.
fn upper_bound_ns(bucket: usize) -> u64 {
    let (doublings, within) =
        (bucket as u64 / BUCKETS_PER_DOUBLING, bucket as u64 % BUCKETS_PER_DOUBLING);
    match doublings.checked_sub(1) {
        None => within,
        Some(doublings) => ((BUCKETS_PER_DOUBLING + within + 1) << doublings) - 1,
    }
}

/// The sum of several histograms.
#[derive(Clone, Debug, Default)]
pub struct Times(Vec<u64>);

impl Times {
    pub(super) fn add(&mut self, histogram: &Histogram) {
        self.0.resize(BUCKETS, 0);
        for (sum, count) in self.0.iter_mut().zip(&histogram.0) {
            *sum += count.load(Ordering::Relaxed);
        }
    }

    pub(super) fn subtract(&mut self, other: &Times) {
        self.0.iter_mut().zip(&other.0).for_each(|(sum, before)| *sum -= before);
    }

    /// How many times were recorded.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The given percentile in nanoseconds; 0 if nothing was recorded.
    pub fn percentile(&self, percent: f64) -> u64 {
        let wanted = (self.count() as f64 * percent / 100.0).ceil().max(1.0) as u64;
        let mut seen = 0;
        let reaches = |count: &u64| {
            seen += count;
            seen >= wanted
        };
        self.0.iter().position(reaches).map_or(0, upper_bound_ns)
    }

    /// How many took less than a number of nanoseconds.
    pub fn below(&self, ns: u64) -> u64 {
        self.0.iter().take(bucket(ns)).sum()
    }

    /// Cumulative counts for LATENCY HISTOGRAM: for each power of two of microseconds, how many
    /// took no longer. Starts at the first count above 0 and ends when all are included.
    pub fn by_doubling(&self) -> Vec<(u64, u64)> {
        let total = self.count();
        let mut steps = Vec::new();
        for us in (0..DOUBLINGS).map(|doubling| 1_u64 << doubling) {
            let seen = self.below(us * 1000);
            if seen > 0 {
                steps.push((us, seen));
            }
            if seen == total {
                break;
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_spans_at_most_seven_percent() {
        let mut last = 0;
        for ns in (0..200).chain((8..36).map(|shift| (1_u64 << shift) + 3)) {
            let at = bucket(ns);
            assert!(at >= last, "{ns}");
            assert!(
                upper_bound_ns(at) >= ns && upper_bound_ns(at) as f64 <= ns as f64 * 1.07 + 1.0,
                "{ns}"
            );
            last = at;
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn percentiles_and_cumulative_counts() {
        let histogram = Histogram::default();
        histogram.add(500, 98);
        histogram.add(5_000, 1);
        histogram.add(3_000_000, 1);
        let mut times = Times::default();
        times.add(&histogram);
        assert_eq!(times.count(), 100);
        assert!((500..540).contains(&times.percentile(50.0)));
        assert!((5_000..5_400).contains(&times.percentile(99.0)));
        assert!((3_000_000..3_300_000).contains(&times.percentile(100.0)));
        let steps = times.by_doubling();
        assert_eq!(steps[0], (1, 98));
        assert_eq!(steps[3], (8, 99));
        assert_eq!(steps.last(), Some(&(4096, 100)));
        let all = times.clone();
        times.subtract(&all);
        assert_eq!((times.count(), times.percentile(50.0)), (0, 0));
    }
}
