//! Stops serving the blocked clients of a follower that has fallen silent.
//!
//! Its host may be dead, which its stream shows only after seconds. Every element that is popped for its clients
//! meanwhile would be lost.

use std::time::Duration;

use raft::NodeId;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::router::Router;

/// Interval between checks, while the node has blocked clients.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A follower that has answered no heartbeat for longer is silent, on a local network. A leader is replaced after
/// about as long.
const ANSWER_AGE_MAX: Duration = Duration::from_millis(500);

/// Watches the node at the other end of one stream.
pub(super) struct Silence {
    node: NodeId,
    checks: Interval,
    was_silent: bool,
}

impl Silence {
    pub(super) fn of(node: NodeId) -> Silence {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Silence { node, checks, was_silent: false }
    }

    /// Resolves when the node falls silent: once, so that one that only lags keeps the requests that it sends again.
    pub(super) async fn begun(&mut self, router: &Router) {
        loop {
            self.checks.tick().await;
            let ago = router.shard.group().member_answered_ago(self.node);
            let is_silent =
                ago.is_some_and(|ago| ago > router.peers.timeout(self.node, ANSWER_AGE_MAX));
            if !std::mem::replace(&mut self.was_silent, is_silent) && is_silent {
                return;
            }
        }
    }
}
