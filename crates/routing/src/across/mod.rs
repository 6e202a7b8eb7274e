//! Runs transactions across shards (decision 0040). A *transaction* here is a whole request. The crate `transaction`
//! has the protocol, and `batches` the node's state.
//!
//! | what | where |
//! |---|---|
//! | takes a transaction through its attempts | this file; `trouble` waits for a shard; `waits` has the times |
//! | starts batches, and takes one from beginning to end | `queue`, `batch` |
//! | runs its members | `members`; `scripts` with `parts` and the `predictor` |
//! | keeps its sessions | `attempt`, `pulse`; `locking` while slots move |
//! | finds memory for its copies and replies | `room` |
//! | commits it | `ending`; the `resolver` finishes what failed coordinators have left |
//! | blocks | `blocking`, `waking` |
//! | stops all shards for a backup | `hold` |
//!
//! Invariant: a transaction is sent again only if its batch is certain never to commit.

mod attempt;
mod batch;
mod blocking;
mod ending;
mod hold;
mod locking;
mod members;
mod parts;
mod predictor;
mod pulse;
mod queue;
mod resolver;
mod room;
mod scripts;
mod steps;
mod trouble;
mod waits;
mod waking;

use std::sync::Arc;
use std::time::Duration;

use base::Supervisor;
use keyspace::entry::Record;
use keyspace::script::KillFlag;
use memory::{Held, NoRoom};
use metrics::stats::count;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Status, Step};
use resp::Reply;
use shard::{
    Hangups, Outcome, Part, ReplySink, Request, Segment, TaskReplySink, UnknownCause, Watch,
    WatchFlag, lost_segment,
};
use tokio::time::{Instant, timeout};

pub use self::hold::HoldError;
pub(crate) use self::steps::encoded;
use self::trouble::Trouble;
use self::waits::Waits;
use crate::batches::{Member, Verdict};
use crate::execute::room::{Denial, note_replies};
use crate::execute::{HUNG_UP, LOCKED, Refused};
use crate::router::Router;

const TOO_MANY_KEYS: &str = "ERR the keys are in several shards, and more than 'transaction-max-keys': nothing was \
    executed. Send fewer at a time, or raise the setting";

const TOO_MANY_BYTES: &str = "ERR the keys are in several shards, and more than 'transaction-max-bytes' would travel \
    between them: nothing was executed. Give the keys one hash tag, or raise the setting";

/// How long a transaction keeps trying behind working batches. A long script may hold its keys.
const CONTENDED_MAX: Duration = Duration::from_secs(30);

/// Into how many pieces a pipeline is divided whose replies are too long, or one of whose scripts is.
const PIECES: usize = 8;

/// The keys of a transaction whose prefixes are counted, and as many that it watches.
const COUNTED_KEYS_MAX: usize = 4;

/// A transaction's segment with its replies, or why it was not executed.
type Ended = Result<Box<Segment>, Refused>;

impl Member {
    fn refused(self, outcome: Outcome, error: Reply<'static>) -> Refused {
        Refused { segment: self.into_segment(), outcome, error }
    }

    fn lacks_memory(self) -> Refused {
        self.refused(Outcome::Done, Reply::error(NoRoom::TEXT))
    }
}

/// Starts the tasks that form batches, wake blocked clients, and resolve old batches.
pub(crate) fn start(router: &Arc<Router>, tasks: &Supervisor) {
    tasks.spawn(queue::run(router.clone()));
    tasks.spawn(waking::run(router.clone()));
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
            None => match self.transact(sink, Member::new(segment, watches), watches).await {
                Ok(segment) => segment,
                Err(refused) => Box::pin(self.execute_apart(sink, refused)).await,
            },
        }
    }

    /// Executes a request that returns popped elements. Unlike a plain write, a transaction can ignore `maxmemory` and
    /// the size limit, and learn its outcome after a partition of hours.
    pub(crate) async fn execute_put_back(&self, segment: Box<Segment>) -> Box<Segment> {
        let mut member = Member::new(segment, &[]);
        (member.needs_memory, member.awaits_outcome) = (false, true);
        self.transact(&TaskReplySink, member, &[])
            .await
            .unwrap_or_else(|refused| refused.answer(self))
    }

    /// Carries out another node's step. `flags` are this node's for the watches that it names.
    pub(crate) async fn answer_step(&self, step: Step, flags: Vec<Arc<WatchFlag>>) -> Answer {
        match step.action {
            Some(Action::Await(asked)) => {
                waking::answer(self, step.id.unwrap_or_default().boot, asked).await
            }
            _ => self.shard.step(step, flags).await,
        }
    }

    async fn transact(
        &self,
        sink: &impl ReplySink,
        mut member: Member,
        watches: &[Watch],
    ) -> Ended {
        let records_max = self.batches.pace.lock().records_max(member.planned.is_some());
        if member.may_divide() && member.records() > records_max {
            return Ok(member.divided(records_max));
        }
        let (mut waits, mut held) = (Waits::begin(), None);
        let ended = loop {
            let trouble;
            (member, trouble) = match self.attempt_across(sink, member, &mut waits, &mut held).await
            {
                Ok(ended) => break ended,
                Err(troubled) => troubled,
            };
            member = match self.until_usable(sink, member, trouble, &mut waits).await {
                Ok(member) => member,
                Err(refused) => break Err(refused),
            };
        };
        self.counted(ended, watches, waits.begun)
    }

    /// Puts a member into one batch after the other, until it ends or has to wait for a shard.
    async fn attempt_across(
        &self,
        sink: &impl ReplySink,
        mut member: Member,
        waits: &mut Waits,
        held: &mut Option<Held>,
    ) -> Result<Ended, (Member, Trouble)> {
        member.segment.iter_mut().for_each(|segment| segment.response.clear_replies());
        let fail = |member: Member, outcome, error| member.refused(outcome, error).answer(self);
        loop {
            if member.reach.keys.len() > self.settings.transaction_keys_max() {
                return Ok(Err(member.refused(Outcome::Done, Reply::error(TOO_MANY_KEYS))));
            }
            if member.bytes() > self.settings.transaction_bytes_max() && !member.awaits_outcome {
                return Ok(Err(member.refused(Outcome::Done, Reply::error(TOO_MANY_BYTES))));
            }
            if sink.has_hung_up().await {
                return Ok(Ok(fail(member, Outcome::Unavailable, Reply::error(HUNG_UP))));
            }
            let turn = match self.turn_if_huge(sink, &member, waits).await {
                Ok(turn) => turn,
                Err(Denial::HungUp) => continue,
                Err(Denial::NoRoom) => return Ok(Err(member.lacks_memory())),
            };
            let submitted_at = Instant::now();
            let Some((returned, verdict)) = self.run_in_batch(sink, member, waits.begun).await
            else {
                return Ok(Ok(lost_segment()));
            };
            drop(turn);
            member = returned;
            match verdict {
                Verdict::Executed => {
                    let mut segment = member.into_segment();
                    note_replies(&mut segment, 0);
                    return Ok(Ok(segment));
                }
                Verdict::Killed(error) => return Ok(Ok(fail(member, Outcome::Done, error))),
                Verdict::Refused(error) => return Ok(Err(member.refused(Outcome::Done, error))),
                Verdict::Unknown => {
                    let cause = UnknownCause::Leader;
                    return Ok(Ok(fail(member, Outcome::Unknown(cause), cause.reply())));
                }
                Verdict::Apart if member.may_divide() => {
                    let records_max = member.records().div_ceil(PIECES);
                    return Ok(Ok(member.divided(records_max)));
                }
                Verdict::Apart => member.is_alone = true,
                Verdict::Cramped => {
                    *held = None;
                    member.segment.iter_mut().for_each(|segment| segment.response.clear_replies());
                    match self.raise_room(sink, &mut member).await {
                        Ok(raised) => *held = Some(raised),
                        Err(Denial::HungUp) => {}
                        Err(Denial::NoRoom) => return Ok(Err(member.lacks_memory())),
                    }
                    waits.note_memory(submitted_at);
                }
                Verdict::Again if waits.for_keys() < CONTENDED_MAX.max(self.forward_timeout()) => {}
                Verdict::Again => {
                    return Ok(Err(member.refused(Outcome::Unavailable, Reply::error(LOCKED))));
                }
                Verdict::Troubled(shard, status) => {
                    if status == Status::NoMemory {
                        waits.note_memory(submitted_at);
                    }
                    return Err((member, Trouble { shard, status }));
                }
            }
        }
    }

    /// Lets a member run in one batch. Its script ends if its client leaves meanwhile.
    async fn run_in_batch(
        &self,
        sink: &impl ReplySink,
        mut member: Member,
        begun: Instant,
    ) -> Option<(Member, Verdict)> {
        member.is_abandoned = member.planned.is_none().then(KillFlag::default);
        let (is_abandoned, shards) = (member.is_abandoned.clone(), queue::shards_of(&member, self));
        let mut verdict = std::pin::pin!(self.batches.queue.submit(member, shards, begun));
        let Some(is_abandoned) = is_abandoned else { return verdict.await };
        loop {
            match timeout(Hangups::LONG_WAIT, &mut verdict).await {
                Ok(verdict) => return verdict,
                Err(_) if sink.has_hung_up().await => is_abandoned.set(),
                Err(_) => {}
            }
        }
    }

    /// Adds a transaction to the statistics.
    fn counted(&self, ended: Ended, watches: &[Watch], begun: Instant) -> Ended {
        let stats = &self.metrics.transactions;
        match ended.as_ref().map(|segment| (segment.response.outcome, &segment.request)) {
            Ok((Outcome::TooLong(_), _)) => return ended,
            Ok((Outcome::Done, request)) => {
                count(&stats.executed, 1);
                self.count_prefixes(request, watches);
            }
            _ => count(&stats.failed, 1),
        }
        stats.latency.record(begun.elapsed());
        ended
    }

    fn count_prefixes(&self, request: &Request, watches: &[Watch]) {
        let mut keys = smallvec::SmallVec::<[&[u8]; COUNTED_KEYS_MAX]>::new();
        let record =
            |part| if let Part::Record { record, .. } = part { Some(record) } else { None };
        let records: Vec<Record<'_>> =
            request.parts().filter_map(record).take(COUNTED_KEYS_MAX).collect();
        for record in &records {
            record.each_command(&mut |_, args| {
                let is_wanted = |_: &_| keys.len() < COUNTED_KEYS_MAX;
                let Some(command) = keyspace::lookup(args).filter(is_wanted) else { return };
                // Malformed key arguments name no key.
                let _ = command.spec.key_indexes(args, &mut |index| {
                    keys.extend((keys.len() < COUNTED_KEYS_MAX).then_some(args[index]));
                });
            });
        }
        let watched = watches.iter().flat_map(|watch| &watch.keys).take(COUNTED_KEYS_MAX);
        keys.extend(watched.map(|(_, key)| key.as_slice()));
        self.metrics.heat.count_spread(&keys);
    }
}
