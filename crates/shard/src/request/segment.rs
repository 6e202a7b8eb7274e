//! A segment: the envelope in which a request travels to the leader, and its response back.

use keyspace::across::Reach;
use metrics::errors::ErrorCounts;
use resp::Reply;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit};
use tokio::time::Instant;

use super::{Deliveries, Ending, OpKind, Outcome, Request, Response, SegmentReceiver};
use crate::across::Claim;

/// A connection has one, and uses its buffers again and again. So it has at most one request in flight.
#[derive(Default)]
pub struct Segment {
    /// What to execute.
    pub request: Request,
    /// What became of it.
    pub response: Response,
    /// Who receives it when it is finished.
    pub return_to: Option<SegmentReceiver>,
    /// The room that the recent requests of its connection have needed, which is reserved ahead.
    pub usual_room: usize,
    /// Its sender can release its memory and begin again, so it does not wait long for the leader's.
    pub gives_way: bool,
    /// When it was first held back because its slots are moving. A batch that checks it again does not extend that.
    pub(crate) held_since: Option<Instant>,
    /// Keeps transactions across shards away from its keys, after it has waited for one.
    pub(crate) claim: Option<Box<Claim>>,
    /// What its scripts have found locked, beyond the keys that they declare.
    pub(crate) met: Option<Box<Reach>>,
    /// Its records have gone into the log ahead of it.
    pub(crate) staged: Option<Box<Staged>>,
    /// The length of its replies when the leader admitted it.
    pub(crate) reply_bytes: usize,
    /// Its place in the window of large writes.
    pub(crate) place: Option<OwnedSemaphorePermit>,
    /// Its last run on a draft had effects.
    pub(crate) has_effects: bool,
}

/// Says of a segment that its records are on the stage, and keeps them there.
pub(crate) struct Staged {
    pub(crate) id: u64,
    pub(crate) _turn: OwnedMutexGuard<()>,
}

impl Segment {
    /// A segment for a request.
    pub fn of(request: Request) -> Box<Segment> {
        Box::new(Segment { request, ..Segment::default() })
    }

    /// Clears it for the next request.
    pub fn clear(&mut self) {
        self.request.clear();
        self.response.clear();
        (self.return_to, self.held_since) = (None, None);
    }

    /// Answers every command with `error`. Known replies stay.
    pub fn refuse(&mut self, outcome: Outcome, error: &Reply<'_>, errors: &ErrorCounts) {
        let Segment { request, response, .. } = self;
        response.clear_replies();
        response.outcome = outcome;
        let mut literals = &request.literals[..];
        for op in &request.ops {
            if op.kind == OpKind::Literal {
                response.out.extend_from_slice(op.take_literal(&mut literals));
                continue;
            }
            for _ in 0..op.count {
                if let Reply::Error(text) = error {
                    errors.count(text);
                }
                if !op.silent {
                    error.encode(request.protocol, response.out.buffer());
                }
            }
        }
    }

    /// Answers a watched EXEC as one whose keys have changed.
    pub fn abort(&mut self) {
        assert!(self.request.watch().is_some(), "only a watched EXEC is aborted");
        self.response.abort_transaction(self.request.protocol);
        self.response.outcome = Outcome::Done;
    }

    /// Whether it is such an EXEC, and could be sent again. A large one has left its commands in the log.
    pub fn is_aborted(&self) -> bool {
        let is_null = matches!(self.response.out.start(), b"*-1\r\n" | b"_\r\n");
        self.response.outcome == Outcome::Done && is_null && self.request.has_writes()
    }

    /// Answers a blocking command without running it again.
    pub fn end_wait(&mut self, ending: Ending, errors: &ErrorCounts) {
        assert!(self.request.blocking().is_some(), "only a blocking command waits");
        match ending.reply() {
            Some(reply) => self.refuse(Outcome::Done, &reply, errors),
            None => {
                self.response.clear_replies();
                self.response.outcome = Outcome::Done;
            }
        }
    }

    /// Returns it to its receiver.
    pub fn deliver(self: Box<Segment>) {
        let mut deliveries = Deliveries::default();
        deliveries.deliver(self);
        deliveries.flush();
    }

    /// Sets the outcome of an attempt that failed. A request that changes nothing can always be sent again.
    pub fn fail(&mut self, outcome: Outcome) {
        self.response.outcome =
            if self.request.is_repeatable() { Outcome::NotLeader } else { outcome };
    }
}
