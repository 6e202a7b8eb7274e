//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

/// This machine's wall clock, in Unix milliseconds. Keys expire by their shard's time instead.
pub fn unix_ms() -> u64 {
    // A clock before 1970 is broken; time 0 lets nothing expire.
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
