//! Commits or aborts a batch: carries the messages of its [`Coordinator`], and gives it the answers and the time.

use std::sync::Arc;

use base::level;
use cluster::topology::Topology;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use proto::transaction::{Answer, Status, Step};
use tokio::time::{Instant, sleep_until};
use transaction::{BatchId, Coordinator, Message, Output, Request, SessionId, Terms, Verdict};

use super::attempt::Attempt;
use super::steps::{answer_with, step};
use crate::router::Router;

/// A batch whose commands have run.
pub(super) struct Ending<'r> {
    router: &'r Router,
    batch: BatchId,
    coordinator: Coordinator,
    /// As when it began.
    topology: Arc<Topology>,
    began_at: Instant,
    /// The latest time that a shard has told. Each record gets at least this one.
    now_ms: u64,
    in_flight: FuturesUnordered<BoxFuture<'r, (Message, Answer)>>,
    verdict: Option<Verdict>,
    /// Only this batch knows what it has popped.
    is_awaited: bool,
}

impl<'r> Ending<'r> {
    /// See [`Terms`] for `home` and `is_awaited`.
    pub(super) fn commit(attempt: Attempt<'r>, home: u32, is_awaited: bool) -> Ending<'r> {
        let may_keep_long = attempt.sessions.values().all(|it| it.level >= level::INCARNATIONS);
        let mut ending = Ending { is_awaited, ..Ending::of(attempt) };
        let (epoch, patience) = (ending.topology.epoch(), ending.router.forward_timeout());
        let terms = Terms { home, epoch, patience, is_awaited, may_keep_long };
        let output = ending.coordinator.commit(terms, ending.began_at.elapsed());
        ending.carry_out(output);
        ending
    }

    pub(super) fn abort(attempt: Attempt<'r>) -> Ending<'r> {
        let mut ending = Ending::of(attempt);
        let output = ending.coordinator.abort();
        ending.carry_out(output);
        ending
    }

    fn of(Attempt { router, id, coordinator, now_ms, .. }: Attempt<'r>) -> Ending<'r> {
        let (topology, began_at, in_flight) =
            (router.topology(), Instant::now(), FuturesUnordered::new());
        Ending {
            router,
            batch: id,
            coordinator,
            topology,
            began_at,
            now_ms,
            in_flight,
            verdict: None,
            is_awaited: false,
        }
    }

    /// The next verdict of a batch that is being committed.
    pub(super) async fn verdict(&mut self) -> Verdict {
        loop {
            if let Some(verdict) = self.verdict.take() {
                return verdict;
            }
            if !self.advance().await
                || (self.coordinator.tick_at().is_some() && self.router.has_abandoned_pops())
            {
                return self.verdict.take().unwrap_or(Verdict::Unknown);
            }
        }
    }

    /// Sends what is left, and waits for the answers.
    pub(super) async fn finish(mut self) {
        while !self.in_flight.is_empty() && self.advance().await {}
    }

    /// Gives the coordinator its next input; `false`: none will come.
    async fn advance(&mut self) -> bool {
        let output = if let Some((message, answer)) = self.in_flight.next().await {
            self.now_ms = self.now_ms.max(answer.now_ms);
            self.coordinator.answered(&message, answer.status(), self.began_at.elapsed())
        } else if let Some(due) = self.coordinator.tick_at() {
            sleep_until(self.began_at + due).await;
            self.coordinator.tick(self.began_at.elapsed())
        } else {
            return false;
        };
        self.carry_out(output);
        true
    }

    fn carry_out(&mut self, Output { send, verdict, forget_at }: Output) {
        let router = self.router;
        self.verdict = verdict.or(self.verdict);
        if let Some(home) = forget_at {
            router.batches.forgettable.lock().entry(home).or_default().push(self.batch.into());
        }
        for message in send {
            let (session, action) =
                (SessionId::encode(message.session), message.request.clone().into());
            let step = Step { session, not_before_ms: self.now_ms, ..step(self.batch, action) };
            let topology = (message.request == Request::Inquire).then(|| self.topology.clone());
            let awaited = self.is_awaited.then_some(self.batch);
            self.in_flight.push(Box::pin(async move {
                let answer = match topology {
                    Some(before) => inquire(router, (message.to, &before), step, awaited).await,
                    None => router.send_step(message.to, step, Vec::new()).await,
                };
                (message, answer)
            }));
        }
    }
}

/// Asks home, which the topology `before` has, for an outcome. `MOVED`: it has left, and nobody else can tell.
async fn inquire(
    router: &Router,
    (home, before): (u32, &Topology),
    step: Step,
    awaited: Option<BatchId>,
) -> Answer {
    // Another shard may get home's number after that has left, and would know nothing of the batch.
    let replica = router.leader_of(home).and_then(|leader| before.replica(leader));
    let is_stranger = replica.is_none_or(|(shard, _)| shard.id != home);
    let answer = router.send_step(home, step, Vec::new()).await;
    let has_left = match answer.status() {
        Status::Done => false,
        Status::Aborted => is_stranger,
        // This node may have a replica of home, which outlives it.
        status => status == Status::Moved || router.topology().shard(home).is_none(),
    };
    match awaited {
        _ if !has_left => answer,
        Some(batch) if Box::pin(router.has_committed_before_removal(home, batch)).await => {
            answer_with(Status::Done)
        }
        _ => answer_with(Status::Moved),
    }
}
