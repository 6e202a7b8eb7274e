//! A leader whose disk hangs gives up the lead.
//!
//! Its heartbeats need no disk, so no follower would replace it, and its shard would take no writes once the log's
//! queue is full. It cannot hand over either: openraft waits for the disk at the next vote. So it *withdraws*: it sends
//! nothing until the disk answers again, and the others elect a leader as if it were cut off. The rest of the node
//! learns of that leader from its heartbeats, and sends clients there.
//!
//! Safety does not depend on this module: Raft allows for a node that falls silent at any time.

use std::pin::pin;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::{Event, Group, GroupStatus, Inner, Leadership, ProposeError, Refusal};
use crate::types::Vote;

/// Only a hang that two successive checks see counts: every wait looks overdue when a suspended process resumes.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// When the other replicas' disks were as slow as this one, it has to hang for this long before it counts, for the next
/// [`SHARED_SLOWNESS_KEPT`]. Among slow disks, any one is the slowest now and then.
const HANG_AMONG_SLOW_DISKS: Duration = Duration::from_secs(15);
const SHARED_SLOWNESS_KEPT: Duration = Duration::from_secs(60);

impl Group {
    /// Whether the log has waited for the disk for seconds.
    pub fn disk_hangs(&self) -> bool {
        self.inner.storage.disk_hangs()
    }

    /// Waits until the log has room for another entry. Fails on a withdrawn replica, whose log does not drain.
    pub(super) async fn wait_for_room_unless_withdrawn(&self) -> Result<(), ProposeError> {
        while !self.condition().is_withdrawn() {
            // The timer is made only if there is no room.
            let mut room = pin!(self.wait_for_room());
            if room.as_mut().now_or_never().is_some() || timeout(CHECK_INTERVAL, room).await.is_ok()
            {
                return Ok(());
            }
        }
        Err(ProposeError::NotLeader { leader: self.leader() })
    }

    /// Refuses a leader's message while this replica is withdrawn, and notes who leads.
    pub(crate) fn check_not_withdrawn(&self, leader: &Vote) -> Result<(), Refusal> {
        let (term, node) = (leader.leader_id.term, leader.leader_id.voted_for);
        // openraft cannot store the new term, so this node's clients would never learn of its leader.
        if (term > self.term() || self.leader().is_none()) && self.disk_hangs() {
            self.transition(Event::Withdrew);
        }
        if !self.condition().is_withdrawn() {
            return Ok(());
        }
        if term >= self.term() {
            self.inner.publish(Leadership { term, leader: Some(node) });
            self.inner.heard_leader();
        }
        Err(Refusal::DiskHangs)
    }

    /// The index up to which this replica's log is on disk.
    fn log_flushed(&self) -> u64 {
        let flushed = self.raft().ok().and_then(|raft| raft.watch_log_progress().get());
        flushed.and_then(|flushed| flushed.last_log_id).map_or(0, |id| id.index())
    }
}

impl Inner {
    /// Publishes what openraft knows, unless a withdrawn replica knows better.
    pub(super) fn publish_from_raft(&self, now: Leadership) {
        let is_behind = now.term < self.term.load(Ordering::Acquire);
        if !is_behind && !self.condition().is_withdrawn() {
            self.publish(now);
        }
    }
}

/// Withdraws the leader while its disk hangs; ends with the group.
pub(super) async fn withdraw_while_disk_hangs(group: Weak<Inner>) {
    let (mut hung_before, mut was_sure) = (false, false);
    let (mut sure_since, mut others_slow_at) = (Instant::now(), None::<Instant>);
    loop {
        base::tick(CHECK_INTERVAL).await;
        let Some(inner) = group.upgrade() else { return };
        let group = Group { inner };
        let (inner, hangs) = (&group.inner, group.disk_hangs());
        let is_sure = std::mem::replace(&mut hung_before, hangs) && hangs;
        if is_sure && !was_sure {
            sure_since = Instant::now();
            tracing::error!(group = group.id(), "the disk has not answered for seconds");
        }
        let mut withdraws = false;
        if is_sure && group.leads() {
            let status = group.status();
            let can_continue = others_can_continue(&status, group.log_flushed());
            // With nothing to store, all that answer can continue.
            if was_sure
                && !can_continue
                && others_can_continue(&GroupStatus { last_log: 0, ..status }, 0)
            {
                others_slow_at = Some(Instant::now());
            }
            let are_all_slow = others_slow_at.is_some_and(|at| at.elapsed() < SHARED_SLOWNESS_KEPT);
            withdraws =
                can_continue && (!are_all_slow || sure_since.elapsed() >= HANG_AMONG_SLOW_DISKS);
        }
        was_sure = is_sure;
        if withdraws {
            tracing::error!(group = group.id(), "the disk hangs: this node gives up the lead");
            group.transition(Event::Withdrew);
            inner.publish(Leadership { term: group.term(), leader: None });
        } else if !hangs && group.transition(Event::DiskAnswered) {
            tracing::info!(group = group.id(), "the disk answers again");
            let now = {
                let metrics = inner.metrics().borrow_watched();
                Leadership { term: metrics.current_term, leader: metrics.current_leader }
            };
            inner.publish_from_raft(now);
        }
    }
}

/// Whether a quorum of the other voters has stored what this leader could not. If their disks are as slow, or they are
/// too few, an election would only end the reads too.
fn others_can_continue(status: &GroupStatus, flushed: u64) -> bool {
    let needed = status.last_log.min(flushed + 1);
    let is_ahead = |(node, matched): &&(_, Option<u64>)| {
        status.voters.contains(node) && status.answering.contains(node) && *matched >= Some(needed)
    };
    status.matched.iter().filter(is_ahead).count() > status.voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_withdraws_only_for_a_quorum_with_better_disks() {
        let can_continue = |matched: [u64; 2], answering: &[u64]| {
            let status = GroupStatus {
                last_log: 90,
                matched: vec![(2, Some(matched[0])), (3, Some(matched[1]))],
                voters: vec![1, 2, 3],
                answering: answering.to_vec(),
                ..GroupStatus::default()
            };
            others_can_continue(&status, 50)
        };
        assert!(can_continue([51, 90], &[2, 3]));
        assert!(!can_continue([50, 90], &[2, 3]), "another disk hangs too");
        assert!(!can_continue([90, 90], &[3]), "another node is gone");
    }
}
