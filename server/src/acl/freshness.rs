//! Whether a node's users can be relied on after its process was stopped for a while.
//!
//! A change of users is acknowledged without a node that does not answer. The commands that wait in that node's sockets
//! must not be admitted by the users from before.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft::uptime;
use tokio::sync::Notify;

/// Shorter than the other nodes wait for this one, also if they fail to connect.
const VALID_FOR: Duration = Duration::from_secs(1);

/// See the module's documentation. The users are fresh until the first renewal, and so always on a standalone node.
#[derive(Default)]
pub struct Freshness {
    /// By [`uptime`], in milliseconds; 0: without end.
    until_ms: AtomicU64,
    /// How often they were found to be stale.
    lapses: AtomicU64,
    renewed: Notify,
}

impl Freshness {
    /// Interval of the renewals.
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Whether the last renewal was long ago.
    #[inline]
    pub fn is_stale(&self) -> bool {
        let until_ms = self.until_ms.load(Ordering::Acquire);
        until_ms > 0 && uptime() > Duration::from_millis(until_ms)
    }

    /// Waits until they are fresh.
    pub async fn wait(&self) {
        while self.is_stale() {
            let renewed = self.renewed.notified();
            if self.is_stale() {
                renewed.await;
            }
        }
    }

    /// A number that has changed when they are fresh again after they were stale.
    pub fn lapses(&self) -> u64 {
        self.lapses.load(Ordering::Acquire)
    }

    /// Whether they are stale, which is counted.
    pub fn note_lapse(&self) -> bool {
        let is_stale = self.is_stale();
        self.lapses.fetch_add(is_stale.into(), Ordering::AcqRel);
        is_stale
    }

    /// They were fresh at this [`uptime`].
    pub fn renew(&self, at: Duration) {
        let until_ms = u64::try_from((at + VALID_FOR).as_millis()).unwrap_or(u64::MAX);
        self.until_ms.store(until_ms, Ordering::Release);
        self.renewed.notify_waiters();
    }
}
