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
//! receipt unnoticed. A snapshot can. It has the replies to requests with a lane (`witness`); of the others, it is
//! never said afterwards that they were not executed.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::entry::RequestId;
use parking_lot::Mutex;
use resp::Protocol;

use crate::request::{Outcome, Receipt, Request, Response, Seen, Segment};

/// The forwarded requests in flight. Bounded, since a connection has at most one.
pub(crate) struct Receipts {
    boot: u64,
    last_number: AtomicU64,
    /// By number.
    expected: Mutex<HashMap<u64, Expected>>,
}

struct Expected {
    progress: Progress,
    lane: Option<u32>,
    /// A snapshot has replaced entries that may have executed it.
    may_be_missed: bool,
}

/// How far an expected request has come.
#[expect(clippy::large_enum_variant, reason = "nearly all requests are settled")]
enum Progress {
    /// No entry has executed it. The copy of its segment is absent while apply runs it.
    Open(Option<Box<Segment>>),
    Settled(Verdict),
}

/// What the log says about a request.
#[expect(clippy::large_enum_variant, reason = "nearly all verdicts have a response")]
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
    pub(crate) fn expect(
        &self,
        request: &Request,
        term: u64,
        lane: Option<u32>,
    ) -> Expectation<'_> {
        let id = self.next_id();
        let progress = Progress::Open(Some(Segment::of(request.without_writes())));
        self.expected.lock().insert(id.number, Expected { progress, lane, may_be_missed: false });
        Expectation { receipts: self, receipt: Receipt { id, term, lane } }
    }

    /// A new id for a request of this process.
    pub(crate) fn next_id(&self) -> RequestId {
        RequestId { boot: self.boot, number: self.last_number.fetch_add(1, Ordering::Relaxed) + 1 }
    }

    /// The client of an expected request, or 0.
    pub(crate) fn client(&self, number: u64) -> u64 {
        match self.expected.lock().get(&number).map(|it| &it.progress) {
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
        match &self.expected.lock().get(&number)?.progress {
            Progress::Open(Some(segment)) if !segment.request.is_silent() => {
                Some(segment.request.protocol)
            }
            _ => None,
        }
    }

    /// Lends an expected request's segment to apply, which then calls [`Receipts::reopen`] or [`Receipts::settle`].
    pub(crate) fn take(&self, number: u64) -> Option<Box<Segment>> {
        match &mut self.expected.lock().get_mut(&number)?.progress {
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
        if let Some(Expected { progress: progress @ Progress::Open(_), .. }) =
            self.expected.lock().get_mut(&number)
        {
            *progress = to;
        }
    }

    /// Called before a snapshot replaces the state.
    pub(crate) fn begin_restoring(&self) {
        self.expected.lock().values_mut().for_each(|expected| expected.may_be_missed = true);
    }

    /// Settles the requests whose replies have come with a snapshot of the entries up to `index`. `kept` finds them by
    /// request and lane.
    pub(crate) fn restored(&self, index: u64, kept: impl Fn(RequestId, u32) -> Option<Response>) {
        #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
        for (&number, Expected { progress, lane, .. }) in self.expected.lock().iter_mut() {
            let id = RequestId { boot: self.boot, number };
            if let (Progress::Open(_), &mut Some(lane)) = (&*progress, lane)
                && let Some(response) = kept(id, lane)
            {
                let seen = Seen::Through(Reverse(0));
                let response = Response { outcome: Outcome::Done, index, seen, ..response };
                *progress = Progress::Settled(Verdict::Executed(response));
            }
        }
    }
}

impl Expectation<'_> {
    /// Takes the verdict; `None`: it is too early to tell. `is_too_late`: before this call, every entry that could
    /// execute the request was applied here.
    pub fn verdict(&self, is_too_late: bool) -> Option<Verdict> {
        let mut all = self.receipts.expected.lock();
        let expected = all.get_mut(&self.receipt.id.number)?;
        match &mut expected.progress {
            Progress::Open(_) if !is_too_late => None,
            Progress::Open(_) if expected.may_be_missed => Some(Verdict::Lost),
            Progress::Open(_) => Some(Verdict::Never),
            Progress::Settled(verdict) => Some(std::mem::replace(verdict, Verdict::Lost)),
        }
    }
}

impl Drop for Expectation<'_> {
    fn drop(&mut self) {
        self.receipts.expected.lock().remove(&self.receipt.id.number);
    }
}
