//! What the rest of a node needs to know about a leader's quorum, and the clock that shows when the process
//! was suspended.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use super::{Group, Inner, lease};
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

    /// The round trip to expect of the nearest majority that answers; zero if there is none.
    pub fn quorum_delay(&self) -> Duration {
        let others = self.other_processes();
        self.peers().health().detector().quorum_delay(&others)
    }

    /// Whether a quorum answers this leader, also if its lease lapses between two answers.
    pub fn has_quorum(&self) -> bool {
        self.lease_valid() || self.inner.lease_gap().is_some()
    }

    /// Whether the lease is valid, now or with the answer that is on its way. That is sooner than a read barrier.
    pub async fn await_lease(&self) -> bool {
        self.inner.bridge_lease_gap().await;
        self.lease_valid()
    }

    /// How long to wait for commits or an election, if `local` suffices on a local network with fast disks.
    pub fn timeout(&self, local: Duration) -> Duration {
        local + self.peers().health().slack()
    }

    /// The addresses of the other members, and the connections to them.
    pub fn peers(&self) -> &Peers {
        &self.inner.peers
    }
}

/// openraft has one heartbeat in flight to each follower. So beyond a round trip of half the vote lease, the lease ends
/// before the next answer renews it, and openraft refuses proposals meanwhile.
impl Inner {
    /// Waits until such a gap has ended.
    pub(super) async fn bridge_lease_gap(&self) {
        let Some(left) = self.lease_gap() else { return };
        let mut metrics = self.metrics().clone();
        let ended =
            async { while self.lease_gap().is_some() && metrics.changed().await.is_ok() {} };
        // Boxed, since it is rare. After the timeout the caller finds no lease.
        let _ = Box::pin(tokio::time::timeout(left, ended)).await;
    }

    /// During such a gap: for how much longer the next answer is expected.
    fn lease_gap(&self) -> Option<Duration> {
        let (vote_lease, slack) = (self.options.timing.vote_lease(), self.peers.health().slack());
        if slack < vote_lease || !self.leads.load(Ordering::Acquire) {
            return None;
        }
        let metrics = self.metrics().borrow_watched();
        let has_followers = metrics.membership_config.voter_ids().nth(1).is_some();
        let age = metrics.last_quorum_acked.as_ref().filter(|_| has_followers)?.elapsed();
        (vote_lease * 3).checked_sub(age).filter(|_| age >= lease::length(vote_lease))
    }
}

/// A monotonic clock that also runs while the process is stopped and while the machine sleeps.
pub fn uptime() -> Duration {
    Duration::from_nanos(lease::boot_ns())
}
