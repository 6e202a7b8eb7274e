//! A leader's side of transactions across shards: carries out the steps of `crates/proto/transaction.proto`, as the
//! crate `transaction` decides.
//!
//! `running` locks keys and runs commands, `deciding` proves leadership and logs records, `awaiting` finds work for
//! blocked clients, and `recalling` vouches for watches that were lost.

mod awaiting;
mod deciding;
mod recalling;
mod running;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::level;
use base::long_work::each_poll;
use keyspace::across::Reach;
use keyspace::entry::RecordReader;
use proto::transaction::step::Action;
use proto::transaction::{Answer, KeepAlive, Status, Step};
use resp::Reply;
use tokio::time::Instant;
use transaction::{
    BatchId, Envelope, Heard, IN_DOUBT_AFTER, PreparedBatch, Query, Request, SessionId,
};

pub use self::awaiting::Awaited;
pub use self::running::STEP_BYTES_MAX;
use crate::across::{RunningScript, State, StepKind, each_key};
use crate::long_commands::is_large;
use crate::shard::Shard;
use crate::watch::WatchFlag;

/// Keys that a [`BatchInDoubt`] names.
const NAMED_KEYS_MAX: usize = 10;

/// A prepared batch whose home has not told its outcome for a while. Its keys stay locked.
#[derive(Clone, Debug)]
pub struct BatchInDoubt {
    /// The shard that decides.
    pub home: u32,
    /// How long this replica has known it.
    pub age: Duration,
    /// The first of its keys.
    pub keys: Vec<Vec<u8>>,
    /// How many it has.
    pub key_count: usize,
    /// It has locked the whole shard.
    pub locks_all: bool,
}

/// Transactions across shards.
impl Shard {
    /// Whether it can carry out steps.
    pub fn takes_steps(&self) -> bool {
        self.group.leads()
            && self.group.level() >= level::TRANSACTIONS
            && !self.slots.is_standalone()
    }

    /// Carries a step out, except Await. `watches` are this node's flags for those that a Run names.
    pub async fn step(&self, step: Step, watches: Vec<Arc<WatchFlag>>) -> Answer {
        let is_trapped = self.across.trap.waits_for(&step);
        let Step { id, session, not_before_ms, forget, action } = step;
        let (batch, session) = (id.unwrap_or_default().into(), SessionId::decode(session));
        let step = Envelope { batch, session, term: self.group.term(), now: self.across.now() };
        if !self.takes_steps() {
            return Answer { status: Status::Unavailable.into(), ..Answer::default() };
        }
        for batch in forget {
            self.across.change(|state| state.participant.ledger.release(batch.into(), step.now));
        }
        let mut answer = Answer::default();
        let decide = |request| self.decide(request, step, not_before_ms);
        let result = match action {
            Some(Action::Run(run)) => {
                let is_long = is_large(run.commands.len(), run.keys.len());
                each_poll(is_long, pin!(self.run_step(step, run, &watches, &mut answer))).await
            }
            Some(Action::Prepare(prepare)) => decide(Request::Prepare(prepare)).await,
            Some(Action::Commit(commit)) => decide(Request::Commit(commit)).await,
            Some(Action::Release(_)) => decide(Request::Release).await,
            Some(Action::Finish(finish)) => decide(Request::Finish(finish)).await,
            Some(Action::Inquire(_)) => decide(Request::Inquire).await,
            Some(Action::KeepAlive(keep_alive)) => self.keep_alive(step, keep_alive),
            Some(Action::Recall(recall)) => self.recall(&recall, &mut answer).await,
            Some(Action::ForgetOnly(_)) => Ok(()),
            Some(Action::Await(_)) | None => Err(Status::Unavailable),
        };
        if let (Err(Status::Busy), Some(Reply::Error(text))) =
            (result, result.err().and_then(|_| self.busy_error()))
        {
            answer.replies = text.into_owned().into();
        }
        if is_trapped && result.is_ok() {
            self.across.trap.spring();
        }
        answer.set_status(result.err().unwrap_or(Status::Done));
        answer.now_ms = self.now_ms().max(self.keyspace.last_now_ms());
        answer.index = self.reached_index();
        answer.level = self.group.level();
        answer
    }

    /// Calls `spring` before it answers the next step of this kind that succeeds, if one does within a second.
    pub fn set_trap(&self, kind: StepKind, spring: fn()) {
        self.across.trap.arm(kind, spring);
    }

    /// The same step, at the present time.
    fn renewed(&self, step: Envelope) -> Envelope {
        Envelope { now: self.across.now(), ..step }
    }

    fn keep_alive(&self, step: Envelope, says: KeepAlive) -> Result<(), Status> {
        self.across.change(|State { participant, work, .. }| {
            participant.keep_alive(step).then_some(()).ok_or(Status::Unavailable)?;
            let Some(script) = work.get_mut(&step.batch).map(|work| &mut work.script) else {
                return Ok(());
            };
            let runs = says.runs_script || says.runs_function;
            if runs && script.as_ref().is_some_and(|script| script.killed.is_set()) {
                return Err(Status::Killed);
            }
            script.take_if(|script| !runs || script.number != says.script);
            participant.set_slow(step.batch, script.is_some());
            if runs && script.is_none() {
                let killed = self.keyspace.announce_script(says.runs_function);
                *script =
                    Some(RunningScript { number: says.script, killed, since: Instant::now() });
            }
            Ok(())
        })
    }

    /// Ends sessions whose coordinators are silent, and forgets old outcomes. To be called several times a second.
    /// Returns what this node has to ask other shards, if it leads.
    pub fn sweep_transactions(&self) -> Vec<Query> {
        let (across, term, now) = (&self.across, self.group.term(), self.across.now());
        // Every wait counts as shorter by what distances and slow disks add to a transaction.
        let now = now.saturating_sub(self.group.peers().health().slack());
        across.change(|state| state.participant.tick((term, self.group.applied_term()), now));
        if !self.group.leads() {
            across.records.clear().into_iter().for_each(|queued| across.drop_record(queued));
            return Vec::new();
        }
        let (outdated, unresolved) = across.look(|State { participant, .. }| {
            (participant.ledger.outdated(now), participant.ledger.unresolved(now))
        });
        if self.group.lease_valid() {
            across.records.forget(&outdated, term);
            if !outdated.is_empty() || self.blocked.has_ready_keys() {
                self.batcher.wake();
            }
        }
        unresolved
    }

    /// Takes what the shards said to one of those queries. Returns the step that this node has to carry out.
    pub fn resolve_transaction(&self, query: &Query, heard: &[Heard]) -> Option<Request> {
        self.across
            .change(|state| state.participant.ledger.resolve(query, heard, self.across.now()))
    }

    /// Whether another shard may still ask this one for an outcome.
    pub fn has_undelivered_outcomes(&self) -> bool {
        self.across.look(|state| state.participant.ledger.has_undelivered())
    }

    /// The batches that are committed here, and whose coordinators may still have to deliver a popped element.
    pub fn awaited_outcomes(&self) -> Vec<BatchId> {
        self.across.look(|state| state.participant.ledger.awaited().collect())
    }

    /// How many sessions, prepared batches and outcomes it has: the simulation aims faults at their changes.
    #[cfg(feature = "sim")]
    pub fn batch_counts(&self) -> [usize; 3] {
        self.across.look(|state| {
            let ledger = &state.participant.ledger;
            [state.work.len(), ledger.all_prepared().count(), ledger.committed().count()]
        })
    }

    /// The prepared batches that keep keys locked because their home does not answer.
    pub fn batches_in_doubt(&self) -> Vec<BatchInDoubt> {
        let all: Vec<PreparedBatch> = self.across.look(|state| {
            state.participant.ledger.all_prepared().map(|(_, prepared)| prepared.clone()).collect()
        });
        let age = |batch: &PreparedBatch| self.across.now().saturating_sub(batch.since);
        let describe = |batch: &PreparedBatch| {
            let commands = &batch.effects.commands;
            let (reach, mut keys) = (Reach::of_records(RecordReader::new(commands)), Vec::new());
            each_key(commands, &mut |db, key| {
                let is_new = keys.len() < NAMED_KEYS_MAX && !keys.iter().any(|known| known == key);
                if is_new && db < keyspace::DATABASES_MAX {
                    keys.push(key.to_vec());
                }
            });
            let (home, age) = (batch.step.home, age(batch));
            BatchInDoubt { home, age, keys, key_count: reach.keys.len(), locks_all: reach.is_all }
        };
        all.iter()
            .filter(|batch| age(batch) >= self.group.timeout(IN_DOUBT_AFTER))
            .map(describe)
            .collect()
    }
}
