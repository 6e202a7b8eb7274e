//! Finds out from this node's own log what became of a forwarded request whose leader failed before it answered
//! (decision 0032).
//!
//! A request to the leader of this node's own shard carries a [`Receipt`], which the leader writes into the entry
//! that executes it. That entry is executed only in the receipt's term. So there are two ways to be certain:
//!
//! - This replica applies an entry with the receipt. It then computes the replies as the leader did.
//! - It applies an entry of a later term, or the one at which the leader revoked the request, and has not met the
//!   receipt. The request was never executed, and can be sent again.
//!
//! Invariant: a request is expected here from before it is sent until its outcome is known, so apply cannot pass its
//! receipt unnoticed. A snapshot can, so it makes all expected outcomes unknown.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::entry::RequestId;
use parking_lot::Mutex;
use resp::Protocol;

use crate::request::{Receipt, Request, Response, Segment};

/// The forwarded requests in flight. Bounded, since a connection has at most one.
pub(crate) struct Receipts {
    boot: u64,
    last_number: AtomicU64,
    /// By number.
    expected: Mutex<HashMap<u64, Progress>>,
}

/// How far an expected request has come.
enum Progress {
    /// No entry has executed it. The copy of its segment is absent while apply runs it.
    Open(Option<Box<Segment>>),
    Settled(Verdict),
}

/// What the log says about a request.
pub enum Verdict {
    /// It was executed, with this response.
    Executed(Response),
    /// It was not executed, and never will be.
    Never,
    /// It was executed and its replies are lost, or a snapshot has replaced the entries that would tell.
    Lost,
}

/// An expected request, until this is dropped.
pub struct Expectation<'a> {
    receipts: &'a Receipts,
    /// What the request carries.
    pub receipt: Receipt,
}

impl Receipts {
    /// `boot`: a random number that identifies this process.
    pub(crate) fn new(boot: u64) -> Receipts {
        Receipts { boot, last_number: AtomicU64::new(0), expected: Mutex::default() }
    }

    /// Expects a request that is about to be sent to the leader of `term`.
    pub(crate) fn expect(&self, request: &Request, term: u64) -> Expectation<'_> {
        let id = self.next_id();
        let open = Progress::Open(Some(Segment::of(request.without_writes())));
        self.expected.lock().insert(id.number, open);
        Expectation { receipts: self, receipt: Receipt { id, term, lane: None } }
    }

    /// A new id for a request of this process.
    pub(crate) fn next_id(&self) -> RequestId {
        RequestId { boot: self.boot, number: self.last_number.fetch_add(1, Ordering::Relaxed) + 1 }
    }

    /// The client of an expected request, or 0.
    pub(crate) fn client(&self, number: u64) -> u64 {
        match self.expected.lock().get(&number) {
            Some(Progress::Open(Some(segment))) => segment.request.client,
            _ => 0,
        }
    }

    /// Whether this process forwarded a request.
    pub(crate) fn is_own(&self, id: RequestId) -> bool {
        id.boot == self.boot
    }

    /// The protocol for the reply of a blocked request; `None`: it is not expected, or wants no reply.
    pub(crate) fn encoding(&self, number: u64) -> Option<Protocol> {
        match self.expected.lock().get(&number)? {
            Progress::Open(Some(segment)) if !segment.request.is_silent() => {
                Some(segment.request.protocol)
            }
            _ => None,
        }
    }

    /// Lends an expected request's segment to apply, which then calls [`Receipts::reopen`] or [`Receipts::settle`].
    pub(crate) fn take(&self, number: u64) -> Option<Box<Segment>> {
        match self.expected.lock().get_mut(&number)? {
            Progress::Open(segment) => segment.take(),
            Progress::Settled(_) => None,
        }
    }

    /// Takes back a segment whose command found nothing, and is blocked now.
    pub(crate) fn reopen(&self, number: u64, segment: Box<Segment>) {
        self.advance(number, Progress::Open(Some(segment)));
    }

    /// Notes what became of a request, if it is still expected.
    pub(crate) fn settle(&self, number: u64, verdict: Verdict) {
        self.advance(number, Progress::Settled(verdict));
    }

    fn advance(&self, number: u64, to: Progress) {
        if let Some(progress @ Progress::Open(_)) = self.expected.lock().get_mut(&number) {
            *progress = to;
        }
    }

    /// Called before a snapshot replaces the state.
    pub(crate) fn lose_all(&self) {
        #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
        for progress in self.expected.lock().values_mut() {
            if let Progress::Open(_) = progress {
                *progress = Progress::Settled(Verdict::Lost);
            }
        }
    }
}

impl Expectation<'_> {
    /// Takes the verdict; `None`: no entry that is applied here has executed the request.
    pub fn verdict(&self) -> Option<Verdict> {
        match self.receipts.expected.lock().get_mut(&self.receipt.id.number)? {
            Progress::Open(_) => None,
            Progress::Settled(verdict) => Some(std::mem::replace(verdict, Verdict::Lost)),
        }
    }
}

impl Drop for Expectation<'_> {
    fn drop(&mut self) {
        self.receipts.expected.lock().remove(&self.receipt.id.number);
    }
}
