//! Keeps the replies to a single Redis' blocking pops on time where commits are slow (decision 0031).
//!
//! An element is never sent long after a pop's timeout, since the client may have given up. With slow commits most pops
//! are that late, and putting their elements back would only make the next ones later. So the pop runs as a task of its
//! own. Its client gets nil on time, and the next client that sends the same pop waits for that task instead of
//! starting another. A pop that began while commits were fast becomes such a task once it is overdue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use shard::{Blocking, Ending, Outcome, Request, Segment, TaskReplySink};
use tokio::time::{Instant, sleep, sleep_until};

use super::put_back::has_popped;
use crate::router::Router;
use crate::slow_pops::{Claim, Origin, PopId, Signature};

/// A pop that is being executed.
type RunningPop = BoxFuture<'static, Box<Segment>>;

/// With faster commits, a pop is overdue only after an outage. Its element is then put back before the reply.
const SLOW_COMMIT: Duration = Duration::from_millis(50);

/// How long an element waits for the next pop, beyond the time for the writes that a worker may send in between.
const OFFERED_FOR: Duration = Duration::from_secs(1);
/// Interval of the checks whether that time is over, the node is stopping, or commits have become slow.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Router {
    /// Whether a request is a pop whose element must not reach its client long after the timeout.
    pub fn is_timed_pop(&self, request: &Request) -> bool {
        self.mode().is_single_redis()
            && !request.is_silent()
            && request
                .blocking()
                .is_some_and(|it| it.block.put_back.is_some() && it.overdue_at().is_some())
    }

    /// Whether such pops need [`Router::execute_slow_pop`]. Otherwise they need [`Router::watch_pop`].
    pub fn has_slow_commits(&self) -> bool {
        let health = self.peers.health();
        // The slack is a multiple of the commit time, and needs no lock.
        health.slack() >= SLOW_COMMIT && health.detector().commit_time() >= SLOW_COMMIT
    }

    /// Executes a pop by the future that `start` makes. If the pop is overdue and commits have become slow meanwhile,
    /// this answers nil, and a task goes on with what `detach` makes of that future.
    pub async fn watch_pop(
        self: &Arc<Router>,
        segment: Box<Segment>,
        start: impl FnOnce(Box<Segment>) -> RunningPop,
        detach: impl FnOnce(RunningPop) -> RunningPop,
    ) -> Box<Segment> {
        let mut copy = copy_of(&segment.request);
        let mut running = start(segment);
        let id = tokio::select! {
            biased;
            segment = &mut running => return segment,
            id = self.add_when_late(&copy.request) => id,
        };
        base::spawn(self.clone().finish_slow_pop(id, detach(running)));
        self.answer_without_element(&mut copy);
        copy
    }

    /// Puts back what an overdue pop has removed, and answers nil: afterwards, or as soon as commits are slow.
    pub async fn undo_overdue_pop(self: &Arc<Router>, pop: Box<Segment>) -> Box<Segment> {
        if !has_popped(&pop) {
            return pop;
        }
        let router = self.clone();
        let undo = |mut pop: Box<Segment>| async move {
            router.put_back(&pop).await;
            pop.end_wait(Ending::TimedOut, &router.metrics.errors);
            pop
        };
        self.watch_pop(pop, |pop| undo(pop).boxed(), std::convert::identity).await
    }

    /// Counts a pop among the slow ones as soon as it is overdue, commits may be slow and there is room. One distant
    /// machine suffices, since it may lead a shard or hold the pop's keys.
    async fn add_when_late(&self, request: &Request) -> PopId {
        let overdue_at = request.blocking().and_then(Blocking::overdue_at);
        sleep_until(overdue_at.expect("it is a timed pop")).await;
        loop {
            if self.peers.health().detector().longest_commit_time() >= SLOW_COMMIT
                && let Some((signature, origin)) = identify(request)
                && let Some((id, _unused_claim)) = self.slow_pops.add(signature, origin)
            {
                return id;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Like [`Router::execute`], but answers nil once the pop is overdue, even if it may still remove an element.
    pub async fn execute_slow_pop(
        self: &Arc<Router>,
        shard: u32,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        let blocking = segment.request.blocking().expect("it is a timed pop").clone();
        while let Some((claim, is_own)) = self.claim_or_start(shard, &segment) {
            match wait_for(claim, &blocking, is_own).await {
                Some(result) if is_own || has_popped(&result) => segment.response = result.response,
                // That pop has looked at the keys before this one was sent.
                Some(_) => continue,
                None => self.answer_without_element(&mut segment),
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
        let (signature, origin) = identify(&segment.request)?;
        if let Some(claim) = self.slow_pops.claim(&signature, &origin, self.forward_timeout()) {
            return Some((claim, false));
        }
        let (id, claim) = self.slow_pops.add(signature, origin)?;
        let (router, copy) = (self.clone(), copy_of(&segment.request));
        let running = async move { router.execute(&TaskReplySink, shard, copy).await };
        base::spawn(self.clone().finish_slow_pop(id, running.boxed()));
        Some((claim, true))
    }

    async fn finish_slow_pop(self: Arc<Router>, id: PopId, running: RunningPop) {
        let result = running.await;
        if let Outcome::Unknown(cause) = result.response.outcome {
            tracing::warn!("an element of a blocking pop may be lost: {}", cause.text());
        }
        let (has_popped, until) = (has_popped(&result), Instant::now() + self.timeout(OFFERED_FOR));
        let may_wait = || has_popped && Instant::now() < until && !self.shard.is_stopping();
        if let Some(left) = self.slow_pops.offer(&id, result, (CHECK_INTERVAL, may_wait)).await {
            self.put_back(&left).await;
        }
        self.slow_pops.remove(&id);
    }

    /// Ends the client's wait for a pop that goes on.
    fn answer_without_element(&self, segment: &mut Segment) {
        let ending = segment.request.blocking().and_then(|blocking| blocking.ticket.ending());
        segment.end_wait(ending.unwrap_or(Ending::TimedOut), &self.metrics.errors);
        if !self.has_logged_slow_pop.swap(true, Ordering::Relaxed) {
            tracing::info!(
                "disks or distances make blocking pops outlast their timeouts: clients get nil, and then the element \
                 when they pop again"
            );
        }
    }
}

/// What decides which other clients may take a pop over. `None`: it is malformed.
fn identify(pop: &Request) -> Option<(Signature, Origin)> {
    let (db, args) = pop.blocking_command()?;
    Some((Signature::of(db, pop.protocol, &args)?, Origin::of(pop.client, &args)))
}

fn copy_of(pop: &Request) -> Box<Segment> {
    let ((db, args), blocking) =
        pop.blocking_command().zip(pop.blocking()).expect("it is a timed pop");
    let mut copy = pop.empty_piece();
    copy.block(db, &args, false, blocking.clone());
    (copy.admission, copy.needs_all_slots) = (pop.admission, pop.needs_all_slots);
    Segment::of(copy)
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
        () = sleep_until(blocking.overdue_at().expect("it is a timed pop")) => None,
        () = ticket.until_ended(), if !is_own => None,
    };
    if !is_own {
        ticket.set_blocked(false);
    }
    // A result that has arrived at the last moment would be lost with the channel.
    claim.close();
    result.or_else(|| claim.try_recv().ok())
}
