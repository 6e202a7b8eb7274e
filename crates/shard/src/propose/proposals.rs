//! Follows each proposed entry until it is applied here, is certain never to be, or is given up.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use keyspace::entry::EntryReader;
use raft::{Group, ProposeError};
use tokio::time::Instant;

use super::Batcher;
use super::queue::Queue;
use crate::large_writes::without_parts;
use crate::request::Deliveries;

/// Interval of the check whether a proposal may still get an answer.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the check whether a later leader's entry was applied, after this node has lost its term.
const LATER_TERM_POLL: Duration = Duration::from_millis(10);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Proposals {
    /// A handful.
    open: Vec<Proposal>,
    /// Each with the number of its batch. That of a proposal which was given up goes on.
    calls: FuturesUnordered<BoxFuture<'static, (u64, Answer)>>,
    /// Proposals that were given up, but may still be committed.
    abandoned: usize,
}

struct Proposal {
    number: u64,
    segments: usize,
    fence: Option<u64>,
    stage: Stage,
    check_at: Instant,
    without_leadership: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its place in the log is not settled yet, so no batch may follow.
    Submitting,
    Committing,
    /// It has left this node's log, but another replica may still have it. If it is committed after all, apply answers
    /// its segments before it reaches a later term than this.
    InDoubt(u64),
}

/// What Raft says of a proposal.
enum Answer {
    Submitted(BoxFuture<'static, Result<(), ProposeError>>),
    Ended(Result<(), ProposeError>),
}

/// A batch that has come back.
pub(super) struct Returned {
    pub number: u64,
    /// Number of its clients' segments.
    pub segments: usize,
    pub result: Result<(), ProposeError>,
}

impl Proposals {
    /// Proposes the entry of a batch with that many segments.
    pub(super) fn add(&mut self, number: u64, segments: usize, payload: Bytes, group: Group) {
        self.open.push(Proposal {
            number,
            segments,
            fence: EntryReader::new(without_parts(&payload)).ok().and_then(|entry| entry.fence()),
            stage: Stage::Submitting,
            check_at: Instant::now() + CHECK_INTERVAL,
            without_leadership: Duration::ZERO,
        });
        self.calls.push(Box::pin(async move {
            match group.submit(payload).await {
                Ok(outcome) => (number, Answer::Submitted(outcome.boxed())),
                Err(error) => (number, Answer::Ended(Err(error))),
            }
        }));
    }

    pub(super) fn is_submitting(&self) -> bool {
        self.open.iter().any(|proposal| proposal.stage == Stage::Submitting)
    }

    /// Whether a proposal that was given up may still get into the log.
    pub(super) fn has_abandoned(&self) -> bool {
        self.abandoned > 0
    }

    /// Waits until a proposal has got further, and returns it if that was its end. May be cancelled.
    pub(super) async fn progress(&mut self) -> Option<Returned> {
        let Some((number, answer)) = self.calls.next().await else {
            return std::future::pending().await;
        };
        let at = self.open.iter().position(|proposal| proposal.number == number);
        match (answer, at) {
            (Answer::Submitted(outcome), _) => {
                self.calls.push(outcome.map(move |end| (number, Answer::Ended(end))).boxed());
                self.open[at?].stage = Stage::Committing;
            }
            // The outcome does not matter: applying the entry has already broken the affected watches.
            (Answer::Ended(_), None) => self.abandoned -= 1,
            (Answer::Ended(result), Some(at)) => match (&result, self.open[at].fence) {
                (Err(ProposeError::Unknown), Some(term)) => {
                    self.open[at].stage = Stage::InDoubt(term)
                }
                _ => return Some(self.open.remove(at).end(result)),
            },
        }
        None
    }

    /// When [`Proposals::check`] is due.
    pub(super) fn check_at(&self, now: Instant) -> Option<Instant> {
        let check_at = |proposal: &Proposal| match proposal.stage {
            Stage::InDoubt(_) => now + LATER_TERM_POLL,
            Stage::Submitting | Stage::Committing => proposal.check_at,
        };
        self.open.iter().map(check_at).min()
    }

    /// Ends the proposals whose doubt is settled, or that have waited for too long. This thread may have been stalled
    /// for longer than that, so call it only when there is no progress.
    pub(super) fn check(
        &mut self,
        batcher: &Batcher,
        group: &Group,
        queue: &mut Queue,
    ) -> Vec<Returned> {
        let (mut returned, mut deliveries, now) =
            (Vec::new(), Deliveries::default(), Instant::now());
        // Then only the other replicas can tell what became of its entries.
        let is_left_behind = batcher.is_removed.load(std::sync::atomic::Ordering::Relaxed)
            && if group.leads() { batcher.quorum().is_silent() } else { !group.hears_leader() };
        for mut proposal in std::mem::take(&mut self.open) {
            let (number, stage) = (proposal.number, proposal.stage);
            if matches!(stage, Stage::InDoubt(term) if group.applied_term() > term) {
                returned.push(proposal.end(Err(match batcher.flights.may_be_hidden(number) {
                    true => ProposeError::Unknown,
                    false => ProposeError::NotLeader { leader: group.leader() },
                })));
            } else if !is_left_behind && !proposal.is_overdue(batcher, group, now) {
                self.open.push(proposal);
            } else if !is_left_behind && batcher.flights.keep_blocking(number, &mut deliveries) {
                // They would wait behind this batch.
                queue.return_segments(false, &mut deliveries);
                self.open.push(proposal);
            } else {
                self.abandoned += usize::from(!matches!(stage, Stage::InDoubt(_)));
                returned.push(proposal.end(Err(ProposeError::Unknown)));
            }
        }
        deliveries.flush();
        returned
    }
}

impl Proposal {
    /// While this node leads, a proposal waits as long as a quorum answers. After that, it waits as long as a command
    /// may be without a leader.
    fn is_overdue(&mut self, batcher: &Batcher, group: &Group, now: Instant) -> bool {
        if now < self.check_at {
            return false;
        }
        self.check_at = now + CHECK_INTERVAL;
        if group.leads() {
            return batcher.quorum().is_lost();
        }
        self.without_leadership += CHECK_INTERVAL;
        self.without_leadership >= Duration::from_millis(batcher.quorum().limit())
    }

    fn end(self, result: Result<(), ProposeError>) -> Returned {
        Returned { number: self.number, segments: self.segments, result }
    }
}
