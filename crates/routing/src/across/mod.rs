//! The coordinator of transactions across shards (decision 0040). A *transaction* here is a whole request.
//!
//! This file takes one through its attempts. `queue` starts batches of those that wait, `batch` runs one, `attempt`
//! keeps its sessions, and `commit` ends them. `resolver` finishes what failed coordinators have left, `blocking`
//! waits, `hold` stops all shards for a backup, and `apart` runs a pipeline that was refused as a whole.
//!
//! Invariant: a transaction is sent again only if its batch is certain never to commit.

mod attempt;
mod batch;
mod blocking;
mod commit;
mod hold;
mod queue;
mod resolver;
mod steps;

use std::sync::Arc;
use std::time::Duration;

use base::Supervisor;
use metrics::stats::count;
use proto::transaction::Status;
use resp::Reply;
use shard::{Outcome, ReplySink, Segment, TaskReplySink, UnknownCause, Watch, lost_segment};
use tokio::time::{Instant, sleep};

pub use self::hold::HoldError;
use crate::coordinator::{Member, Verdict};
use crate::execute::{HUNG_UP, LOCKED, MOVED_POLL, MOVING_MAX, NO_LEADER, Refused};
use crate::router::{LEADER_POLL, Router};

const TOO_MANY_KEYS: &str = "ERR the keys are in several shards, and more than 'transaction-max-keys': nothing was \
    executed. Send fewer at a time, or raise the setting";

const TOO_MANY_BYTES: &str = "ERR the keys are in several shards, and more than 'transaction-max-bytes' would travel \
    between them: nothing was executed. Give the keys one hash tag, or raise the setting";

/// How long a transaction keeps trying behind working batches. A long script may hold its keys.
const CONTENDED_MAX: Duration = Duration::from_secs(30);

/// Starts the tasks that form batches and resolve old ones.
pub(crate) fn start(router: &Arc<Router>, tasks: &Supervisor) {
    tasks.spawn(queue::run(router.clone()));
    tasks.spawn(resolver::run(router.clone()));
}

impl Router {
    /// Executes a request as one transaction, wherever its keys are. If one of the watches has not held, it is an EXEC
    /// and is aborted.
    pub(crate) async fn execute_across(
        &self,
        sink: &impl ReplySink,
        segment: Box<Segment>,
        watches: &[Watch],
    ) -> Box<Segment> {
        match segment.request.blocking() {
            Some(_) => self.block_across(sink, segment).await,
            None => match self.transact(sink, Member::new(segment, watches)).await {
                Ok(segment) => segment,
                Err(refused) => Box::pin(self.execute_apart(sink, refused)).await,
            },
        }
    }

    /// Executes a request although its shards are at `maxmemory`.
    pub(crate) async fn execute_beyond_memory(&self, segment: Box<Segment>) -> Box<Segment> {
        let mut member = Member::new(segment, &[]);
        member.needs_memory = false;
        self.transact(&TaskReplySink, member).await.unwrap_or_else(|refused| refused.answer(self))
    }

    async fn transact(
        &self,
        sink: &impl ReplySink,
        mut member: Member,
    ) -> Result<Box<Segment>, Refused> {
        let (begun, stats) = (Instant::now(), &self.metrics.transactions);
        member.segment.iter_mut().for_each(|segment| segment.response.clear_replies());
        let segment = self.try_until_deadline(sink, member).await;
        stats.latency.record(begun.elapsed());
        let is_done =
            segment.as_ref().is_ok_and(|segment| segment.response.outcome == Outcome::Done);
        count(if is_done { &stats.executed } else { &stats.failed }, 1);
        segment
    }

    async fn try_until_deadline(
        &self,
        sink: &impl ReplySink,
        mut member: Member,
    ) -> Result<Box<Segment>, Refused> {
        let (begun, mut troubled_since) = (Instant::now(), None);
        let refused = |member: Member, outcome, error| Refused {
            segment: member.into_segment(),
            outcome,
            error,
        };
        let refuse = |member, outcome, error| Err(refused(member, outcome, error));
        let fail = |member, outcome, error| Ok(refused(member, outcome, error).answer(self));
        loop {
            if member.reach.keys.len() > self.settings.transaction_keys_max() {
                return refuse(member, Outcome::Done, Reply::error(TOO_MANY_KEYS));
            }
            if member.bytes() > self.settings.transaction_bytes_max() {
                return refuse(member, Outcome::Done, Reply::error(TOO_MANY_BYTES));
            }
            if sink.has_hung_up().await {
                return fail(member, Outcome::Unavailable, Reply::error(HUNG_UP));
            }
            let shards = queue::shards_of(&member, self);
            let Some((returned, verdict)) = self.coordinator.queue.submit(member, shards).await
            else {
                return Ok(lost_segment());
            };
            member = returned;
            let (shard, mut status) = match verdict {
                Verdict::Executed => return Ok(member.into_segment()),
                Verdict::Killed(error) => return fail(member, Outcome::Done, error),
                Verdict::Refused(error) => return refuse(member, Outcome::Done, error),
                Verdict::Unknown => {
                    let cause = UnknownCause::Leader;
                    return fail(member, Outcome::Unknown(cause), cause.reply());
                }
                Verdict::Again if begun.elapsed() < CONTENDED_MAX.max(self.forward_timeout()) => {
                    continue;
                }
                Verdict::Again => {
                    return refuse(member, Outcome::Unavailable, Reply::error(LOCKED));
                }
                Verdict::Troubled(shard, status) => (shard, status),
            };
            // It holds no locks at other shards until this one works again.
            let since = *troubled_since.get_or_insert_with(Instant::now);
            while status != Status::Done {
                let (poll, extra) = if status == Status::Moved {
                    self.check_left_behind();
                    (MOVED_POLL, MOVING_MAX)
                } else {
                    (LEADER_POLL, Duration::ZERO)
                };
                if since.elapsed() >= self.forward_timeout() + extra || sink.has_hung_up().await {
                    let error = if status == Status::InDoubt { LOCKED } else { NO_LEADER };
                    return refuse(member, Outcome::Unavailable, Reply::error(error));
                }
                sleep(poll).await;
                status = attempt::probe(self, shard, &member.reach).await;
            }
        }
    }
}
