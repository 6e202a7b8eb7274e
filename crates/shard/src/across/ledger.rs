//! The replicated state of transactions across shards: the batches that are prepared here, and the outcomes of those
//! whose home this shard is.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::migration::SlotSet;
use keyspace::across::Reach;
use keyspace::entry::RecordReader;
use prost::Message;
use proto::transaction::record::Kind;
use proto::transaction::{Commit, Committed, Effects, Id, Prepare, Prepared, Record, Records};
use raft::{UnitId, Unreadable};
use tokio::time::Instant;

use super::locks::{Claim, IN_DOUBT_AFTER, Locks, Scope};
use super::{BatchId, Flaw, batch_id, id_message};

/// Its unit in checkpoints, after that of the slots.
pub(crate) const LEDGER_UNIT: UnitId = (1 << 24) + 1;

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

/// Keys that a [`BatchInDoubt`] names.
const NAMED_KEYS_MAX: usize = 10;

/// See the module's documentation. Bounded by the batches in flight, and by those of coordinators that have failed.
#[derive(Default)]
pub(crate) struct Ledger {
    prepared: BTreeMap<BatchId, PreparedBatch>,
    outcomes: BTreeMap<BatchId, Outcome>,
}

struct PreparedBatch {
    step: Prepare,
    effects: Effects,
    /// The rest is this replica's own.
    claim: Claim,
    since: Instant,
}

struct Outcome {
    step: Commit,
    /// The rest is this replica's own.
    since: Instant,
    is_delivered: bool,
    kept_until: Instant,
}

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

/// What a coordinator has left undone.
#[derive(Clone, Debug)]
pub enum Unresolved {
    /// Home has to be asked for the outcome.
    Prepared(Id, Prepare),
    /// The prepared shards have to be told that it is committed.
    Committed(Id, Commit),
}

impl Ledger {
    /// Applies a record. Returns the effects that are due now, and a lock to drop once they are applied.
    pub(crate) fn apply(
        &mut self,
        record: Record,
        locks: &Arc<Locks>,
    ) -> Result<(Option<Effects>, Option<Claim>), Unreadable> {
        let (id, since) = (batch_id(record.id), Instant::now());
        Ok(match record.kind.ok_or(Unreadable::Newer)? {
            Kind::Prepared(Prepared { step, effects }) => {
                let (step, effects) = (step.unwrap_or_default(), effects.unwrap_or_default());
                let keys = if Flaw::LockReleasedEarly.is_planted() {
                    Reach::default()
                } else {
                    reach(&effects)
                };
                let claim = locks.lock_prepared(id, keys.into());
                debug_assert!(!self.outcomes.contains_key(&id), "a batch's home does not prepare");
                let earlier =
                    self.prepared.insert(id, PreparedBatch { step, effects, claim, since });
                debug_assert!(earlier.is_none(), "a batch is prepared once");
                (None, None)
            }
            Kind::Committed(Committed { step, effects }) => {
                debug_assert!(!self.prepared.contains_key(&id), "only a batch's home commits");
                let step = step.unwrap_or_default();
                let (is_delivered, kept_until) =
                    (step.prepared.is_empty(), since + outcome_kept(&step));
                if !Flaw::DecisionForgotten.is_planted() {
                    self.outcomes.insert(id, Outcome { step, since, is_delivered, kept_until });
                }
                (effects, None)
            }
            Kind::Finished(finish) => match self.prepared.remove(&id) {
                Some(batch) => (finish.is_committed.then_some(batch.effects), Some(batch.claim)),
                None => (None, None),
            },
            Kind::Forgotten(_) => {
                self.outcomes.remove(&id);
                (None, None)
            }
        })
    }

    /// The effects of a prepared batch.
    pub(crate) fn effects(&self, id: BatchId) -> Option<&Effects> {
        self.prepared.get(&id).map(|batch| &batch.effects)
    }

    pub(crate) fn is_committed(&self, id: BatchId) -> bool {
        self.outcomes.contains_key(&id)
    }

    /// Whether a prepared batch changes one of these slots.
    pub(crate) fn changes_any(&self, slots: &SlotSet) -> bool {
        let slots = Scope::Slots(slots.clone());
        self.prepared.values().any(|batch| Scope::from(reach(&batch.effects)).overlaps(&slots))
    }

    /// Notes that every prepared shard has finished a batch.
    pub(crate) fn note_delivered(&mut self, id: BatchId) {
        self.outcomes.entry(id).and_modify(|outcome| {
            outcome.is_delivered = true;
            outcome.kept_until = outcome.kept_until.max(Instant::now() + RELEASED_KEPT);
        });
    }

    /// The same, and that its coordinator knows the outcome.
    pub(crate) fn release(&mut self, id: BatchId) {
        if let Some(outcome) = self.outcomes.get_mut(&id) {
            (outcome.is_delivered, outcome.kept_until) = (true, Instant::now() + RELEASED_KEPT);
        }
    }

    /// Whether another shard may still ask for an outcome.
    pub(crate) fn has_undelivered(&self) -> bool {
        self.outcomes.values().any(|outcome| !outcome.is_delivered)
    }

    /// The outcomes that nobody asks for any more.
    pub(crate) fn outdated(&self) -> Vec<BatchId> {
        let is_outdated =
            |outcome: &Outcome| outcome.is_delivered && outcome.kept_until <= Instant::now();
        self.outcomes
            .iter()
            .filter(|(_, outcome)| is_outdated(outcome))
            .map(|(id, _)| *id)
            .collect()
    }

    pub(crate) fn unresolved(&self) -> Vec<Unresolved> {
        let id = |&(boot, number): &BatchId| Id { boot, number };
        let prepared =
            self.prepared.iter().filter(|(_, batch)| batch.since.elapsed() >= UNRESOLVED_AFTER);
        let committed = self.outcomes.iter().filter(|(_, outcome)| {
            !outcome.is_delivered && outcome.since.elapsed() >= UNRESOLVED_AFTER
        });
        let prepared = prepared.map(|(of, batch)| Unresolved::Prepared(id(of), batch.step));
        prepared
            .chain(
                committed.map(|(of, outcome)| Unresolved::Committed(id(of), outcome.step.clone())),
            )
            .collect()
    }

    pub(crate) fn in_doubt(&self) -> Vec<BatchInDoubt> {
        let describe = |batch: &PreparedBatch| {
            let (reach, mut keys) = (reach(&batch.effects), Vec::new());
            super::records::each_key(&batch.effects.commands, &mut |db, key| {
                let is_new = keys.len() < NAMED_KEYS_MAX && !keys.iter().any(|known| known == key);
                if is_new && db < keyspace::DATABASES_MAX {
                    keys.push(key.to_vec());
                }
            });
            let (home, age) = (batch.step.home, batch.since.elapsed());
            BatchInDoubt { home, age, keys, key_count: reach.keys.len(), locks_all: reach.is_all }
        };
        self.prepared
            .values()
            .filter(|batch| batch.since.elapsed() >= IN_DOUBT_AFTER)
            .map(describe)
            .collect()
    }

    /// The prepared batches, each with its home.
    pub(crate) fn prepared(&self) -> Vec<(BatchId, u32)> {
        self.prepared.iter().map(|(id, batch)| (*id, batch.step.home)).collect()
    }

    /// The batches that are committed here.
    pub(crate) fn committed(&self) -> Vec<BatchId> {
        self.outcomes.keys().copied().collect()
    }

    /// Its unit of a checkpoint: the records that make it again. Empty if it is.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let prepared = self.prepared.iter().map(|(id, batch)| {
            (
                id,
                Kind::Prepared(Prepared {
                    step: Some(batch.step),
                    effects: Some(batch.effects.clone()),
                }),
            )
        });
        let committed = self.outcomes.iter().map(|(id, outcome)| {
            (id, Kind::Committed(Committed { step: Some(outcome.step.clone()), effects: None }))
        });
        let record =
            |(id, kind): (&BatchId, Kind)| Record { id: id_message(*id), kind: Some(kind) };
        Records { records: prepared.chain(committed).map(record).collect() }.encode_to_vec()
    }

    /// Loads that.
    pub(crate) fn restore(&mut self, bytes: Vec<u8>, locks: &Arc<Locks>) -> Result<(), Unreadable> {
        let records = Records::decode(bytes::Bytes::from(bytes))
            .map_err(|bad| format!("the ledger: {bad}"))?;
        records.records.into_iter().try_for_each(|record| self.apply(record, locks).map(drop))
    }
}

/// How long home keeps the outcome of a Commit, unless its coordinator releases it.
pub fn outcome_kept(commit: &Commit) -> Duration {
    if commit.is_awaited { AWAITED_KEPT } else { OUTCOME_KEPT }
}

fn reach(effects: &Effects) -> Reach {
    Reach::of_records(RecordReader::new(&effects.commands))
}
