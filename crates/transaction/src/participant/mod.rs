//! A shard's side of the protocol: its locks, the leader's sessions, and the replicated `ledger`.

mod ledger;

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace::across::KeyId;
use proto::transaction::record::Kind;
use proto::transaction::{Effects, Status};

pub(crate) use self::ledger::outcome_kept;
pub use self::ledger::{Heard, Ledger, PreparedBatch, Query};
use crate::locks::{ClaimId, Locks, Scope};
use crate::message::{BatchId, Request, SessionId, Term, Time};

/// A session ends after this time without a step: five keepalives, and about an election.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(1);

/// The bits of a session's number below its term.
const COUNT_BITS: u32 = 40;

/// See the crate's documentation. Bounded by the coordinators and their batches in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Participant {
    /// Commands within the shard queue here too.
    pub locks: Locks,
    /// What the shard's log says.
    pub ledger: Ledger,
    sessions: BTreeMap<BatchId, Session>,
    sessions_opened: u64,
    /// The claims that end with the entry that is being applied.
    ending: Vec<ClaimId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Session {
    id: SessionId,
    term: Term,
    claims: Vec<ClaimId>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// Since its last step.
    Idle(Time),
    /// Commands run on its draft, however long that takes.
    Working,
    /// Its Prepare or Commit is on its way into the log.
    Closing,
}

/// Whose step this is, and when the leader carries it out.
#[derive(Clone, Copy, Debug)]
pub struct Envelope {
    /// The batch.
    pub batch: BatchId,
    /// `None`: the coordinator knows of none.
    pub session: Option<SessionId>,
    /// The term in which this node leads.
    pub term: Term,
    /// The time.
    pub now: Time,
}

/// How a leader has shown, after a step arrived, that it still leads and has applied what earlier leaders committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proof {
    /// It has not.
    None,
    /// As for a read: by its lease, if it has one.
    Read,
    /// A quorum has confirmed it.
    Quorum,
}

/// What the leader has to do for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Answer.
    Answer(Status),
    /// Get this proof within the same term, and hand the request in again.
    Prove(Proof),
    /// Log it within this term, with the session's effects, and answer when it is applied.
    Log,
}

/// The step Run.
impl Participant {
    /// Gives a granted claim to the step's session, which it opens if the step names none. `None`: the session has
    /// ended, or the batch has another one, and the claim is released.
    pub fn adopt(&mut self, step: Envelope, claim: ClaimId) -> Option<SessionId> {
        if step.session.is_none() && !self.sessions.contains_key(&step.batch) {
            self.sessions_opened += 1;
            // Another leader has other numbers.
            let id = SessionId((step.term << COUNT_BITS).wrapping_add(self.sessions_opened));
            let (claims, stage) = (vec![claim], Stage::Idle(step.now));
            self.sessions.insert(step.batch, Session { id, term: step.term, claims, stage });
            return Some(id);
        }
        match self.idle(step) {
            Some(session) => session.claims.push(claim),
            None => self.locks.release(claim),
        }
        self.idle(step).map(|session| session.id)
    }

    /// Whether the step's session has locked a key or, with `None`, the whole shard.
    pub fn has_locked(&self, step: Envelope, key: Option<KeyId>) -> bool {
        self.locks.is_held_by(step.batch, key)
    }

    /// Lets commands run on the session's draft, until [`Participant::end_work`]; `false`: it has ended.
    #[must_use]
    pub fn begin_work(&mut self, step: Envelope) -> bool {
        self.idle(step).map(|session| session.stage = Stage::Working).is_some()
    }

    /// `false`: the session has ended meanwhile.
    #[must_use]
    pub fn end_work(&mut self, step: Envelope) -> bool {
        let session = self.sessions.get_mut(&step.batch);
        let session = session.filter(|it| it.is_named_by(step) && it.stage == Stage::Working);
        session.map(|session| session.stage = Stage::Idle(step.now)).is_some()
    }

    /// Keeps a session open; `false`: it has ended. The coordinator does not know its number while a long answer to
    /// the first Run is on its way.
    pub fn keep_alive(&mut self, step: Envelope) -> bool {
        let Some(session) = self.sessions.get_mut(&step.batch) else { return false };
        let step = Envelope { session: step.session.or(Some(session.id)), ..step };
        if let (true, Stage::Idle(since)) = (session.is_named_by(step), &mut session.stage) {
            *since = step.now;
        }
        session.is_named_by(step)
    }

    /// The step's session, if it can take a step. That keeps it alive.
    fn idle(&mut self, step: Envelope) -> Option<&mut Session> {
        let session = self.sessions.get_mut(&step.batch).filter(|it| it.is_named_by(step))?;
        let Stage::Idle(since) = &mut session.stage else { return None };
        *since = step.now;
        Some(session)
    }
}

/// The steps that end a batch.
impl Participant {
    /// Carries a request out, as far as `proof` allows.
    pub fn handle(&mut self, request: &Request, step: Envelope, proof: Proof) -> Reaction {
        let may_log = |this: &Participant| {
            this.sessions.get(&step.batch).is_some_and(|session| session.term == step.term)
        };
        let status = match request {
            Request::Prepare(_) | Request::Commit(_) => {
                let Some(session) = self.idle(step) else {
                    return Reaction::Answer(Status::Unavailable);
                };
                session.stage = Stage::Closing;
                self.sessions[&step.batch].claims.iter().for_each(|it| self.locks.end_growth(*it));
                return Reaction::Log;
            }
            // No other leader has changed the keys before this moment, at which the batch held all its locks.
            Request::Release if proof < Proof::Read => return Reaction::Prove(Proof::Read),
            Request::Release => match self.end_unless_closing(step.batch) {
                Some(session) if session.is_named_by(step) => Status::Done,
                _ => Status::Unavailable,
            },
            Request::Finish(finish) => match self.end_unless_closing(step.batch) {
                Some(_) if !finish.is_committed => Status::Done,
                _ if proof < Proof::Read => return Reaction::Prove(Proof::Read),
                _ if may_log(self) || self.ledger.prepared(step.batch).is_some() => {
                    return Reaction::Log;
                }
                _ => Status::Done,
            },
            // Not by the lease, since this answer is final.
            Request::Inquire if proof < Proof::Quorum => return Reaction::Prove(Proof::Quorum),
            Request::Inquire if self.ledger.is_committed(step.batch) => Status::Done,
            Request::Inquire if may_log(self) => Status::Pending,
            Request::Inquire => Status::Aborted,
        };
        Reaction::Answer(status)
    }

    /// Ends a session whose Prepare or Commit is certain never to be applied.
    pub fn not_logged(&mut self, batch: BatchId) {
        self.end_if(batch, |session| session.stage == Stage::Closing);
    }

    /// Applies a record of the log, on every replica. Returns the effects that are due now. Their keys stay locked
    /// until [`Participant::entry_applied`]. `reach` tells the keys of effects.
    pub fn apply(
        &mut self,
        (batch, record): (BatchId, Kind),
        reach: impl FnOnce(&Effects) -> Scope,
        now: Time,
    ) -> Option<Effects> {
        if matches!(record, Kind::Prepared(_) | Kind::Committed(_)) {
            self.ending.extend(self.sessions.remove(&batch).into_iter().flat_map(|it| it.claims));
        }
        match record {
            Kind::Prepared(prepared) => {
                let effects = prepared.effects.unwrap_or_default();
                let claim = self.locks.lock_prepared(batch, reach(&effects), now);
                let step = prepared.step.unwrap_or_default();
                self.ledger.prepare(batch, PreparedBatch { step, effects, since: now, claim });
                None
            }
            Kind::Committed(committed) => {
                self.ledger.commit(batch, committed.step.unwrap_or_default(), now);
                committed.effects
            }
            Kind::Finished(finish) => {
                let prepared = self.ledger.finish(batch)?;
                self.ending.push(prepared.claim);
                finish.is_committed.then_some(prepared.effects)
            }
            Kind::Forgotten(_) => {
                self.ledger.forget(batch);
                None
            }
        }
    }

    /// Releases the locks that end with the entry, whose effects are in the data now.
    pub fn entry_applied(&mut self) {
        self.ending.drain(..).for_each(|claim| self.locks.release(claim));
    }

    fn end_unless_closing(&mut self, batch: BatchId) -> Option<Session> {
        self.end_if(batch, |session| session.stage != Stage::Closing)
    }

    fn end_if(&mut self, batch: BatchId, ends: impl Fn(&Session) -> bool) -> Option<Session> {
        let session = self.sessions.extract_if(batch..=batch, |_, session| ends(session)).next()?;
        session.1.claims.iter().for_each(|claim| self.locks.release(*claim));
        Some(session.1)
    }
}

/// Time, and changes of the leader.
impl Participant {
    /// Ends the idle sessions, and those that cannot go on in `term`, after entries of `applied_term`.
    pub fn tick(&mut self, (term, applied_term): (Term, Term), now: Time) {
        let is_over = |session: &Session| match session.stage {
            Stage::Closing => session.term < applied_term,
            Stage::Working => session.term != term,
            Stage::Idle(since) => session.term != term || since + SESSION_IDLE_MAX <= now,
        };
        for batch in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.end_if(batch, is_over);
        }
        self.locks.tick(now);
    }

    /// Whether a batch has a session whose draft is still needed.
    pub fn is_open(&self, batch: BatchId) -> bool {
        self.sessions.get(&batch).is_some_and(|session| session.stage != Stage::Closing)
    }

    /// The sessions, if no batch here can have been committed: none is prepared, or on its way into the log.
    pub fn uncommitted_sessions(&self) -> Option<Vec<SessionId>> {
        (self.ending.is_empty() && self.ledger.all_prepared().next().is_none()).then_some(())?;
        self.sessions.values().map(|it| (it.stage != Stage::Closing).then_some(it.id)).collect()
    }

    /// Notes whether a batch runs a script that takes long. Other batches then do not wait for its locks.
    pub fn set_slow(&mut self, batch: BatchId, is_slow: bool) {
        let claims = self.sessions.get(&batch).map_or(&[][..], |session| &session.claims);
        self.locks.set_slow(claims, is_slow);
    }

    /// Forgets every batch, since a snapshot replaces the state.
    pub fn clear(&mut self) {
        let sessions = std::mem::take(&mut self.sessions).into_values();
        let ledger = std::mem::take(&mut self.ledger);
        self.ending.extend(sessions.flat_map(|session| session.claims));
        self.ending.extend(ledger.all_prepared().map(|(_, prepared)| prepared.claim));
        self.entry_applied();
    }
}

impl Session {
    fn is_named_by(&self, step: Envelope) -> bool {
        (Some(self.id), self.term) == (step.session, step.term)
    }
}
