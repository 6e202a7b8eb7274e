//! How many clients are blocked, subscribed or watching. Kept as running totals, so that INFO visits no client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// See the module's documentation.
#[derive(Default)]
pub struct Totals {
    /// Shared with the tickets of blocking commands, which count themselves.
    pub(super) blocked: Arc<AtomicU64>,
    listening: AtomicU64,
    watching: AtomicU64,
}

/// The totals that include a client.
#[derive(Clone, Copy, Default)]
pub(super) struct Counted {
    pub(super) is_paused: bool,
    pub(super) listens: bool,
    pub(super) watches: bool,
}

impl Totals {
    /// Clients that are blocked, by a command or by CLIENT PAUSE.
    pub fn blocked(&self) -> u64 {
        self.blocked.load(Ordering::Relaxed)
    }

    /// Clients with subscriptions.
    pub fn listening(&self) -> u64 {
        self.listening.load(Ordering::Relaxed)
    }

    /// Clients that watch keys.
    pub fn watching(&self) -> u64 {
        self.watching.load(Ordering::Relaxed)
    }

    /// Counts the change of one client.
    pub(super) fn update(&self, before: Counted, after: Counted) {
        for (total, before, after) in [
            (&*self.blocked, before.is_paused, after.is_paused),
            (&self.listening, before.listens, after.listens),
            (&self.watching, before.watches, after.watches),
        ] {
            match (before, after) {
                (false, true) => _ = total.fetch_add(1, Ordering::Relaxed),
                (true, false) => _ = total.fetch_sub(1, Ordering::Relaxed),
                _ => {}
            }
        }
    }
}
