//! Appends that were sent to a peer and are not answered yet.
//!
//! openraft applies an answer to every request in flight that ends at or before the same entry, and counts
//! the leader's lease from the last of them. But a request that only carries the commit index ends where
//! the entries before it did: the answer to those entries proves nothing about it, and the peer may never
//! get it. The peer could vote for another leader while this one still relied on its lease. So an answer is
//! held back while such a request is in flight; that request's own answer follows at once. And no request
//! is sent after openraft was given an answer, until it asks for the next one.
//!
//! No request is sent either once openraft has dropped the answers. All its streams to a peer draw on the same entries,
//! so this one would take some from its successor, and the peer would lack them until the next write.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::LogId;

/// A peer that has not answered the oldest request for this long will not. If its disk hangs it may still
/// answer heartbeats, and openraft would keep all entries for it until the leader's disk is full.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// The entries at which requests end, in the order in which they were sent and are answered.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    ends: VecDeque<(Option<LogId>, Instant)>,
    /// openraft was given an answer, and has not asked for the next one.
    is_processing: bool,
    /// The sender waits for that.
    is_awaited: bool,
    /// openraft has dropped the answers.
    is_abandoned: bool,
    sender: Option<Waker>,
}

impl InFlight {
    /// Whether a request may be sent now. False: never again.
    pub(super) fn poll_send(&mut self, context: &Context<'_>) -> Poll<bool> {
        if !self.sender.as_ref().is_some_and(|sender| sender.will_wake(context.waker())) {
            self.sender = Some(context.waker().clone());
        }
        self.is_awaited = self.is_processing && !self.is_abandoned;
        if self.is_awaited { Poll::Pending } else { Poll::Ready(!self.is_abandoned) }
    }

    /// A request is sent that ends at `last`.
    pub(super) fn sent(&mut self, last: Option<LogId>, now: Instant) {
        self.ends.push_back((last, now));
    }

    /// Whether to treat the peer as unreachable.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.ends.front().is_some_and(|(_, sent)| now.duration_since(*sent) > ANSWER_TIMEOUT)
    }

    /// The oldest request was answered: the peer has everything up to `matched`. Returns whether to give
    /// openraft the answer.
    pub(super) fn answered(&mut self, matched: Option<LogId>) -> bool {
        self.ends.pop_front();
        self.is_processing = self.ends.front().is_none_or(|(next, _)| *next > matched);
        self.is_processing
    }

    /// openraft asks for the next answer, so it has processed the last one.
    pub(super) fn answer_processed(&mut self) {
        self.is_processing = false;
        if std::mem::take(&mut self.is_awaited) {
            self.sender.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// openraft has dropped the answers.
    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
        self.sender.iter().for_each(Waker::wake_by_ref);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CommittedLeaderId;

    #[test]
    fn an_answer_to_entries_does_not_count_for_the_request_behind_them() {
        let entry = |index| Some(LogId::new(CommittedLeaderId::new(1), index));
        let mut in_flight = InFlight::default();
        // Entries up to 5, two requests with only the commit index, entries up to 7.
        let now = Instant::now();
        for last in [5, 5, 5, 7] {
            in_flight.sent(entry(last), now);
        }
        assert!(!in_flight.answered(entry(5)));
        assert!(!in_flight.answered(entry(5)));
        assert!(in_flight.answered(entry(5)));
        assert!(in_flight.answered(entry(7)));
    }

    #[test]
    fn a_peer_that_does_not_answer_is_given_up() {
        let (mut in_flight, now) = (InFlight::default(), Instant::now());
        let late = now + 2 * ANSWER_TIMEOUT;
        assert!(!in_flight.is_overdue(late), "it was asked nothing");
        in_flight.sent(None, now);
        in_flight.sent(None, late);
        assert!(!in_flight.is_overdue(now + ANSWER_TIMEOUT));
        assert!(in_flight.is_overdue(late));
        in_flight.answered(None);
        assert!(!in_flight.is_overdue(late));
    }

    #[test]
    fn nothing_is_sent_while_an_answer_is_processed() {
        let mut in_flight = InFlight::default();
        let context = Context::from_waker(Waker::noop());
        in_flight.sent(None, Instant::now());
        assert!(in_flight.poll_send(&context).is_ready());
        assert!(in_flight.answered(None));
        assert!(in_flight.poll_send(&context).is_pending());
        in_flight.answer_processed();
        assert!(in_flight.poll_send(&context).is_ready());
    }

    #[test]
    fn a_stream_whose_answers_were_dropped_takes_no_more_entries() {
        let (mut in_flight, context) = (InFlight::default(), Context::from_waker(Waker::noop()));
        assert_eq!(in_flight.poll_send(&context), Poll::Ready(true));
        in_flight.sent(None, Instant::now());
        in_flight.answered(None);
        assert_eq!(in_flight.poll_send(&context), Poll::Pending);
        in_flight.abandon();
        assert_eq!(in_flight.poll_send(&context), Poll::Ready(false));
    }
}
