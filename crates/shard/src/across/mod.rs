//! A shard's state in transactions across shards (decision 0040): its `locks`, the `ledger` of prepared batches and
//! outcomes, the leader's `sessions`, and the `records` that wait for an entry.
//!
//! Only the ledger is replicated. Invariant: from a session's first step until its effects are applied or dropped, the
//! session or its entry in the ledger holds the locks of their keys.
//!
//! Leaves out: the steps (`participant`), applying effects (`apply`), and the coordinator (`routing`).

mod flaws;
mod ledger;
mod locks;
mod records;
mod sessions;

use std::sync::Arc;

use parking_lot::Mutex;

pub use self::flaws::Flaw;
pub use self::ledger::{BatchInDoubt, Unresolved, outcome_kept};
pub(crate) use self::ledger::{LEDGER_UNIT, Ledger};
pub(crate) use self::locks::{Claim, Locks, Mode, Patience, Refusal, Scope};
pub(crate) use self::records::{Queued, Records, Stored, each_key};
pub(crate) use self::sessions::Sessions;

/// One attempt at a batch: the coordinator's process, and a number.
pub type BatchId = (u64, u64);

pub(crate) fn batch_id(id: Option<proto::transaction::Id>) -> BatchId {
    id.map_or((0, 0), |id| (id.boot, id.number))
}

pub(crate) fn id_message((boot, number): BatchId) -> Option<proto::transaction::Id> {
    Some(proto::transaction::Id { boot, number })
}

/// See the module's documentation. The lock table's mutex is the only one that is taken while another is held.
#[derive(Default)]
pub(crate) struct Across {
    pub(crate) locks: Arc<Locks>,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) sessions: Sessions,
    pub(crate) records: Records,
}

impl Across {
    /// Gives up a record that is in no entry which runs, and its session with it.
    pub(crate) fn drop_record(&self, queued: Queued) {
        if queued.ends_session() {
            self.sessions.remove(queued.id());
        }
        queued.answer(Stored::Never);
    }
}
