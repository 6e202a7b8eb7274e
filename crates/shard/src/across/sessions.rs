//! A leader's sessions: the locks and the draft of each batch, from its first step until its record is applied.
//!
//! Invariant: a session whose record is in an entry ends only when that entry is applied, or is certain never to be.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use keyspace::Keyspace;
use keyspace::across::{KeyId, PartDraft};
use keyspace::script::KillFlag;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::BatchId;
use super::locks::Claim;

/// A session ends after this time without a step: five keepalives, and about an election.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// The bits of a session's number below its term.
const COUNT_BITS: u32 = 40;

/// Drafts that are kept for later sessions. Each has about a megabyte for every database that it has used.
const SPARE_DRAFTS_MAX: usize = 4;

/// See the module's documentation.
pub(crate) struct Session {
    /// Tells it from another one of the same batch, which a repeated message would open.
    pub(crate) number: u64,
    pub(crate) term: u64,
    pub(crate) claims: Vec<Claim>,
    pub(crate) keys: BTreeSet<KeyId>,
    pub(crate) locks_all: bool,
    /// `None` while commands run on it, and after it has become a record.
    pub(crate) draft: Option<Box<PartDraft>>,
    pub(crate) is_closing: bool,
    pub(crate) heard_at: Instant,
    /// While a script runs: the flag that SCRIPT KILL sets, and since when.
    pub(crate) script: Option<(KillFlag, Instant)>,
}

/// Bounded by the coordinators and their batches in flight.
#[derive(Default)]
pub(crate) struct Sessions {
    last_number: AtomicU64,
    by_batch: Mutex<BTreeMap<BatchId, Session>>,
    spare_drafts: Mutex<Vec<Box<PartDraft>>>,
}

impl Sessions {
    /// Opens a session without locks, and returns its number; `None`: the batch has one.
    pub(crate) fn open(&self, id: BatchId, term: u64, draft: Box<PartDraft>) -> Option<u64> {
        // Another leader has other numbers.
        let number =
            (term << COUNT_BITS).wrapping_add(self.last_number.fetch_add(1, Ordering::Relaxed) + 1);
        let session = Session {
            number,
            term,
            claims: Vec::new(),
            keys: BTreeSet::new(),
            locks_all: false,
            draft: Some(draft),
            is_closing: false,
            heard_at: Instant::now(),
            script: None,
        };
        let mut by_batch = self.by_batch.lock();
        (!by_batch.contains_key(&id)).then(|| by_batch.insert(id, session)).map(|_| number)
    }

    /// Uses a session if it is open in this term. That keeps it alive.
    pub(crate) fn with<R>(
        &self,
        (id, number, term): (BatchId, u64, u64),
        work: impl FnOnce(&mut Session) -> R,
    ) -> Option<R> {
        let mut by_batch = self.by_batch.lock();
        let is_open = |session: &&mut Session| {
            (session.number, session.term) == (number, term) && !session.is_closing
        };
        let session = by_batch.get_mut(&id).filter(is_open)?;
        session.heard_at = Instant::now();
        Some(work(session))
    }

    /// Whether a batch has a session of this term, so that it may still be prepared or committed here.
    pub(crate) fn has(&self, id: BatchId, term: u64) -> bool {
        self.by_batch.lock().get(&id).is_some_and(|session| session.term == term)
    }

    /// Whether any batch has been running scripts for this long.
    pub(crate) fn runs_script_for(&self, time: Duration) -> bool {
        let is_long = |(_, since): &(KillFlag, Instant)| since.elapsed() >= time;
        self.by_batch.lock().values().any(|session| session.script.as_ref().is_some_and(is_long))
    }

    /// Ends a session unless its record is on its way. Returns its number and term.
    pub(crate) fn end_if_open(&self, id: BatchId) -> Option<(u64, u64)> {
        let ended =
            self.by_batch.lock().extract_if(id..=id, |_, session| !session.is_closing).next();
        ended.map(|(_, session)| {
            let was = (session.number, session.term);
            self.recycle(session.draft);
            was
        })
    }

    /// Removes a session whose record was applied or never will be. Its locks last until the result is dropped.
    pub(crate) fn remove(&self, id: BatchId) -> Option<Session> {
        self.by_batch.lock().remove(&id)
    }

    /// Ends the idle sessions, and those that cannot go on in `term`, after entries of `applied_term`.
    pub(crate) fn sweep(&self, term: u64, applied_term: u64) {
        self.by_batch.lock().retain(|_, session| match session.is_closing {
            true => session.term >= applied_term,
            false => {
                session.term == term
                    && (session.draft.is_none() || session.heard_at.elapsed() < IDLE_MAX)
            }
        });
    }

    /// Ends all sessions, since a snapshot replaces the state.
    pub(crate) fn clear(&self) {
        self.by_batch.lock().clear();
    }

    /// A draft that has not begun.
    pub(crate) fn draft(&self, keyspace: &Arc<Keyspace>) -> Box<PartDraft> {
        let spare = self.spare_drafts.lock().pop();
        spare.unwrap_or_else(|| Box::new(PartDraft::new(keyspace.clone())))
    }

    pub(crate) fn recycle(&self, draft: Option<Box<PartDraft>>) {
        let Some(mut draft) = draft else { return };
        draft.finish();
        let mut spare = self.spare_drafts.lock();
        if spare.len() < SPARE_DRAFTS_MAX {
            spare.push(draft);
        }
    }
}
