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

static TOTAL: AtomicU64 = AtomicU64::new(0);
static COUNTS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// Counts an error by its text.
pub fn count(text: &str) {
    count_times(text.split([' ', '\r', '\n']).next().unwrap_or_default(), 1);
}

/// Counts errors with this code, here or in the report that this thread collects.
pub(super) fn count_times(code: &str, times: u64) {
    if !report::divert(|report| add(&mut report.errors, code, times)) {
        TOTAL.fetch_add(times, Ordering::Relaxed);
        add(&mut COUNTS.lock(), code, times);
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

/// All errors since the last reset.
pub fn total() -> u64 {
    TOTAL.load(Ordering::Relaxed)
}

/// All errors since the last reset, by code.
pub fn by_code() -> BTreeMap<String, u64> {
    COUNTS.lock().clone()
}

pub(super) fn reset() {
    COUNTS.lock().clear();
    TOTAL.store(0, Ordering::Relaxed);
}
