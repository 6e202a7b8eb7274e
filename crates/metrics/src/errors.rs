//! Counts the errors sent to clients, by error code: the first word of the text.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::report;

/// Distinct codes counted. Scripts can return errors with any code; the surplus is counted as
/// others.
const CODES_MAX: usize = 128;

/// The longest code counted by its own name, in bytes.
const CODE_BYTES_MAX: usize = 64;

/// The name under which the surplus is counted.
const OTHERS: &str = "OTHERS";

/// The errors since the last reset.
#[derive(Default)]
pub struct ErrorCounts {
    total: AtomicU64,
    by_code: Mutex<BTreeMap<String, u64>>,
}

impl ErrorCounts {
    /// Counts an error by its text.
    pub fn count(&self, text: &str) {
        // It stands for the reply to a search that its client's node will run.
        if text.starts_with(keyspace::LATER_SEARCH) {
            return;
        }
        self.count_times(text.split([' ', '\r', '\n']).next().unwrap_or_default(), 1);
    }

    /// Counts errors with this code, here or in the report that this thread collects.
    pub(super) fn count_times(&self, code: &str, times: u64) {
        if !report::divert(|report| add(&mut report.errors, code, times)) {
            self.total.fetch_add(times, Ordering::Relaxed);
            add(&mut self.by_code.lock(), code, times);
        }
    }

    /// All errors since the last reset.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// All errors since the last reset, by code.
    pub fn by_code(&self) -> BTreeMap<String, u64> {
        self.by_code.lock().clone()
    }

    pub(super) fn reset(&self) {
        self.by_code.lock().clear();
        self.total.store(0, Ordering::Relaxed);
    }
}

fn add(counts: &mut BTreeMap<String, u64>, code: &str, times: u64) {
    if let Some(count) = counts.get_mut(code) {
        *count += times;
        return;
    }
    let has_own_count = counts.len() < CODES_MAX && code.len() <= CODE_BYTES_MAX;
    *counts.entry(if has_own_count { code } else { OTHERS }.to_owned()).or_default() += times;
}
