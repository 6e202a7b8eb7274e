//! Finds out what became of a segment whose leader, which may be this node, could not tell: from this node's own log
//! (`crates/shard/src/receipts.rs`), or from other replicas (`witnesses`).

use std::sync::Arc;
use std::time::Duration;

use proto::forward::Inquiry;
use raft::NodeId;
use tokio::time::Instant;

use super::witnesses::Witnesses;
use crate::lanes::{Lane, Reign};
use crate::router::{LEADER_POLL, Router};
use shard::{Ending, Expectation, Outcome, Receipt, ReplySink, Request, Segment, Verdict};

/// A leader whose last heartbeat is older may be gone, and is not asked: four heartbeats.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_millis(300);

/// The longest wait for a replica that is slow, or that alone may have a popped element. By default, a dead one is
/// replaced in half of this time.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// Released replies are collected for this long, so that they cost few messages.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

/// How a request can be found.
pub(super) enum Trace<'a> {
    /// With a lane, a snapshot and the other replicas have its replies too.
    Own(Expectation<'a>, Option<Lane<'a>>),
    Witnessed(Receipt, Lane<'a>),
}

/// Replaces a segment's unknown outcome by the true one, unless the log does not tell it before the deadline. The
/// blocking command of a single Redis has no deadline, since what it has popped may have to be put back. For its other
/// commands, time does not count while the shard works and the outcome is on its way.
pub(super) async fn settle(
    router: &Router,
    sink: &impl ReplySink,
    trace: &Trace<'_>,
    segment: &mut Segment,
    deadline: Instant,
) {
    let ticket = segment.request.blocking().map(|blocking| blocking.ticket.clone());
    let has_deadline = ticket.is_none() || !router.mode().is_single_redis();
    let may_put_back =
        !has_deadline && segment.request.blocking().is_some_and(|it| it.block.put_back.is_some());
    // A blocked command has waited at a working leader until now.
    let mut deadline =
        if ticket.is_some() { Instant::now() + router.forward_timeout() } else { deadline };
    // The last entry that may execute the request, once its leader has revoked it.
    let mut last_possible = None;
    let mut witnesses = Witnesses::new(router, may_put_back);
    let begun = Instant::now();
    loop {
        match trace.verdict(router, &mut witnesses, last_possible).await {
            Some(Verdict::Executed(executed)) => {
                // The leader has counted the commands, so there is nothing to report or to log.
                segment.response = executed;
                return;
            }
            Some(Verdict::Lost) => return,
            // Its writes may have stayed with its batch, so it cannot be sent again.
            Some(Verdict::Never) if trace.is_at_leader(router) => return,
            Some(Verdict::Never) => {
                segment.response.outcome = Outcome::NotLeader;
                return;
            }
            None => {}
        }
        let is_under_way = router.mode().is_single_redis()
            && begun.elapsed() < WAIT_MAX
            && trace.is_under_way(router, &witnesses);
        if !has_deadline || is_under_way {
            deadline = Instant::now() + router.forward_timeout();
        }
        let ending = ticket.as_ref().and_then(|ticket| ticket.ending());
        if Instant::now() >= deadline
            || (ending == Some(Ending::Stopping) && !may_put_back)
            || router.has_abandoned_pops()
            // What a pop has removed for a client that left may have to be put back.
            || (ticket.is_none() && sink.has_hung_up().await)
        {
            return;
        }
        if last_possible.is_none() && !trace.is_at_leader(router) {
            last_possible = trace.revoke(router, deadline).await;
        }
        router.leader_changed(LEADER_POLL).await;
    }
}

impl<'a> Trace<'a> {
    /// For a request that is about to be sent. Only a single Redis has the other replicas compute replies.
    pub(super) fn of(
        router: &'a Router,
        (leader, shard): (NodeId, u32),
        request: &Request,
    ) -> Option<Trace<'a>> {
        // The log and the term of a replica that was removed stand still.
        if shard == router.shard.id()
            && (router.shard.group().hears_leader() || router.is_in_cluster())
        {
            let has_lane =
                router.mode().is_single_redis() && router.shard.saves_replies_to(request);
            let reign = Reign { shard, leader, term: router.shard.group().term() };
            let lane = has_lane.then(|| router.lanes.take(reign));
            let expectation = router.shard.expect(request, lane.as_ref().map(|it| it.number))?;
            return Some(Trace::Own(expectation, lane));
        }
        let id =
            router.mode().is_single_redis().then(|| router.shard.id_for_witnesses(request))??;
        let (term, _) = router.leaders.with_term(shard).filter(|(_, known)| *known == leader)?;
        let lane = router.lanes.take(Reign { shard, leader, term });
        Some(Trace::Witnessed(Receipt { id, term, lane: Some(lane.number) }, lane))
    }

    /// For a request that this node is about to execute as the leader.
    #[inline]
    pub(super) fn at_leader(router: &'a Router, request: &Request) -> Option<Trace<'a>> {
        let (mode, shard) = (router.mode(), router.shard.id());
        let has_followers =
            || router.topology().shard(shard).is_some_and(|it| it.replicas.len() > 1);
        if !(mode.is_single_redis()
            && mode.is_clustered()
            && router.shard.saves_replies_to(request)
            && has_followers())
        {
            return None;
        }
        let (id, term) = (router.shard.id_for_witnesses(request)?, router.shard.group().term());
        let lane = router.lanes.take(Reign { shard, leader: router.node_id(), term });
        Some(Trace::Witnessed(Receipt { id, term, lane: Some(lane.number) }, lane))
    }

    fn is_at_leader(&self, router: &Router) -> bool {
        matches!(self, Trace::Witnessed(_, lane) if lane.reign.leader == router.node_id())
    }

    pub(super) fn shard(&self, router: &Router) -> u32 {
        match self {
            Trace::Own(..) => router.shard.id(),
            Trace::Witnessed(_, lane) => lane.reign.shard,
        }
    }

    pub(super) fn receipt(&self) -> Receipt {
        match self {
            Trace::Own(expectation, _) => expectation.receipt,
            Trace::Witnessed(receipt, _) => *receipt,
        }
    }

    pub(super) fn lane(&mut self) -> Option<&mut Lane<'a>> {
        match self {
            Trace::Own(_, lane) => lane.as_mut(),
            Trace::Witnessed(_, lane) => Some(lane),
        }
    }

    /// The request's lane, if this node's log will not tell. That of a replica which was removed stands still.
    fn lane_to_ask(&self, router: &Router) -> Option<&Lane<'a>> {
        match self {
            Trace::Own(_, lane) => lane.as_ref().filter(|_| !router.is_in_cluster()),
            Trace::Witnessed(_, lane) => Some(lane),
        }
    }

    /// `None`: it is too early to tell.
    async fn verdict(
        &self,
        router: &Router,
        witnesses: &mut Witnesses<'_>,
        last_possible: Option<u64>,
    ) -> Option<Verdict> {
        if let Trace::Own(expectation, _) = self {
            let group = router.shard.group();
            // Before the verdict is read: the entry with the receipt may be applied in between.
            let is_too_late = group.applied_term() > expectation.receipt.term
                || last_possible.is_some_and(|index| group.applied() >= index);
            if let Some(verdict) = expectation.verdict(is_too_late) {
                return Some(verdict);
            }
        }
        let lane = self.lane_to_ask(router)?;
        let inquiry = Inquiry {
            receipt: Some(self.receipt().into()),
            sent_after: lane.committed,
            last_possible,
            ..Inquiry::default()
        };
        witnesses.ask(lane.reign, &inquiry).await
    }

    /// Whether the shard has a reachable leader, and the verdict is only late.
    fn is_under_way(&self, router: &Router, witnesses: &Witnesses<'_>) -> bool {
        let may_tell = match self.lane_to_ask(router) {
            None => router.shard.group().lag() > 0,
            Some(_) => witnesses.may_tell(),
        };
        may_tell
            && router.leader_of(self.shard(router)).is_some_and(|leader| router.reaches(leader))
    }

    /// If only the stream to a working leader broke, no later term begins. Then that leader is asked never to execute
    /// the request. Returns the last entry that may have done so.
    async fn revoke(&self, router: &Router, deadline: Instant) -> Option<u64> {
        let (receipt, group) = (self.receipt(), router.shard.group());
        let (shard, (term, leader)) = match self.lane_to_ask(router) {
            None => {
                let leader = group.leader()?;
                let age_max = router.peers.timeout(leader, HEARTBEAT_AGE_MAX);
                (group.leader_heard_ago()? < age_max)
                    .then_some((group.id(), (group.term(), leader)))?
            }
            Some(lane) => (lane.reign.shard, router.leaders.with_term(lane.reign.shard)?),
        };
        if term != receipt.term {
            return None;
        }
        router.links.revoke(leader, shard, receipt, deadline).await.map(|answer| answer.as_of)
    }
}

/// Tells the replicas which replies they need not keep, for as long as the node lives.
pub(crate) async fn send_releases(router: Arc<Router>) {
    loop {
        let released = router.lanes.take_released().await;
        for shard in router.topology().shards() {
            let Some(by_lane) = released.get(&shard.id) else { continue };
            for replica in &shard.replicas {
                let released = by_lane.values().map(|receipt| (*receipt).into()).collect();
                match replica.node_id == router.node_id() {
                    true => _ = router.shard.testify(&Inquiry { released, ..Inquiry::default() }),
                    false => router.links.release(replica.node_id, shard.id, released),
                }
            }
        }
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
}
