//! A leader's side of transactions across shards: the steps of `crates/proto/transaction.proto` (decision 0040).
//!
//! `running` opens sessions and runs commands, `deciding` turns them into records, and `awaiting` wakes blocked
//! clients.

mod awaiting;
mod deciding;
mod running;

use std::sync::Arc;

use base::level;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Id, KeepAlive, Status, Step};

use crate::across::{BatchId, BatchInDoubt, Unresolved, batch_id};
use crate::shard::Shard;
use crate::watch::WatchFlag;

/// A session's batch, its number, and the term in which this node leads now.
type SessionKey = (BatchId, u64, u64);

/// Transactions across shards.
impl Shard {
    /// Carries a step out. `watches` are this node's flags for those that a Run names.
    pub async fn step(&self, step: Step, watches: Vec<Arc<WatchFlag>>) -> Answer {
        let Step { id, session, not_before_ms, forget, action } = step;
        let key = (batch_id(id), session, self.group.term());
        if !self.group.leads()
            || self.group.level() < level::TRANSACTIONS
            || self.slots.is_standalone()
        {
            return Answer { status: Status::Unavailable.into(), ..Answer::default() };
        }
        forget.into_iter().for_each(|id| self.across.ledger.lock().release(batch_id(Some(id))));
        let mut answer = Answer::default();
        let result = match action {
            Some(Action::Run(run)) => self.run_step(key, run, &watches, &mut answer).await,
            Some(Action::Prepare(prepare)) => self.prepare(key, prepare, not_before_ms).await,
            Some(Action::Commit(commit)) => self.commit(key, commit, not_before_ms).await,
            Some(Action::Release(_)) => self.release(key).await,
            Some(Action::Finish(finish)) => self.finish(key, finish, not_before_ms).await,
            Some(Action::Inquire(_)) => self.inquire(key).await,
            Some(Action::KeepAlive(keep_alive)) => self.keep_alive(key, keep_alive),
            Some(Action::Await(awaited)) => self.await_data(&awaited.command, &mut answer).await,
            Some(Action::ForgetOnly(_)) => Ok(()),
            None => Err(Status::Unavailable),
        };
        answer.set_status(result.err().unwrap_or(Status::Done));
        answer.now_ms = self.now_ms().max(self.keyspace.last_now_ms());
        answer.index = self.reached_index();
        answer.level = self.group.level();
        answer
    }

    fn keep_alive(&self, key: SessionKey, step: KeepAlive) -> Result<(), Status> {
        let is_killed = self.across.sessions.with(key, |session| {
            if !(step.runs_script || step.runs_function) {
                session.script = None;
                return false;
            }
            let announce =
                || (self.keyspace.announce_script(step.runs_function), tokio::time::Instant::now());
            session.script.get_or_insert_with(announce).0.is_set()
        });
        if is_killed.ok_or(Status::Unavailable)? { Err(Status::Killed) } else { Ok(()) }
    }

    /// Ends sessions whose coordinators are silent, and forgets old outcomes. To be called several times a second.
    /// Returns what this node has to resolve, if it leads.
    pub fn sweep_transactions(&self) -> Vec<Unresolved> {
        let (across, term) = (&self.across, self.group.term());
        across.sessions.sweep(term, self.group.applied_term());
        if !self.group.leads() {
            across.records.clear().into_iter().for_each(|queued| across.drop_record(queued));
            return Vec::new();
        }
        let (outdated, unresolved) = {
            let ledger = across.ledger.lock();
            (ledger.outdated(), ledger.unresolved())
        };
        if self.group.lease_valid() {
            across.records.forget(&outdated, term);
            if !outdated.is_empty() || self.blocked.has_ready_keys() {
                self.batcher.wake();
            }
        }
        unresolved
    }

    /// Notes that every prepared shard has finished a batch whose home this is.
    pub fn note_delivered(&self, id: Id) {
        self.across.ledger.lock().note_delivered(batch_id(Some(id)));
    }

    /// Whether another shard may still ask this one for an outcome.
    pub fn has_undelivered_outcomes(&self) -> bool {
        self.across.ledger.lock().has_undelivered()
    }

    /// The prepared batches that keep keys locked because their home does not answer.
    pub fn batches_in_doubt(&self) -> Vec<BatchInDoubt> {
        self.across.ledger.lock().in_doubt()
    }
}
