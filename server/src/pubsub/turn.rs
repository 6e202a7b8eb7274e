//! When a task that delivers many messages lets others run, so that its process keeps answering.

use std::time::Duration;

use raft::uptime;

/// For messages with few subscribers.
const TIME_MIN: Duration = Duration::from_millis(1);
/// About what a write to a subscriber costs. Each turn causes one, so a shorter turn would mostly add writes.
const TIME_PER_SUBSCRIBER: Duration = Duration::from_micros(10);
/// Far below an election timeout.
const TIME_MAX: Duration = Duration::from_millis(50);

/// The time since the task last waited.
pub(super) struct Turn {
    began: Duration,
    length: Duration,
}

impl Turn {
    pub(super) fn begin() -> Turn {
        Turn { began: uptime(), length: TIME_MIN }
    }

    /// Notes a message that has reached so many subscribers.
    pub(super) fn count(&mut self, receivers: u64) {
        let writes = TIME_PER_SUBSCRIBER.saturating_mul(receivers.try_into().unwrap_or(u32::MAX));
        self.length = writes.clamp(self.length, TIME_MAX);
    }

    pub(super) fn is_over(&self) -> bool {
        uptime().saturating_sub(self.began) > self.length
    }

    /// Lets the subscribers write. To yield lets only some dozen tasks run, and those behind thousands would starve.
    pub(super) async fn end(self) {
        match self.length > 2 * TIME_MIN {
            true => tokio::time::sleep(self.length).await,
            false => tokio::task::yield_now().await,
        }
    }
}
