//! The replicated state of the protocol: the batches that are prepared here, and the outcomes of those whose home this
//! shard is. It also finishes what coordinators have left. Its times are each replica's own.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::transaction::record::Kind;
use proto::transaction::{Commit, Committed, Effects, Prepare, Prepared, Record, Records, Status};

use crate::locks::ClaimId;
use crate::message::{BatchId, Request, ShardId, Time};

/// After this time a shard no longer counts on the coordinator, which normally needs milliseconds.
const UNRESOLVED_AFTER: Duration = Duration::from_millis(300);

/// How long an outcome stays for a coordinator that may have missed it.
const OUTCOME_KEPT: Duration = Duration::from_secs(60);

/// The same if the coordinator has a popped element that nobody else knows. It outlasts a long partition. Only the
/// outcomes of the seconds before a failure stay that long: the others are released.
const AWAITED_KEPT: Duration = Duration::from_secs(6 * 3600);

/// How long it stays after its coordinator has released it. A restore to a moment needs it until every Finish is before
/// that moment, also by a clock that is ahead.
const RELEASED_KEPT: Duration = Duration::from_millis(keyspace::BEHIND_MS_MAX);

/// See the module's documentation. Bounded by the batches in flight, and by those of coordinators that have failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ledger {
    prepared: BTreeMap<BatchId, PreparedBatch>,
    outcomes: BTreeMap<BatchId, Outcome>,
}

/// A batch whose effects wait for its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PreparedBatch {
    /// It names home.
    pub step: Prepare,
    /// Its writes in this shard.
    pub effects: Effects,
    /// Since when this replica knows it.
    pub since: Time,
    pub(super) claim: ClaimId,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Outcome {
    step: Commit,
    since: Time,
    /// Every prepared shard has finished the batch.
    is_delivered: bool,
    kept_until: Time,
}

/// A request by which a leader finishes a batch without its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Query {
    /// The batch.
    pub batch: BatchId,
    /// Inquire for its home, or Finish for its prepared shards.
    pub request: Request,
    /// Those shards.
    pub to: Vec<ShardId>,
    /// Of a topology that had them.
    pub epoch: u64,
}

/// What a shard said to a [`Query`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// Its leader's answer.
    Answer(Status),
    /// It was removed from the cluster. Before that, it had finished its batches and delivered its outcomes.
    Left,
}

/// What the log says.
impl Ledger {
    /// A batch that is prepared here.
    pub fn prepared(&self, batch: BatchId) -> Option<&PreparedBatch> {
        self.prepared.get(&batch)
    }

    /// All of them.
    pub fn all_prepared(&self) -> impl Iterator<Item = (BatchId, &PreparedBatch)> {
        self.prepared.iter().map(|(batch, prepared)| (*batch, prepared))
    }

    /// The batches that are committed here, and not forgotten.
    pub fn committed(&self) -> impl Iterator<Item = BatchId> {
        self.outcomes.keys().copied()
    }

    /// Those of them whose coordinators may have popped an element.
    pub fn awaited(&self) -> impl Iterator<Item = BatchId> {
        self.outcomes.iter().filter(|(_, it)| it.step.is_awaited).map(|(batch, _)| *batch)
    }

    pub(super) fn is_committed(&self, batch: BatchId) -> bool {
        self.outcomes.contains_key(&batch)
    }

    /// For a checkpoint: the records that make this ledger again.
    pub fn records(&self) -> Records {
        let prepared = self.prepared.iter().map(|(batch, PreparedBatch { step, effects, .. })| {
            (batch, Kind::Prepared(Prepared { step: Some(*step), effects: Some(effects.clone()) }))
        });
        let committed = self.outcomes.iter().map(|(batch, outcome)| {
            (batch, Kind::Committed(Committed { step: Some(outcome.step.clone()), effects: None }))
        });
        let record = |(batch, kind): (&BatchId, Kind)| Record {
            id: Some((*batch).into()),
            kind: Some(kind),
        };
        Records { records: prepared.chain(committed).map(record).collect() }
    }

    pub(super) fn prepare(&mut self, batch: BatchId, prepared: PreparedBatch) {
        debug_assert!(!self.is_committed(batch), "a batch's home does not prepare");
        let earlier = self.prepared.insert(batch, prepared);
        debug_assert!(earlier.is_none(), "a batch is prepared once");
    }

    pub(super) fn commit(&mut self, batch: BatchId, step: Commit, now: Time) {
        debug_assert!(!self.prepared.contains_key(&batch), "only a batch's home commits");
        let (is_delivered, kept_until) = (step.prepared.is_empty(), now + outcome_kept(&step));
        self.outcomes.insert(batch, Outcome { step, since: now, is_delivered, kept_until });
    }

    pub(super) fn finish(&mut self, batch: BatchId) -> Option<PreparedBatch> {
        self.prepared.remove(&batch)
    }

    pub(super) fn forget(&mut self, batch: BatchId) {
        self.outcomes.remove(&batch);
    }
}

/// What the leader does about it.
impl Ledger {
    /// The queries for the batches that have waited for long.
    pub fn unresolved(&self, now: Time) -> Vec<Query> {
        let is_old = |since: Time| since + UNRESOLVED_AFTER <= now;
        let prepared = self.all_prepared().filter(|(_, prepared)| is_old(prepared.since));
        let inquiries = prepared.map(|(batch, PreparedBatch { step, .. })| Query {
            batch,
            request: Request::Inquire,
            to: vec![step.home],
            epoch: step.epoch,
        });
        let committed = self.outcomes.iter().filter(|(_, it)| !it.is_delivered && is_old(it.since));
        let deliveries = committed.map(|(batch, Outcome { step, .. })| Query {
            batch: *batch,
            request: Request::APPLY,
            to: step.prepared.clone(),
            epoch: step.epoch,
        });
        inquiries.chain(deliveries).collect()
    }

    /// Takes what each shard said to a query. Returns the Finish that this node has to carry out itself: at another
    /// leader it could be older than what that one knows.
    pub fn resolve(&mut self, query: &Query, heard: &[Heard], now: Time) -> Option<Request> {
        assert_eq!(heard.len(), query.to.len(), "every shard was asked");
        if query.request == Request::Inquire {
            return match heard[0] {
                Heard::Answer(Status::Done) => Some(Request::APPLY),
                Heard::Answer(Status::Aborted) | Heard::Left => Some(Request::ABORT),
                Heard::Answer(_) => None,
            };
        }
        let has_finished =
            |heard: &Heard| matches!(heard, Heard::Answer(Status::Done) | Heard::Left);
        let outcome = self.outcomes.get_mut(&query.batch)?;
        if heard.iter().all(has_finished) {
            outcome.is_delivered = true;
            outcome.kept_until = outcome.kept_until.max(now + RELEASED_KEPT);
        }
        None
    }

    /// Notes that the coordinator knows an outcome, and that every prepared shard has confirmed it.
    pub fn release(&mut self, batch: BatchId, now: Time) {
        if let Some(outcome) = self.outcomes.get_mut(&batch) {
            (outcome.is_delivered, outcome.kept_until) = (true, now + RELEASED_KEPT);
        }
    }

    /// Whether another shard may still ask for an outcome.
    pub fn has_undelivered(&self) -> bool {
        self.outcomes.values().any(|outcome| !outcome.is_delivered)
    }

    /// The outcomes that nobody asks for any more, so that a record may forget them.
    pub fn outdated(&self, now: Time) -> Vec<BatchId> {
        let outdated =
            self.outcomes.iter().filter(|(_, it)| it.is_delivered && it.kept_until <= now);
        outdated.map(|(batch, _)| *batch).collect()
    }
}

/// How long home keeps the outcome of a Commit, unless its coordinator releases it.
pub(crate) fn outcome_kept(commit: &Commit) -> Duration {
    if commit.is_awaited { AWAITED_KEPT } else { OUTCOME_KEPT }
}
