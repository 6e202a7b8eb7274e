//! What other tasks send to the proposer.
//!
//! Bounded: a connection has at most one segment under way, and the sender of an event waits for its answer, or sends
//! one for an entry.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use cluster::migration::SlotSet;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use transaction::Scope;

use super::HeldWrites;
use super::queue::Queue;
use crate::request::{Receipt, Segment};

/// What the proposer has to know at once. The methods of `Batcher` say more.
pub(super) enum Event {
    /// Writes to these slots are to wait. `is_quiet` is told when the earlier ones have come back.
    Hold { slots: Box<SlotSet>, held: oneshot::Sender<HeldWrites>, is_quiet: oneshot::Sender<()> },
    /// Such a hold has ended.
    Released,
    /// A transaction across shards has locked these keys.
    Locked { scope: Scope, answer: oneshot::Sender<Option<u64>> },
    /// Another node's request must not run any more.
    Revoke { receipt: Receipt, answer: oneshot::Sender<bool> },
    /// No batch may follow those in flight.
    Drain,
    /// A script has run for so long that the segments behind it are refused.
    Busy,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Inbox(Mutex<Mail>);

#[derive(Default)]
struct Mail {
    segments: Vec<Box<Segment>>,
    events: Vec<Event>,
    /// There may be work without a segment, such as evictions.
    is_nudged: bool,
    /// See [`Inbox::arrived`].
    wanted: Option<usize>,
    proposer: Option<Waker>,
}

impl Mail {
    fn is_due(&self) -> bool {
        let has_work = |wanted| self.is_nudged || self.segments.len() >= wanted;
        !self.events.is_empty() || self.wanted.is_some_and(has_work)
    }
}

impl Inbox {
    pub(super) fn add(&self, segments: impl IntoIterator<Item = Box<Segment>>) {
        self.change(|mail| mail.segments.extend(segments));
    }

    pub(super) fn nudge(&self) {
        self.change(|mail| mail.is_nudged = true);
    }

    pub(super) fn send(&self, event: Event) {
        self.change(|mail| mail.events.push(event));
    }

    fn change(&self, change: impl FnOnce(&mut Mail)) {
        let mut mail = self.0.lock();
        change(&mut mail);
        let proposer = if mail.is_due() { mail.proposer.take() } else { None };
        drop(mail);
        proposer.into_iter().for_each(Waker::wake);
    }

    /// Waits for an event and, unless `wanted` is `None`, for a nudge or that many segments.
    pub(super) async fn arrived(&self, wanted: Option<usize>) {
        poll_fn(|context| {
            let mut mail = self.0.lock();
            mail.wanted = wanted;
            if !mail.is_due() {
                mail.proposer = Some(context.waker().clone());
                return Poll::Pending;
            }
            mail.is_nudged &= wanted.is_none();
            Poll::Ready(())
        })
        .await;
    }

    /// Moves the segments to the queue, and returns the events.
    pub(super) fn take(&self, queue: &mut Queue) -> Vec<Event> {
        let mut mail = self.0.lock();
        queue.extend(mail.segments.drain(..));
        std::mem::take(&mut mail.events)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_what_the_proposer_waits_for_wakes_it() {
        let (inbox, mut queue) = (Inbox::default(), Queue::default());
        let is_due = |wanted| inbox.arrived(wanted).now_or_never().is_some();
        inbox.add([Box::default(), Box::default()]);
        assert_eq!([None, Some(3), Some(2)].map(is_due), [false, false, true]);
        inbox.nudge();
        assert_eq!(
            [None, Some(3), Some(3)].map(is_due),
            [false, true, false],
            "a nudge counts once"
        );
        inbox.send(Event::Drain);
        assert!(is_due(None));
        assert_eq!((inbox.take(&mut queue).len(), queue.len()), (1, 2));
        assert!(!is_due(Some(1)));
    }
}
