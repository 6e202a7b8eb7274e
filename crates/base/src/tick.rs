//! Periodic checks that wake a process together.
//!
//! Waking costs far more than a check, and a process may have thousands of them. So each waits for the next multiple
//! of its period. The wall clock only gives that phase: however wrong it is, a wait is about one period at most.

use std::time::{Duration, SystemTime};

/// Sleeps until the next multiple of `period`.
pub async fn tick(period: Duration) {
    timed_tick(period).await;
}

/// The same, and returns how late the task has woken.
pub async fn timed_tick(period: Duration) -> Duration {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let due = tokio::time::Instant::now() + until_next(now, period);
    tokio::time::sleep_until(due).await;
    due.elapsed()
}

fn until_next(now: Duration, period: Duration) -> Duration {
    let passed = u64::try_from(now.as_nanos() % period.as_nanos().max(1)).unwrap_or_default();
    let left = period - Duration::from_nanos(passed);
    // The two clocks drift, so the last sleep may have ended just before its tick.
    if left < period / 16 { left + period } else { left }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_end_at_multiples_and_never_at_once() {
        let wait = |now| until_next(Duration::from_millis(now), Duration::from_millis(100));
        assert_eq!([1_000, 1_030, 1_099].map(|now| wait(now).as_millis()), [100, 70, 101]);
    }
}
