//! Waits until this node's own log tells what became of a forwarded segment that its leader did not answer
//! (`receipts`).

use std::time::Duration;

use tokio::time::Instant;

use super::{LEADER_POLL, ReplySink};
use crate::batch::MOVED_BYTES_MIN;
use crate::blocked::Ending;
use crate::local_shard::LocalShard;
use crate::receipts::{self, Expectation, Receipt, Verdict};
use crate::segment::{Outcome, Segment};

/// A leader whose last heartbeat is older may be gone, and is not asked: four heartbeats.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_millis(300);

/// Expects a segment in this node's log, if it is for this shard and cannot simply be sent again. Large segments do
/// without, since the leader would have to copy them to put a receipt before them.
pub(super) fn expect<'a>(
    local: &'a LocalShard,
    shard: u32,
    segment: &Segment,
) -> Option<Expectation<'a>> {
    let is_traceable = shard == local.id
        && !segment.is_repeatable()
        && segment.writes.bytes() < MOVED_BYTES_MIN
        && local.group.level() >= receipts::LEVEL;
    is_traceable.then(|| local.batcher.receipts().expect(segment, local.group.term()))
}

/// Replaces a segment's unknown outcome by the true one, unless the log does not tell it before the deadline. The
/// blocking command of a single Redis has no deadline, since what it has popped may have to be put back.
pub(super) async fn settle(
    local: &LocalShard,
    sink: &impl ReplySink,
    expectation: &Expectation<'_>,
    segment: &mut Segment,
    deadline: Instant,
) {
    let term = expectation.receipt.term;
    let ticket = segment.blocking.as_ref().map(|blocking| blocking.ticket.clone());
    let has_deadline = ticket.is_none() || !local.settings.is_single_redis();
    // A blocked command has waited at a working leader until now.
    let mut deadline =
        if ticket.is_some() { Instant::now() + local.forward_timeout() } else { deadline };
    // The last entry that may execute the request, once its leader has revoked it.
    let mut last_possible = None;
    loop {
        // Before the verdict is read: the entry with the receipt may be applied in between.
        let is_too_late = local.group.applied_term() > term
            || last_possible.is_some_and(|index| local.group.applied() >= index);
        match expectation.verdict() {
            Some(Verdict::Executed(executed)) => {
                let Segment { out, ends, index, seen, .. } = *executed;
                (segment.out, segment.ends, segment.index, segment.seen) = (out, ends, index, seen);
                segment.outcome = Outcome::Done;
                return;
            }
            Some(Verdict::Lost) => return,
            None if is_too_late => {
                segment.outcome = Outcome::NotLeader;
                return;
            }
            None => {}
        }
        if !has_deadline {
            deadline = Instant::now() + local.forward_timeout();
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
            last_possible = revoke(local, expectation.receipt, deadline).await;
        }
        local.leader_changed(LEADER_POLL).await;
    }
}

/// If only the stream to a working leader broke, no later term begins. Then that leader is asked never to execute the
/// request. Returns the last entry that may have done so.
async fn revoke(local: &LocalShard, receipt: Receipt, deadline: Instant) -> Option<u64> {
    let is_heard = local.group.leader_heard_ago().is_some_and(|ago| ago < HEARTBEAT_AGE_MAX);
    let leader = local.group.leader().filter(|_| is_heard && local.group.term() == receipt.term)?;
    local.links.revoke(leader, local.id, receipt, deadline).await.map(|answer| answer.as_of)
}
