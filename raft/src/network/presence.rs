//! Which process answers at a peer's address. Only that one is heard under the peer's id: a copy of a node can call
//! from anywhere, but calls back reach its original. Decision 0043.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::pb::Reach;

/// Stands for no process; theirs are random numbers.
const NOBODY: u64 = 0;
/// Processes that are remembered besides the one that answers. A forgotten one is only checked again.
const CALLERS_MAX: usize = 16;

/// What is known of one peer.
#[derive(Default)]
pub(super) struct Presence {
    /// The process that answered last; atomic, since every append checks it.
    process: AtomicU64,
    callers: Mutex<Callers>,
    /// Asks for a call to the peer.
    pub(super) doubted: Notify,
}

#[derive(Default)]
struct Callers {
    /// They have called since the last call to the peer began.
    unchecked: Vec<u64>,
    /// Another process has answered after they had called.
    refuted: Vec<u64>,
    /// The last call to the peer failed.
    is_silent: bool,
}

impl Presence {
    /// The process that answered last.
    pub(super) fn process(&self) -> Option<u64> {
        Some(self.process.load(Ordering::SeqCst)).filter(|process| *process != NOBODY)
    }

    /// Judges a caller, and has the peer called if that would tell more.
    pub(super) fn reach(&self, caller: u64) -> Reach {
        if self.process() == Some(caller) {
            return Reach::Confirmed;
        }
        let mut callers = self.callers.lock();
        if !callers.unchecked.contains(&caller) && callers.unchecked.len() < CALLERS_MAX {
            callers.unchecked.push(caller);
        }
        self.doubted.notify_one();
        if callers.refuted.contains(&caller) { Reach::OtherProcess } else { Reach::Pending }
    }

    /// A call to the peer begins. Returns the callers that its answer decides about.
    pub(super) fn begin_call(&self) -> Vec<u64> {
        std::mem::take(&mut self.callers.lock().unchecked)
    }

    /// That call has ended, with the answer of this process or without any. Returns whether there is a new copy.
    pub(super) fn end_call(&self, mut earlier: Vec<u64>, answered: Option<u64>) -> bool {
        let mut callers = self.callers.lock();
        callers.is_silent = answered.is_none();
        let Some(process) = answered else { return false };
        let is_same = self.process.swap(process, Ordering::SeqCst) == process;
        earlier.retain(|caller| *caller != process && !callers.refuted.contains(caller));
        let is_news = is_same && !earlier.is_empty();
        callers.refuted.splice(..0, earlier);
        callers.refuted.truncate(CALLERS_MAX);
        is_news
    }

    /// Whether a process has called that was not checked yet.
    pub(super) fn has_callers(&self) -> bool {
        !self.callers.lock().unchecked.is_empty()
    }

    pub(super) fn is_silent(&self) -> bool {
        self.callers.lock().is_silent
    }

    /// Returns a check whether another process has taken the place of the current one, for streams.
    pub(super) fn replaced_since_now(
        self: Arc<Presence>,
    ) -> impl Fn() -> bool + Clone + Send + Sync {
        let before = self.process();
        move || before.is_some() && self.process() != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_to_a_later_call_shows_that_a_caller_is_a_copy() {
        let peer = Arc::new(Presence::default());
        let call = peer.begin_call();
        assert_eq!(peer.reach(2), Reach::Pending);
        peer.end_call(call, Some(1));
        assert_eq!(peer.reach(2), Reach::Pending, "process 1 may have died before 2 started");
        assert!(peer.end_call(peer.begin_call(), Some(1)));
        assert_eq!([peer.reach(1), peer.reach(2)], [Reach::Confirmed, Reach::OtherProcess]);
        let is_replaced = Arc::clone(&peer).replaced_since_now();
        peer.end_call(peer.begin_call(), None);
        assert!(!is_replaced());
        peer.end_call(peer.begin_call(), Some(2));
        assert!(is_replaced());
    }
}
