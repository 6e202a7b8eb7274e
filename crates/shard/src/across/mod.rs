//! A shard's state in transactions across shards: the protocol's [`Participant`] behind a lock, the `drafts` of its
//! sessions, the `claims` that tasks wait for, and the `records` that wait for an entry. Tests set a `trap`.
//!
//! Leaves out: the protocol (the crate `transaction`), the steps (`participant`), and applying effects (`apply`).

mod claims;
mod drafts;
mod flaws;
mod passed_over;
mod records;
mod trap;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::across::Reach;
use keyspace::entry::RecordReader;
use parking_lot::Mutex;
use proto::transaction::record::Kind;
use proto::transaction::{Effects, Forget, Prepared, Record};
use raft::{UnitId, Unreadable};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use transaction::{BatchId, ClaimId, Participant, Refusal, Scope, Time};

pub(crate) use self::claims::Claim;
pub(crate) use self::drafts::{Drafts, RunningScript, Work};
pub use self::flaws::Flaw;
use self::passed_over::PassedOver;
pub use self::records::each_key;
pub(crate) use self::records::{Queued, Records, Stored};
pub use self::trap::StepKind;
use self::trap::Trap;

/// The ledger's unit in checkpoints, after that of the slots.
pub(crate) const LEDGER_UNIT: UnitId = (1 << 24) + 1;

/// The bits of [`Across::glance`] that count held claims.
const HELD_BITS: u32 = 32;

/// See the module's documentation.
pub(crate) struct Across {
    state: Mutex<State>,
    /// The number of exclusive grants so far, and below it that of the claims which batches hold.
    glance: AtomicU64,
    waiter_arrived: Notify,
    began_at: Instant,
    pub(crate) drafts: Drafts,
    pub(crate) records: Records,
    pub(crate) passed_over: PassedOver,
    pub(crate) trap: Trap,
}

/// What is behind its lock.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) participant: Participant,
    /// For each open session.
    pub(crate) work: BTreeMap<BatchId, Work>,
    waiters: BTreeMap<ClaimId, oneshot::Sender<Result<(), Refusal>>>,
}

impl Default for Across {
    fn default() -> Across {
        let (state, glance, waiter_arrived, drafts, records, passed_over, trap) =
            Default::default();
        Across {
            state,
            glance,
            waiter_arrived,
            began_at: Instant::now(),
            drafts,
            records,
            passed_over,
            trap,
        }
    }
}

impl Across {
    /// The participant's time.
    pub(crate) fn now(&self) -> Time {
        self.began_at.elapsed()
    }

    /// Reads the state. `look` runs under the lock, and must be quick.
    pub(crate) fn look<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        look(&self.state.lock())
    }

    /// Changes it, wakes those whose claims are decided, and drops the drafts of sessions that have ended.
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let State { participant, work, waiters } = &mut *state;
        let news = participant.locks.take_news();
        let grants = self.glance.load(Ordering::Relaxed) >> HELD_BITS;
        let grants = (grants + u64::from(news.has_granted_exclusive)) << HELD_BITS;
        self.glance.store(grants | participant.locks.held_by_batches() as u64, Ordering::SeqCst);
        for (claim, decision) in news.decided {
            // An error means that the waiter has left, and is about to release its claim.
            let _ = waiters.remove(&claim).map(|waiter| waiter.send(decision));
        }
        let ended: Vec<_> = work.extract_if(.., |batch, _| !participant.is_open(*batch)).collect();
        drop(state);
        ended.into_iter().filter_map(|(_, work)| work.draft).for_each(|it| self.drafts.recycle(it));
        result
    }

    /// Applies a record of the log or of a checkpoint. Returns the effects that are due now.
    pub(crate) fn apply(&self, record: Record) -> Result<Option<Effects>, Unreadable> {
        let batch = record.id.unwrap_or_default().into();
        let kind = record.kind.ok_or(Unreadable::Newer)?;
        let forgets = matches!(kind, Kind::Committed(_)) && Flaw::DecisionForgotten.is_planted();
        let none = |_: &Effects| Scope::Keys(Vec::new());
        // Outside the lock, for which all commands wait.
        let scope = match &kind {
            Kind::Prepared(Prepared { effects: Some(effects), .. })
                if !Flaw::LockReleasedEarly.is_planted() =>
            {
                Reach::of_records(RecordReader::new(&effects.commands)).into()
            }
            _ => Scope::Keys(Vec::new()),
        };
        Ok(self.change(|State { participant, .. }| {
            let due = participant.apply((batch, kind), |_| scope, self.now());
            if forgets {
                participant.apply((batch, Kind::Forgotten(Forget {})), none, self.now());
            }
            due
        }))
    }

    /// The effects of a prepared batch.
    pub(crate) fn effects(&self, batch: BatchId) -> Option<Effects> {
        self.look(|state| Some(state.participant.ledger.prepared(batch)?.effects.clone()))
    }

    /// The size of the largest effects that a short entry could apply.
    pub(crate) fn prepared_bytes_max(&self) -> usize {
        let largest = |state: &State| {
            state.participant.ledger.all_prepared().map(|(_, it)| it.effects.commands.len()).max()
        };
        self.glance().any().then(|| self.look(largest)).flatten().unwrap_or(0)
    }

    /// The prepared batches, each with its home.
    pub(crate) fn prepared(&self) -> Vec<(BatchId, u32)> {
        self.look(|state| {
            let all = state.participant.ledger.all_prepared();
            all.map(|(batch, prepared)| (batch, prepared.step.home)).collect()
        })
    }

    /// Gives up a record that is in no entry which runs, and its session with it.
    pub(crate) fn drop_record(&self, queued: Queued) {
        if queued.ends_session() {
            self.change(|state| state.participant.not_logged(queued.batch));
        }
        queued.answer(Stored::Never);
    }
}
