//! What one shard, or the coordinator, may spend on a query. Work is counted, since this crate has no clock.

use std::cell::Cell;

use crate::error::{Error, Result};

/// A step is about a nanosecond, so this is some seconds.
const STEPS_MAX: u64 = 4_000_000_000;

/// Steps for a millisecond of TIMEOUT. Rather too many: a query should not fail before its time.
const STEPS_PER_MS: u64 = 2_000_000;

/// Steps of a query that runs on a thread for which others wait.
const QUICK_STEPS: u64 = 4_000_000;

/// Bytes of results, and of the sets from which they are computed.
const BYTES_MAX: usize = 512 << 20;

/// The steps and bytes that are left.
#[derive(Debug)]
pub struct Budget {
    steps: Cell<u64>,
    bytes: Cell<usize>,
}

impl Budget {
    /// The budget of a query.
    pub fn full() -> Budget {
        Budget { steps: Cell::new(STEPS_MAX), bytes: Cell::new(BYTES_MAX) }
    }

    /// A few milliseconds, for a first attempt that is repeated elsewhere if it needs more.
    pub fn quick() -> Budget {
        Budget { steps: Cell::new(QUICK_STEPS), ..Budget::full() }
    }

    /// Lowers it to a TIMEOUT; 0 is none.
    pub(crate) fn limit(&self, timeout_ms: u64) {
        if timeout_ms > 0 {
            self.steps.set(self.steps.get().min(timeout_ms.saturating_mul(STEPS_PER_MS)));
        }
    }

    /// Counts steps.
    #[inline]
    pub fn spend(&self, steps: u64) -> Result<()> {
        self.steps.set(self.steps.get().checked_sub(steps).ok_or(Error::TooLong)?);
        Ok(())
    }

    /// The steps that are left.
    pub(crate) fn left(&self) -> u64 {
        self.steps.get()
    }

    /// Counts bytes that are kept until the query ends, and the steps to make them.
    pub(crate) fn keep(&self, bytes: usize) -> Result<()> {
        let left = self.bytes.get().checked_sub(bytes).ok_or(
            "ERR the query needs more than 512 MB: ask for fewer results or fields, or narrow it with a filter",
        )?;
        self.bytes.set(left);
        self.spend(bytes as u64 / 4)
    }

    /// Returns bytes that are no longer kept.
    pub(crate) fn release(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes);
    }
}
