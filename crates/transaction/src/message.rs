//! The names of batches and sessions, and the messages that end a batch.

use std::time::Duration;

use proto::transaction::step::Action;
use proto::transaction::{Commit, Finish, Id, Inquire, Prepare, Release};

/// A shard's number.
pub type ShardId = u32;

/// A term of a shard's Raft group.
pub type Term = u64;

/// A monotonic time, since any moment. The times of two nodes are never compared.
pub type Time = Duration;

/// One attempt at a batch. Its next attempt is another batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId {
    /// A random number for the coordinator's process.
    pub boot: u64,
    /// The attempt's number there.
    pub number: u64,
}

impl From<Id> for BatchId {
    fn from(Id { boot, number }: Id) -> BatchId {
        BatchId { boot, number }
    }
}

impl From<BatchId> for Id {
    fn from(BatchId { boot, number }: BatchId) -> Id {
        Id { boot, number }
    }
}

/// Tells a session from another one of the same batch, which a late or repeated Run would open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionId(pub(crate) u64);

impl SessionId {
    /// The session that a step or an answer names.
    pub fn decode(number: u64) -> Option<SessionId> {
        (number > 0).then_some(SessionId(number))
    }

    /// The reverse.
    pub fn encode(session: Option<SessionId>) -> u64 {
        session.map_or(0, |session| session.0)
    }
}

/// A step after the batch's commands have run. `transaction.proto` describes each.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// The vote of a shard with effects.
    Prepare(Prepare),
    /// The vote of a shard without effects.
    Release,
    /// The decision, at home.
    Commit(Commit),
    /// The outcome, for a shard that may be prepared.
    Finish(Finish),
    /// The question for the outcome, at home.
    Inquire,
}

impl Request {
    pub(crate) const ABORT: Request = Request::Finish(Finish { is_committed: false });
    pub(crate) const APPLY: Request = Request::Finish(Finish { is_committed: true });
}

impl From<Request> for Action {
    fn from(request: Request) -> Action {
        match request {
            Request::Prepare(step) => Action::Prepare(step),
            Request::Release => Action::Release(Release {}),
            Request::Commit(step) => Action::Commit(step),
            Request::Finish(step) => Action::Finish(step),
            Request::Inquire => Action::Inquire(Inquire {}),
        }
    }
}

/// A request to a shard's leader. It is sent once, and gets one answer, which is `UNKNOWN` if none arrives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The shard.
    pub to: ShardId,
    /// The batch's session there.
    pub session: Option<SessionId>,
    /// What it has to do.
    pub request: Request,
}
