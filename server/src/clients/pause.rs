//! CLIENT PAUSE: makes this node's clients wait, all of them or only those that write.
//!
//! As in Redis, it affects only clients. Commands that other nodes forward to this leader are
//! executed. While writes are paused, this node does not delete expired keys either. A single Redis passes the
//! command on to all its nodes.

use std::sync::atomic::{AtomicU64, Ordering};

use shard::uptime_ms;
use tokio::sync::watch;

/// Which clients wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Paused {
    /// No client.
    None,
    /// Clients that write.
    Writes,
    /// All clients.
    All,
}

/// See the module's documentation.
pub struct Pause {
    /// By [`uptime_ms`]; 0: no pause, so that the check is cheap.
    until_ms: AtomicU64,
    state: watch::Sender<(Paused, u64)>,
}

impl Default for Pause {
    fn default() -> Pause {
        Pause { until_ms: AtomicU64::new(0), state: watch::Sender::new((Paused::None, 0)) }
    }
}

impl Pause {
    /// CLIENT PAUSE. Of two pauses, the stricter mode and the later end apply.
    pub fn start(&self, paused: Paused, until_ms: u64) {
        let running = self.now() != Paused::None;
        self.state.send_modify(|state| match running {
            true => *state = (state.0.max(paused), state.1.max(until_ms)),
            false => *state = (paused, until_ms),
        });
        self.until_ms.store(self.state.borrow().1, Ordering::Relaxed);
    }

    /// When the pause ends, by [`uptime_ms`]; 0: there is none.
    pub fn until_ms(&self) -> u64 {
        self.until_ms.load(Ordering::Relaxed)
    }

    /// CLIENT UNPAUSE.
    pub fn end(&self) {
        self.until_ms.store(0, Ordering::Relaxed);
        self.state.send_replace((Paused::None, 0));
    }

    /// Whether clients may have to wait.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.until_ms.load(Ordering::Relaxed) != 0
    }

    /// Which clients wait now.
    pub fn now(&self) -> Paused {
        if !self.is_on() {
            return Paused::None;
        }
        let (paused, until_ms) = *self.state.borrow();
        if uptime_ms() < until_ms {
            return paused;
        }
        self.until_ms.store(0, Ordering::Relaxed);
        Paused::None
    }

    /// Waits until the pause ends or changes.
    pub async fn changed(&self) {
        let mut state = self.state.subscribe();
        let until_ms = state.borrow_and_update().1;
        let left = std::time::Duration::from_millis(until_ms.saturating_sub(uptime_ms()));
        // In both cases, the caller checks again.
        let _ = tokio::time::timeout(left, state.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_pauses_the_stricter_and_the_later_end_apply() {
        let pause = Pause::default();
        assert_eq!(pause.now(), Paused::None);
        pause.start(Paused::Writes, uptime_ms() + 60_000);
        pause.start(Paused::All, uptime_ms() + 1_000);
        assert_eq!(pause.now(), Paused::All);
        assert!(pause.state.borrow().1 > uptime_ms() + 50_000);
        pause.end();
        assert_eq!(pause.now(), Paused::None);
        pause.start(Paused::Writes, uptime_ms() - 1);
        assert_eq!(pause.now(), Paused::None, "it has ended");
        assert!(!pause.is_on());
    }
}
