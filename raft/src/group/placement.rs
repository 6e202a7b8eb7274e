//! Keeps a group's lead away from degraded processes. Decision 0050.
//!
//! The leader itself hands over when the failure detector finds its process degraded. That needs no planner, no
//! operator and no other shard, any of which may be the sick one. Moving leaders back is left to the balancer, which
//! asks here whom it may choose.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::Backoff;
use futures::future::BoxFuture;
use health::{PeerStatus, Process};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{Group, Inner, TransferError};
use crate::types::{LogId, Vote};
use crate::{Flaw, NodeId};

/// Interval at which a leader asks the detector.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// The longest pause after a transfer has failed. Each attempt may stop the group for an election.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// If all healthy voters have failed recently, one of them takes over all the same, but ever more rarely: a fault that
/// follows the lead would send it round in a circle.
const LAST_RESORT_PAUSE_MIN: Duration = Duration::from_secs(30);
const LAST_RESORT_PAUSE_MAX: Duration = Duration::from_secs(1_200);
/// Interval at which a leader repeats that its majority is too far away.
const DISTANCE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// For how long an operator's choice of a leader stands.
const PINNED_FOR: Duration = Duration::from_secs(600);

/// What a replica knows of the transfers that an operator has asked for.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// This leader's transfer in that term is an operator's.
    pinning_term: AtomicU64,
    pin: Mutex<Option<Pin>>,
}

/// An operator has made this replica the leader.
#[derive(Clone, Copy, Debug)]
struct Pin {
    term: u64,
    from: NodeId,
    at: Instant,
    /// The operator has accepted that. A fault that begins later still moves the lead.
    was_degraded: bool,
}

impl Placement {
    pub(crate) fn pins_transfer_of(&self, leader: &Vote) -> bool {
        self.pinning_term.load(Ordering::Acquire) == leader.leader_id.term
    }
}

impl Group {
    /// [`Group::transfer_leader`] for an operator, whose choice the cluster does not undo for a while.
    pub fn pin_leader(&self, to: NodeId) -> BoxFuture<'_, Result<(), TransferError>> {
        Box::pin(async move {
            let pinning_term = &self.inner.placement.pinning_term;
            pinning_term.store(self.term(), Ordering::Release);
            self.transfer_leader(to).await.inspect_err(|_| pinning_term.store(0, Ordering::Release))
        })
    }

    /// The previous leader, if an operator has recently moved the lead from there to this replica.
    pub fn pinned_from(&self) -> Option<NodeId> {
        self.pin().map(|pin| pin.from)
    }

    fn pin(&self) -> Option<Pin> {
        let pin = *self.inner.placement.pin.lock();
        pin.filter(|pin| self.leads() && pin.term == self.term() && pin.at.elapsed() < PINNED_FOR)
    }

    /// The other voters that are not degraded, but unreachable, or have failed too recently to be given the lead.
    pub fn held_voters(&self) -> Vec<NodeId> {
        let is_held = |node: &NodeId| {
            self.peers().status(*node).is_some_and(|it| it.finding.is_none() && !it.may_lead())
        };
        self.other_voters()
            .into_iter()
            .filter(is_held)
            .filter(|_| !Flaw::FlapsForgotten.is_planted())
            .collect()
    }

    /// Orders the candidates for a handover: a higher value is a healthier process.
    pub fn fitness(&self, node: NodeId) -> impl Ord + use<> {
        self.peers().status(node).map_or((true, true), |it| (it.is_healthy(), it.may_lead()))
    }

    /// Whether the failure detector finds this process degraded.
    pub fn is_degraded(&self) -> bool {
        self.peers().health().detector().finding().is_some()
    }

    /// Called when the leader announces a transfer. The successor waits here until its log is on disk up to `last`,
    /// since openraft allows for no slow disk or long distance.
    pub(crate) async fn expect_transfer(
        &self,
        leader: &Vote,
        (to, pins): (NodeId, bool),
        last: Option<LogId>,
    ) {
        let (term, from) = (leader.leader_id.term, leader.leader_id.voted_for);
        let Some(raft) = self.raft().ok().filter(|_| term == self.term()) else { return };
        self.inner.election_timer.lock().election_began();
        if to == self.node() {
            let pin =
                Pin { term: term + 1, from, at: Instant::now(), was_degraded: self.is_degraded() };
            *self.inner.placement.pin.lock() = pins.then_some(pin);
            let mut log = raft.watch_log_progress();
            let flushed = async {
                while log.get().is_none_or(|it| it.last_log_id < last)
                    && log.changed().await.is_ok()
                {}
            };
            // openraft refuses the transfer then.
            let _ = timeout(self.peers().health().slack(), flushed).await;
        }
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let metrics = self.metrics().borrow_watched();
        metrics.membership_config.voter_ids().filter(|node| *node != self.node()).collect()
    }

    /// The processes of the other voters.
    pub(crate) fn other_processes(&self) -> Vec<Process> {
        self.other_voters().into_iter().map(|node| self.peers().process_of(node)).collect()
    }

    fn healthy_successor(&self, attempt: usize, ignores_holds: bool) -> Option<NodeId> {
        let others = self.other_voters().into_iter();
        let others: Vec<_> = others.map(|node| (node, self.peers().status(node))).collect();
        // The groups of one process choose different successors.
        successor(&others, (self.id() as usize).wrapping_add(attempt), ignores_holds)
    }
}

/// Which of the other voters is to lead in place of a degraded replica. Nobody if the healthy voters are no majority:
/// every commit would still wait for a degraded one.
fn successor(
    others: &[(NodeId, Option<PeerStatus>)],
    choice: usize,
    ignores_holds: bool,
) -> Option<NodeId> {
    let statuses = others.iter().filter_map(|(node, status)| Some((*node, status.as_ref()?)));
    let mut healthy: Vec<_> = statuses.filter(|(_, it)| it.is_healthy()).collect();
    (2 * healthy.len() > others.len() + 1).then_some(())?;
    healthy.retain(|(_, it)| ignores_holds || it.may_lead());
    Some(healthy[choice.checked_rem(healthy.len())?].0)
}

/// Says why a leader takes no writes if its majority is too far away, since no status shows that; ends with the group.
/// openraft accepts an entry only while a quorum has answered a message that is younger than the vote lease.
pub(super) async fn warn_while_majority_is_too_far(group: Weak<Inner>) {
    loop {
        base::tick(DISTANCE_CHECK_INTERVAL).await;
        let Some(group) = group.upgrade().map(|inner| Group { inner }) else { return };
        let (distance, vote_lease) =
            (group.quorum_round_trip(), group.options().timing.vote_lease());
        if group.leads() && distance >= vote_lease {
            tracing::warn!(
                group = group.id(),
                "the round trip to a majority takes {} ms, which is more than raft-election-ms, so the shard takes no \
                 writes: set raft-election-ms to {} on all its nodes",
                distance.as_millis(),
                distance.as_millis().next_multiple_of(100) * 3
            );
        }
    }
}

/// Hands the lead over whenever this process is degraded; ends with the group.
pub(super) async fn hand_over_while_degraded(group: Weak<Inner>) {
    let (mut backoff, mut attempt) = (Backoff::new(CHECK_INTERVAL, RETRY_DELAY_MAX), 0);
    let (mut last_resorts, mut last_resort_at) =
        (Backoff::new(LAST_RESORT_PAUSE_MIN, LAST_RESORT_PAUSE_MAX), Instant::now());
    while !Flaw::DegradedLeads.is_planted() {
        base::tick(CHECK_INTERVAL).await;
        let Some(group) = group.upgrade().map(|inner| Group { inner }) else { return };
        if !group.is_degraded() {
            backoff.reset();
            continue;
        }
        let must_go = group.leads() && !group.pin().is_some_and(|pin| pin.was_degraded);
        let trusted = must_go.then(|| group.healthy_successor(attempt, false)).flatten();
        let is_last_resort = must_go && trusted.is_none() && Instant::now() >= last_resort_at;
        let held = is_last_resort.then(|| group.healthy_successor(attempt, true)).flatten();
        let Some(to) = trusted.or(held) else { continue };
        if held.is_some() {
            last_resort_at = Instant::now() + last_resorts.next_delay();
        }
        tracing::info!(
            group = group.id(),
            to,
            "transferring leadership, since this process is degraded"
        );
        if let Err(why) = group.transfer_leader(to).await {
            tracing::info!(group = group.id(), "the transfer has failed: {why}");
            attempt += 1;
        }
        drop(group);
        sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(is_reachable: bool, hold_s: u64) -> Option<PeerStatus> {
        let (link, round_trip, relay, finding) = Default::default();
        let hold = Duration::from_secs(hold_s);
        Some(PeerStatus { link, round_trip, relay, is_reachable, finding, hold })
    }

    #[test]
    fn a_voter_on_hold_takes_over_only_as_the_last_resort_and_with_a_healthy_majority() {
        let chosen = |second, third| {
            let others = [(2, second), (3, third)];
            [false, true].map(|ignores_holds| successor(&others, 0, ignores_holds))
        };
        assert_eq!(chosen(peer(true, 20), peer(true, 0))[0], Some(3));
        assert_eq!(chosen(peer(true, 20), peer(true, 20)), [None, Some(2)]);
        assert_eq!(chosen(peer(true, 0), peer(false, 0)), [None, None]);
        assert_eq!(chosen(peer(true, 0), None), [None, None]);
    }
}
