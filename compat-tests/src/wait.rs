//! Polls until a condition is true, so that tests need no fixed delays.

use std::time::{Duration, Instant};

/// Time between two polls: short compared with the deadlines, long compared with a poll.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Calls `poll` until it returns a value; panics with `what` after `limit`. That failure is final, since a lost write
/// may be the cause. [`crate::timing`] has the waits whose test gets a second try.
pub fn until<T>(what: &str, limit: Duration, poll: impl FnMut() -> Option<T>) -> T {
    within(limit, poll).unwrap_or_else(|| panic!("timed out after {limit:?}, waiting for {what}"))
}

/// [`until`] for a plain condition.
pub fn until_true(what: &str, limit: Duration, mut poll: impl FnMut() -> bool) {
    until(what, limit, || poll().then_some(()));
}

/// Calls `poll` until it returns a value; `None` after `limit`.
pub fn within<T>(limit: Duration, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        let found = poll();
        if found.is_some() || started.elapsed() >= limit {
            return found;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
