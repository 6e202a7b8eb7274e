//! Waits until this node's own log tells what became of a forwarded segment that its leader did not answer
//! (`shard/src/receipts.rs`).

use std::time::Duration;

use tokio::time::Instant;

use crate::router::{LEADER_POLL, Router};
use shard::{Ending, Expectation, Outcome, Receipt, ReplySink, Segment, Verdict};

/// A leader whose last heartbeat is older may be gone, and is not asked: four heartbeats.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_millis(300);

/// Replaces a segment's unknown outcome by the true one, unless the log does not tell it before the deadline. The
/// blocking command of a single Redis has no deadline, since what it has popped may have to be put back.
pub(super) async fn settle(
    router: &Router,
    sink: &impl ReplySink,
    expectation: &Expectation<'_>,
    segment: &mut Segment,
    deadline: Instant,
) {
    let term = expectation.receipt.term;
    let ticket = segment.request.blocking().map(|blocking| blocking.ticket.clone());
    let has_deadline = ticket.is_none() || !router.settings.is_single_redis();
    // A blocked command has waited at a working leader until now.
    let mut deadline =
        if ticket.is_some() { Instant::now() + router.forward_timeout() } else { deadline };
    // The last entry that may execute the request, once its leader has revoked it.
    let mut last_possible = None;
    loop {
        // Before the verdict is read: the entry with the receipt may be applied in between.
        let is_too_late = router.shard.group().applied_term() > term
            || last_possible.is_some_and(|index| router.shard.group().applied() >= index);
        match expectation.verdict() {
            Some(Verdict::Executed(executed)) => {
                // The leader has counted the commands, so there is nothing to report or to log.
                segment.response = executed;
                return;
            }
            Some(Verdict::Lost) => return,
            None if is_too_late => {
                segment.response.outcome = Outcome::NotLeader;
                return;
            }
            None => {}
        }
        if !has_deadline {
            deadline = Instant::now() + router.forward_timeout();
        }
        let ending = ticket.as_ref().and_then(|ticket| ticket.ending());
        if Instant::now() >= deadline
            || ending == Some(Ending::Stopping)
            // What a pop has removed for a client that left may have to be put back.
            || (ticket.is_none() && sink.has_hung_up().await)
        {
            return;
        }
        if last_possible.is_none() {
            last_possible = revoke(router, expectation.receipt, deadline).await;
        }
        router.leader_changed(LEADER_POLL).await;
    }
}

/// If only the stream to a working leader broke, no later term begins. Then that leader is asked never to execute the
/// request. Returns the last entry that may have done so.
async fn revoke(router: &Router, receipt: Receipt, deadline: Instant) -> Option<u64> {
    let is_heard =
        router.shard.group().leader_heard_ago().is_some_and(|ago| ago < HEARTBEAT_AGE_MAX);
    let leader = router
        .shard
        .group()
        .leader()
        .filter(|_| is_heard && router.shard.group().term() == receipt.term)?;
    router
        .links
        .revoke(leader, router.shard.id(), receipt, deadline)
        .await
        .map(|answer| answer.as_of)
}
