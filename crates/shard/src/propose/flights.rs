//! The batches whose entries were proposed. Whoever takes one answers its segments: apply, or the proposer if the entry
//! is not applied here.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::Published;
use keyspace::entry::Origin;
use parking_lot::Mutex;
use raft::ProposeError;
use resp::Reply;

use super::{Contents, Parts};
use crate::across::{Queued, Stored};
use crate::blocked::{Failure, Listed};
use crate::request::{Deliveries, Outcome, Segment, UnknownCause};

/// Reply to a single command that is larger than an entry can be.
const TOO_LARGE: &str = "ERR the command is too large for the log: it was not executed";

/// See the module's documentation.
pub(crate) struct Flights {
    parts: Arc<Parts>,
    /// A handful, with their numbers.
    batches: Mutex<Vec<(u64, InFlight)>>,
}

/// A batch in flight, with the segments that wait for its entry.
pub(crate) struct InFlight {
    /// Records at the start of the entry that evict keys.
    pub evictions: usize,
    /// The segments that ran on a draft. The record after the preamble has their effects.
    pub drafted: Vec<Box<Segment>>,
    /// The other segments, in the order of their records.
    pub plain: Vec<Box<Segment>>,
    /// What their scripts publish once the effects are applied.
    pub messages: Vec<Published>,
    /// The blocked commands that the entry may serve.
    pub listed: Listed,
    /// Its records of transactions across shards.
    pub records: Vec<Queued>,
    /// The entry, if the only segment's records were moved into it.
    moved_into: Option<Bytes>,
    /// A snapshot has replaced the state since, and may contain the entry.
    may_be_hidden: bool,
}

impl InFlight {
    pub(super) fn new(
        Contents { drafted, plain, messages, .. }: Contents,
        (evictions, listed): (usize, Listed),
        records: Vec<Queued>,
        moved_into: Option<Bytes>,
    ) -> InFlight {
        InFlight {
            evictions,
            drafted,
            plain,
            messages,
            listed,
            records,
            moved_into,
            may_be_hidden: false,
        }
    }
}

impl Flights {
    pub(super) fn new(parts: Arc<Parts>) -> Flights {
        Flights { parts, batches: Mutex::default() }
    }

    pub(super) fn add(&self, batch: u64, in_flight: InFlight) {
        self.batches.lock().push((batch, in_flight));
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.batches.lock().len()
    }

    /// Removes the batch of a committed entry, if this process proposed it and still waits for it.
    pub(crate) fn take(&self, origin: Origin) -> Option<InFlight> {
        (origin.boot == self.parts.boot).then(|| self.take_batch(origin.batch)).flatten()
    }

    fn take_batch(&self, batch: u64) -> Option<InFlight> {
        let mut batches = self.batches.lock();
        let at = batches.iter().position(|(number, _)| *number == batch)?;
        Some(batches.swap_remove(at).1)
    }

    /// Called before a snapshot replaces the state: the log no longer tells what became of these batches.
    pub(crate) fn begin_restoring(&self) {
        self.batches.lock().iter_mut().for_each(|(_, in_flight)| in_flight.may_be_hidden = true);
    }

    pub(super) fn may_be_hidden(&self, batch: u64) -> bool {
        self.batches.lock().iter().any(|(number, it)| *number == batch && it.may_be_hidden)
    }

    /// Called by apply for an entry that it skips, since it was committed in another term than its fence says.
    pub(crate) fn skipped(&self, origin: Origin) {
        if let Some(in_flight) = self.take(origin) {
            self.fail(in_flight, Err(ProposeError::NotLeader { leader: None }));
        }
    }

    /// Called when a batch came back. If it was applied, `take` has already removed its segments.
    pub(super) fn completed(&self, batch: u64, result: Result<(), ProposeError>) {
        if let Some(in_flight) = self.take_batch(batch) {
            self.fail(in_flight, result);
        }
    }

    /// Why the outcome of a batch that is given up now is unknown.
    fn unknown_cause(&self) -> UnknownCause {
        if self.parts.quorum.is_lost() { UnknownCause::Quorum } else { UnknownCause::Leadership }
    }

    /// Returns the segments of a batch that was not applied here.
    fn fail(&self, mut in_flight: InFlight, result: Result<(), ProposeError>) {
        let (outcome, failure) = match result {
            Err(ProposeError::NotLeader { .. }) => (Outcome::NotLeader, Failure::NotExecuted),
            Err(ProposeError::TooLarge) => (Outcome::Done, Failure::NotExecuted),
            _ => {
                let cause = self.unknown_cause();
                (Outcome::Unknown(cause), Failure::Unknown(cause))
            }
        };
        if let (Outcome::NotLeader, Some(payload)) = (outcome, &in_flight.moved_into) {
            // The router sends the segment again, to the new leader.
            in_flight.plain.iter_mut().for_each(|only| only.request.writes.restore(payload));
        }
        for queued in in_flight.records {
            match failure {
                Failure::NotExecuted => self.parts.across.drop_record(queued),
                Failure::Unknown(_) => queued.answer(Stored::Unknown),
            }
        }
        let mut deliveries = Deliveries::default();
        for mut segment in in_flight.drafted.into_iter().chain(in_flight.plain) {
            match outcome {
                Outcome::Done => {
                    segment.refuse(outcome, &Reply::error(TOO_LARGE), &self.parts.metrics.errors);
                }
                _ => segment.fail(outcome),
            }
            deliveries.deliver(segment);
        }
        self.parts.blocked.fail(in_flight.listed, failure, &mut deliveries);
        deliveries.flush();
    }

    /// If a batch of a single Redis has blocking commands, gives up only its other segments, and returns `true`.
    ///
    /// What those commands pop if the entry is committed after all has to be put back (`Router::put_back`), and only
    /// their replies tell what that is.
    pub(super) fn keep_blocking(&self, batch: u64, deliveries: &mut Deliveries) -> bool {
        let mut batches = self.batches.lock();
        let Some((_, in_flight)) = batches.iter_mut().find(|(number, _)| *number == batch) else {
            return false;
        };
        let InFlight { drafted, plain, listed, .. } = in_flight;
        let blocks = |segment: &Segment| segment.request.blocking().is_some();
        let has_blocking =
            plain.iter().any(|segment| blocks(segment)) || !listed.waiters.is_empty();
        if !has_blocking || !self.parts.settings.mode().is_single_redis() {
            return false;
        }
        for segment in drafted.iter_mut().chain(plain).filter(|segment| !blocks(segment)) {
            // Apply needs the segment itself, so its client gets a copy.
            let mut copy = Segment::of(segment.request.without_writes());
            copy.return_to = segment.return_to.take();
            copy.response.outcome = Outcome::Unknown(self.unknown_cause());
            deliveries.deliver(copy);
        }
        true
    }
}
