//! What the rest of a node needs to know about a leader's quorum, and the clock that shows when the process
//! was suspended.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use super::{Group, lease};
use crate::{NodeId, Peers};

impl Group {
    /// How long ago this node sent, as the leader, the last message that a quorum has answered. `None`:
    /// there is none, or this node does not lead. Followers answer heartbeats while their disk is busy with
    /// entries, but not while openraft itself waits for the disk, as for a vote or a
    /// truncation: then a slow disk looks like a lost quorum here.
    pub fn quorum_answered_ago(&self) -> Option<Duration> {
        if self.is_alone() {
            return Some(Duration::ZERO);
        }
        let metrics = self.inner.metrics().borrow_watched();
        metrics.last_quorum_acked.as_ref().map(|sent| sent.elapsed())
    }

    /// How long ago this leader sent the last heartbeat that a member has answered.
    pub fn member_answered_ago(&self, node: NodeId) -> Option<Duration> {
        let metrics = self.inner.metrics().borrow_watched();
        Some(metrics.heartbeat.as_ref()?.get(&node)?.as_ref()?.elapsed())
    }

    /// Whether this node is the group's only voter.
    pub fn is_alone(&self) -> bool {
        let metrics = self.inner.metrics().borrow_watched();
        metrics.membership_config.membership().voter_ids().eq([self.node()])
    }

    /// The addresses of the other members, and the connections to them.
    pub fn peers(&self) -> &Peers {
        &self.inner.peers
    }
}

/// A monotonic clock that also runs while the process is stopped and while the machine sleeps.
pub fn uptime() -> Duration {
    Duration::from_nanos(lease::boot_ns())
}
