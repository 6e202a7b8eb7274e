//! Lets blocked clients check their permissions again before a change of users is acknowledged. Otherwise an element
//! that is pushed right after the change could go to a client that may no longer have it.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

/// A wait ends within a round trip to its leader. A leader that takes longer serves nobody here either.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The connections with a command that may block.
#[derive(Default)]
pub struct BlockedClients {
    /// Has the generation of the users that they were last asked to check. Each generation has a channel of its own.
    asked: Mutex<watch::Sender<u64>>,
}

impl BlockedClients {
    /// Changes when the users do. The connection drops it when it has found that its command is still allowed, or when
    /// the command has ended.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.asked.lock().subscribe()
    }

    /// Waits until no client is blocked in a command that the users of this generation forbid.
    pub async fn recheck(&self, generation: u64) {
        if *self.asked.lock().borrow() == generation {
            return;
        }
        let before = std::mem::replace(&mut *self.asked.lock(), watch::Sender::new(generation));
        before.send_replace(generation);
        if tokio::time::timeout(RECHECK_TIMEOUT, before.closed()).await.is_err() {
            tracing::warn!("a blocked client has not followed the change of users yet");
        }
    }
}
