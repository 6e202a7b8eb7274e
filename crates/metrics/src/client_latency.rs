//! How long clients wait for replies: from reading a request to writing its reply, with disk, quorum and forwarding.
//!
//! A connection measures this once for everything that one read returned. Each of these commands counts with that time,
//! since their replies are written together.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use thread_local::ThreadLocal;

use super::histogram::{Histogram, Times};

/// The latencies of this node's clients since the start. Each thread writes its own histogram and sum of nanoseconds.
#[derive(Default)]
pub struct ClientLatency(ThreadLocal<(Histogram, AtomicU64)>);

impl ClientLatency {
    /// Records that this many commands were answered after `waited`.
    #[inline]
    pub fn record(&self, waited: Duration, commands: u64) {
        let ns = u64::try_from(waited.as_nanos()).unwrap_or(u64::MAX);
        let (histogram, sum_ns) = self.0.get_or_default();
        histogram.add(ns, commands);
        let sum = sum_ns.load(Ordering::Relaxed).wrapping_add(ns.wrapping_mul(commands));
        sum_ns.store(sum, Ordering::Relaxed);
    }

    /// All latencies.
    pub fn times(&self) -> Times {
        let mut times = Times::default();
        self.0.iter().for_each(|(histogram, _)| times.add(histogram));
        times
    }

    /// Their sum in seconds.
    pub fn seconds(&self) -> f64 {
        self.0.iter().map(|(_, sum_ns)| sum_ns.load(Ordering::Relaxed) as f64 / 1e9).sum()
    }
}
