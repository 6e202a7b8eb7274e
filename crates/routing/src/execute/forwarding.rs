//! One attempt at a shard's leader, which may be this node, and what follows when its answer is lost (`in_doubt`).

use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::BoxFuture;
use raft::NodeId;
use tokio::time::Instant;

use super::in_doubt::{self, Trace};
use crate::router::{LEADER_POLL, Router};
use metrics::report::Report;
use metrics::stats::count;
use shard::{
    Outcome, ReplySink, RunAs, Seen, Segment, TaskReplySink, UNRELEASED_BYTES_MAX, WriteWindow,
    lost_segment,
};

/// Sends a request to another node, and does here what that leader would have done for a client of its own.
pub(super) async fn forward(
    router: &Router,
    sink: &impl ReplySink,
    (leader, shard): (NodeId, u32),
    mut segment: Box<Segment>,
    deadline: Instant,
) -> Box<Segment> {
    count(&router.metrics.stats.forwarded, 1);
    let mut place = None;
    if WriteWindow::concerns(&segment.request) {
        // Large writes wait here, where they are already, instead of in the leader's memory.
        place = Some(Box::pin(router.siblings.window(shard).enter(&segment.request)).await);
    }
    let is_single_redis = router.mode().is_single_redis();
    let server = router.shard.script_server();
    segment.response.report =
        server.filter(|_| is_single_redis).map(|server| Report::new(server.is_monitored()));
    let mut trace = Trace::of(router, (leader, shard), &segment.request);
    segment.request.receipt = trace.as_ref().map(Trace::receipt);
    if is_single_redis && router.shard.is_tracked() {
        segment.request.alias = router.alias(segment.request.client);
    }
    let (return_to, finished) = sink.promise();
    segment.return_to = Some(return_to);
    router.links.send(leader, shard, segment, deadline);
    let mut segment = finished.await.unwrap_or_else(lost_segment);
    drop(place);
    if let Some(trace) = &mut trace {
        conclude(router, sink, trace, &mut segment, deadline).await;
    }
    if let (Some(report), Some(server)) = (segment.response.report.take(), server) {
        report.add_to(&router.metrics);
        for (db, args) in &report.script_calls {
            server.monitor(*db, &args.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        let user = segment.request.scripts().and_then(|RunAs(user)| user.as_ref());
        for args in &report.denied_calls {
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            server.denies(user, &args, false);
        }
    }
    if shard != router.shard.id() {
        segment.response.seen = Seen::Elsewhere;
    } else if is_single_redis && segment.response.index > 0 {
        router.answered_index.fetch_max(segment.response.index, Ordering::Relaxed);
        if router.shard.is_tracked() {
            // While the segment is expected, apply knows the client that made the changes (NOLOOP).
            router.catch_up().await;
        }
    }
    segment
}

/// Executes a request where this node leads. It may be cut off after its followers have got the entry, and then need a
/// snapshot, or be removed. So they keep the replies, as if the request had been forwarded.
pub(super) async fn execute_here(
    router: &Router,
    sink: &impl ReplySink,
    mut segment: Box<Segment>,
    deadline: Instant,
) -> Box<Segment> {
    let mut trace = Trace::at_leader(router, &segment.request);
    segment.request.receipt = trace.as_ref().map(Trace::receipt);
    let mut segment = router.shard.execute(sink, segment).await;
    if let Some(trace) = &mut trace {
        conclude(router, sink, trace, &mut segment, deadline).await;
    }
    segment
}

/// Finds out an outcome that is unknown, and then lets the replicas drop the replies.
async fn conclude(
    router: &Router,
    sink: &impl ReplySink,
    trace: &mut Trace<'_>,
    segment: &mut Segment,
    deadline: Instant,
) {
    // The segment of a node that stops may be lost, and its receipt with it.
    if let (Outcome::Unknown(_), Some(_)) =
        (segment.response.outcome, segment.request.receipt.take())
    {
        Box::pin(in_doubt::settle(router, sink, trace, segment, deadline)).await;
        if segment.response.outcome == Outcome::Done && router.shard.has_subscribers() {
            await_messages(router, trace.shard(router)).await;
        }
    }
    let (receipt, response) = (trace.receipt(), &segment.response);
    let Some(lane) = trace.lane() else { return };
    if response.outcome == Outcome::Done {
        lane.committed = response.index;
    }
    if response.out.len() > UNRELEASED_BYTES_MAX || matches!(response.outcome, Outcome::Unknown(_))
    {
        lane.release(receipt);
    }
}

/// A leader answers a write when all earlier messages of its log are delivered. So does the next one, if the last has
/// failed to answer at all.
fn await_messages(router: &Router, shard: u32) -> BoxFuture<'_, ()> {
    let mut segment = Box::<Segment>::default();
    segment.request.write(0, &[b"ringfort.time"], true);
    let mut deadline = Instant::now() + router.forward_timeout();
    // Without a leader, only the order of messages is in doubt. That must not cost the reply.
    async move {
        let is_hopeless = async {
            while router.topology().shard(shard).is_some() && !router.shard.is_stopping() {
                tokio::time::sleep(LEADER_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = is_hopeless => {}
            _ = router.route(&TaskReplySink, shard, segment, &mut deadline) => {}
        }
    }
    .boxed()
}
