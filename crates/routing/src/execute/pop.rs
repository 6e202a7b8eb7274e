//! Keeps the replies to a single Redis' blocking pops on time where commits are slow (decision 0031).
//!
//! An element is never sent long after a pop's timeout, since the client may have given up. With slow commits most pops
//! are that late, and putting their elements back would only make the next ones later. So the pop runs as a task of its
//! own. Its client gets nil on time, and the next client that sends the same pop waits for that task instead of
//! starting another.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use shard::{Blocking, Ending, Outcome, Request, Segment, TaskReplySink};
use tokio::time::{Instant, sleep_until};

use super::put_back::has_popped;
use crate::router::Router;
use crate::slow_pops::{Claim, Origin, PopId, Signature};

/// With faster commits, a pop is overdue only after an outage. Its element is then put back before the reply.
const SLOW_COMMIT: Duration = Duration::from_millis(50);

/// How long an element waits for the next pop, beyond the time for the writes that a worker may send in between.
const OFFERED_FOR: Duration = Duration::from_secs(1);
/// Interval of the check whether that time is over, or the node is stopping.
const OFFER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Router {
    /// Whether a blocking request needs [`Router::execute_slow_pop`].
    pub fn is_slow_pop(&self, request: &Request) -> bool {
        let health = self.peers.health();
        // The slack is a multiple of the commit time, and needs no lock.
        health.slack() >= SLOW_COMMIT
            && self.mode().is_single_redis()
            && !request.is_silent()
            && request
                .blocking()
                .is_some_and(|it| it.block.put_back.is_some() && it.overdue_at().is_some())
            && health.detector().commit_time() >= SLOW_COMMIT
    }

    /// Like [`Router::execute`], but answers nil once the pop is overdue, even if it may still remove an element.
    pub async fn execute_slow_pop(
        self: &Arc<Router>,
        shard: u32,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        let blocking = segment.request.blocking().expect("it is a slow pop").clone();
        while let Some((claim, is_own)) = self.claim_or_start(shard, &segment) {
            match wait_for(claim, &blocking, is_own).await {
                Some(result) if is_own || has_popped(&result) => segment.response = result.response,
                // That pop has looked at the keys before this one was sent.
                Some(_) => continue,
                None => {
                    self.log_first_slow_pop();
                    let ending = blocking.ticket.ending().unwrap_or(Ending::TimedOut);
                    segment.end_wait(ending, &self.metrics.errors);
                }
            }
            return segment;
        }
        match self.ending(&segment) {
            Some(ending) => segment.end_wait(ending, &self.metrics.errors),
            None => segment = self.execute(&TaskReplySink, shard, segment).await,
        }
        segment
    }

    /// How many such pops may still have to put an element back.
    pub fn slow_pop_count(&self) -> usize {
        self.slow_pops.count()
    }

    /// Also returns whether the pop is new. `None`: its wait has ended, it is malformed, or too many run.
    fn claim_or_start(self: &Arc<Router>, shard: u32, segment: &Segment) -> Option<(Claim, bool)> {
        self.ending(segment).is_none().then_some(())?;
        let (request, (db, args)) = (&segment.request, segment.request.blocking_command()?);
        let signature = Signature::of(db, request.protocol, &args)?;
        let origin = Origin::of(request.client, &args);
        if let Some(claim) = self.slow_pops.claim(&signature, &origin, self.forward_timeout()) {
            return Some((claim, false));
        }
        let mut copy = request.empty_piece();
        copy.block(db, &args, false, request.blocking()?.clone());
        (copy.admission, copy.needs_all_slots) = (request.admission, request.needs_all_slots);
        let (id, claim) = self.slow_pops.add(signature, origin)?;
        base::spawn(self.clone().run_slow_pop(id, shard, Segment::of(copy)));
        Some((claim, true))
    }

    async fn run_slow_pop(self: Arc<Router>, id: PopId, shard: u32, segment: Box<Segment>) {
        let result = self.execute(&TaskReplySink, shard, segment).await;
        if let Outcome::Unknown(cause) = result.response.outcome {
            tracing::warn!("an element of a blocking pop may be lost: {}", cause.text());
        }
        let (has_popped, until) = (has_popped(&result), Instant::now() + self.timeout(OFFERED_FOR));
        let may_wait = || has_popped && Instant::now() < until && !self.shard.is_stopping();
        if let Some(left) =
            self.slow_pops.offer(&id, result, (OFFER_CHECK_INTERVAL, may_wait)).await
        {
            self.put_back(&left).await;
        }
        self.slow_pops.remove(&id);
    }

    fn log_first_slow_pop(&self) {
        if !self.has_logged_slow_pop.swap(true, Ordering::Relaxed) {
            tracing::info!(
                "disks or distances make blocking pops outlast their timeouts: clients get nil, and then the element \
                 when they pop again"
            );
        }
    }
}

/// Waits for a pop's result until the client's own command is overdue. The pop of an earlier command does not know this
/// client's ticket, so that is watched here.
async fn wait_for(mut claim: Claim, blocking: &Blocking, is_own: bool) -> Option<Box<Segment>> {
    let ticket = &blocking.ticket;
    if !is_own {
        ticket.set_blocked(true);
        ticket.end_if_forbidden();
    }
    let result = tokio::select! {
        biased;
        result = &mut claim => result.ok(),
        () = sleep_until(blocking.overdue_at().expect("it is a slow pop")) => None,
        () = ticket.until_ended(), if !is_own => None,
    };
    if !is_own {
        ticket.set_blocked(false);
    }
    // A result that has arrived at the last moment would be lost with the channel.
    claim.close();
    result.or_else(|| claim.try_recv().ok())
}
