//! Limits the appends that a follower has not answered.
//!
//! A follower takes a fixed number of appends for each sync, however few entries they have. If each entry were sent at
//! once, a slow disk would fall behind by minutes in the stream's buffers, and stop its shard for that long when the
//! majority needs it. Entries that wait for the window stay in the log, and are sent together.

use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;

use super::limits::APPENDS_UNANSWERED_MAX;

/// The appends in flight on one stream.
#[derive(Default)]
pub(super) struct AppendWindow {
    unanswered: AtomicU64,
    sender: AtomicWaker,
}

impl AppendWindow {
    /// Ready if another append may be sent.
    pub(super) fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        let has_room = || self.unanswered.load(Ordering::Acquire) < APPENDS_UNANSWERED_MAX;
        if !has_room() {
            self.sender.register(context.waker());
        }
        if has_room() { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(super) fn sent(&self) {
        self.unanswered.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn answered(&self) {
        if self.unanswered.fetch_sub(1, Ordering::AcqRel) == APPENDS_UNANSWERED_MAX {
            self.sender.wake();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unanswered.load(Ordering::Acquire) == 0
    }
}
