//! Sends a segment to another node, and does here what that leader would have done for a client of its own.

use raft::NodeId;
use tokio::time::Instant;

use super::{ReplySink, in_doubt, reply_lost};
use crate::base::measure::report::Report;
use crate::base::stats::count;
use crate::local_shard::LocalShard;
use crate::segment::{Outcome, Seen, Segment};

/// One attempt at the leader of a shard.
pub(super) async fn forward(
    local: &LocalShard,
    sink: &impl ReplySink,
    (leader, shard): (NodeId, u32),
    mut segment: Box<Segment>,
    deadline: Instant,
) -> Box<Segment> {
    count(&local.stats.forwarded, 1);
    let is_single_redis = local.settings.is_single_redis();
    let server = local.batcher.scripts().map(|scripts| scripts.server());
    segment.report =
        server.filter(|_| is_single_redis).map(|server| Report::new(server.is_monitored()));
    let expectation = in_doubt::expect(local, shard, &segment);
    segment.receipt = expectation.as_ref().map(|expectation| expectation.receipt);
    let (return_to, finished) = sink.promise();
    segment.return_to = Some(return_to);
    local.links.send(leader, shard, segment, deadline);
    let mut segment = finished.await.unwrap_or_else(reply_lost);
    // The segment of a node that stops may be lost, and its receipt with it.
    if let (Outcome::Unknown(_), Some(expectation), Some(_)) =
        (segment.outcome, &expectation, segment.receipt.take())
    {
        Box::pin(in_doubt::settle(local, sink, expectation, &mut segment, deadline)).await;
    }
    if let (Some(report), Some(server)) = (segment.report.take(), server) {
        report.count_here();
        for (db, args) in &report.script_calls {
            server.monitor(*db, &args.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        for args in &report.denied_calls {
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            server.denies(segment.script_user.as_ref(), &args, false);
        }
    }
    if shard != local.id {
        segment.seen = Seen::Elsewhere;
    } else if is_single_redis && segment.index > 0 {
        local.batcher.receipts().note_answered(segment.index);
        if local.tracking.is_on() {
            // While the segment is expected, apply knows the client that made the changes (NOLOOP).
            local.catch_up().await;
        }
    }
    segment
}
