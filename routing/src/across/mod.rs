//! The coordinator of transactions across shards (decision 0040). A *transaction* here is a whole request.
//!
//! This file takes one through its attempts. `queue` starts batches of those that wait, `batch` runs one, `attempt`
//! keeps its sessions, and `commit` ends them. `resolver` finishes what failed coordinators have left, `blocking`
//! waits, and `hold` stops all shards for a backup.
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
use shard::{Outcome, ReplySink, Segment, UnknownCause, Watch, lost_segment};
use tokio::time::{Instant, sleep};

pub use self::hold::HoldError;
use crate::coordinator::{Member, Verdict};
use crate::execute::{HUNG_UP, LOCKED, MOVED_POLL, MOVING_MAX, NO_LEADER};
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
            None => self.transact(sink, segment, watches).await,
        }
    }

    async fn transact(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
        watches: &[Watch],
    ) -> Box<Segment> {
        let (begun, stats) = (Instant::now(), &self.metrics.transactions);
        segment.response.clear_replies();
        let segment = self.try_until_deadline(sink, Member::new(segment, watches)).await;
        stats.latency.record(begun.elapsed());
        count(
            if segment.response.outcome == Outcome::Done { &stats.executed } else { &stats.failed },
            1,
        );
        segment
    }

    async fn try_until_deadline(&self, sink: &impl ReplySink, mut member: Member) -> Box<Segment> {
        let (begun, mut troubled_since) = (Instant::now(), None);
        let refuse = |member: Member, outcome, error: Reply<'static>| {
            let mut segment = member.into_segment();
            segment.refuse(outcome, &error, &self.metrics.errors);
            segment
        };
        loop {
            if member.reach.keys.len() > self.settings.transaction_keys_max() {
                return refuse(member, Outcome::Done, Reply::error(TOO_MANY_KEYS));
            }
            if member.bytes() > self.settings.transaction_bytes_max() {
                return refuse(member, Outcome::Done, Reply::error(TOO_MANY_BYTES));
            }
            if sink.has_hung_up().await {
                return refuse(member, Outcome::Unavailable, Reply::error(HUNG_UP));
            }
            let shards = queue::shards_of(&member, self);
            let Some((returned, verdict)) = self.coordinator.queue.submit(member, shards).await
            else {
                return lost_segment();
            };
            member = returned;
            let (shard, mut status) = match verdict {
                Verdict::Executed => return member.into_segment(),
                Verdict::Refused(error) => return refuse(member, Outcome::Done, error),
                Verdict::Unknown => {
                    let cause = UnknownCause::Leader;
                    return refuse(member, Outcome::Unknown(cause), cause.reply());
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
