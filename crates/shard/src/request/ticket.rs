//! The client's side of a wait: the mark on its segment, and the ticket by which other threads see
//! that it is blocked and end the wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use keyspace::{Block, Run};
use parking_lot::Mutex;
use resp::Reply;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// Reply to a client that CLIENT UNBLOCK ERROR unblocked.
const UNBLOCKED_BY_CLIENT: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// Clients wait for the reply of a blocking command for its timeout and a margin: Sidekiq's is three seconds.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// How the only command of a request may block.
#[derive(Clone)]
pub struct Blocking {
    /// Shared with the client's connection.
    pub ticket: Arc<Ticket>,
    /// When the wait times out; `None`: never.
    pub deadline: Option<Instant>,
    /// How the command blocks.
    pub block: &'static Block,
}

impl Blocking {
    /// For a command that blocks for up to `timeout_ms` from now; 0: without limit.
    pub fn new(ticket: Arc<Ticket>, block: &'static Block, timeout_ms: u64) -> Blocking {
        let timeout = (timeout_ms > 0).then_some(Duration::from_millis(timeout_ms));
        // A time past the clock's range means without limit too.
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Blocking { ticket, deadline, block }
    }

    /// Milliseconds until the deadline, at least one; 0: no deadline.
    pub fn left_ms(&self) -> u64 {
        let Some(deadline) = self.deadline else { return 0 };
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        u64::try_from(left).unwrap_or(u64::MAX).max(1)
    }

    /// Whether its timeout passed so long ago that its client may have stopped reading. Sidekiq does, and leaves
    /// the connection open.
    pub fn is_overdue(&self) -> bool {
        self.overdue_at().is_some_and(|at| Instant::now() > at)
    }

    /// When that is.
    pub fn overdue_at(&self) -> Option<Instant> {
        self.deadline?.checked_add(OVERDUE_AFTER)
    }

    /// Whether the command may change data. If so, it is not retried after an unknown outcome.
    pub fn writes(&self) -> bool {
        matches!(self.block.run, Run::Write(_))
    }
}

/// Why a wait ends before the command is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Ending {
    /// The client disconnected.
    Gone = 1,
    /// The timeout passed, or CLIENT UNBLOCK TIMEOUT.
    TimedOut = 2,
    /// CLIENT UNBLOCK ERROR.
    Unblocked = 3,
    /// The node is stopping. The client is redirected or disconnected, as by Redis: an error says no
    /// more than a closed connection, and some workers exit over it.
    Stopping = 4,
}

impl Ending {
    fn from_number(number: u8) -> Option<Ending> {
        let all = [Ending::Gone, Ending::TimedOut, Ending::Unblocked, Ending::Stopping];
        all.into_iter().find(|ending| *ending as u8 == number)
    }

    /// The reply to the client; `None`: there is nobody to reply to.
    pub fn reply(self) -> Option<Reply<'static>> {
        match self {
            Ending::Gone | Ending::Stopping => None,
            Ending::TimedOut => Some(Reply::NullArray),
            Ending::Unblocked => Some(Reply::error(UNBLOCKED_BY_CLIENT)),
        }
    }
}

/// Notifies another node that a request of one of its clients is blocked here.
#[derive(Debug)]
pub struct BlockedNote {
    /// The record to run from now on if it replaces the original command; else empty.
    pub later: Bytes,
}

/// One client's wait, wherever its segment is: in a batch, blocked here, or at another node.
///
/// An ending is set once and stays. Each holder of the segment checks it before going on, so it
/// takes effect wherever the segment is.
#[derive(Debug)]
pub struct Ticket {
    /// Unique in this process.
    pub id: u64,
    /// The waiter of the blocked segment; 0: it is not blocked here. Changed under the registry's
    /// lock.
    pub(crate) waiter: AtomicU64,
    /// Whether the segment is blocked, here or at the leader.
    blocked: AtomicBool,
    /// A total that includes this ticket while it is blocked. `blocked` changes under this lock.
    counted_in: Mutex<Option<Arc<AtomicU64>>>,
    /// Whether it was blocked at any time since the last call of [`Ticket::take_was_blocked`].
    was_blocked: AtomicBool,
    /// An [`Ending`], or 0.
    ending: AtomicU8,
    /// The client sends nothing more, but may still read a reply: its command is executed, but does
    /// not block.
    must_not_block: AtomicBool,
    /// Sent once, when the segment blocks here.
    note: Mutex<Option<oneshot::Sender<BlockedNote>>>,
    /// For a wait over several shards, which no registry ends.
    ended: Notify,
}

impl Ticket {
    /// A ticket; `note` is sent when its segment blocks here, and dropped with the ticket.
    pub(crate) fn new(id: u64, note: Option<oneshot::Sender<BlockedNote>>) -> Arc<Ticket> {
        Arc::new(Ticket {
            id,
            waiter: AtomicU64::new(0),
            blocked: AtomicBool::new(false),
            counted_in: Mutex::new(None),
            was_blocked: AtomicBool::new(false),
            ending: AtomicU8::new(0),
            must_not_block: AtomicBool::new(false),
            note: Mutex::new(note),
            ended: Notify::new(),
        })
    }

    /// Whether the client is blocked: its command was executed and found nothing.
    pub fn is_blocked(&self) -> bool {
        self.blocked.load(Ordering::Acquire)
    }

    /// Notes whether the segment is blocked, here or at the leader.
    pub fn set_blocked(&self, blocked: bool) {
        let total = self.counted_in.lock();
        match (self.blocked.swap(blocked, Ordering::AcqRel), blocked, &*total) {
            (false, true, Some(total)) => _ = total.fetch_add(1, Ordering::Relaxed),
            (true, false, Some(total)) => _ = total.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        if blocked {
            self.was_blocked.store(true, Ordering::Release);
        }
    }

    /// From now on this total, instead of the previous one, includes the ticket while it is blocked.
    pub fn count_in(&self, total: Option<Arc<AtomicU64>>) {
        let mut counted_in = self.counted_in.lock();
        if self.is_blocked() {
            total.iter().for_each(|total| _ = total.fetch_add(1, Ordering::Relaxed));
            counted_in.iter().for_each(|total| _ = total.fetch_sub(1, Ordering::Relaxed));
        }
        *counted_in = total;
    }

    /// Whether the segment was blocked at any time since the last call.
    pub fn take_was_blocked(&self) -> bool {
        self.was_blocked.swap(false, Ordering::AcqRel)
    }

    /// Why the wait has to end, if it has to.
    pub fn ending(&self) -> Option<Ending> {
        Ending::from_number(self.ending.load(Ordering::Acquire))
    }

    /// Asks for the wait to end. The first reason stays, except that [`Ending::Gone`] replaces it.
    pub fn end(&self, ending: Ending) {
        let free =
            self.ending.compare_exchange(0, ending as u8, Ordering::AcqRel, Ordering::Acquire);
        if free.is_err() && ending == Ending::Gone {
            self.ending.store(ending as u8, Ordering::Release);
        }
        self.ended.notify_one();
    }

    /// Resolves when the wait has to end.
    pub async fn until_ended(&self) {
        self.ended.notified().await;
    }

    /// Called when the segment blocks: ends the wait if [`Ticket::forbid_blocking`] was called
    /// before. Returns whether it did.
    pub fn end_if_forbidden(&self) -> bool {
        let is_forbidden = self.must_not_block.load(Ordering::Acquire);
        if is_forbidden {
            self.end(Ending::Gone);
        }
        is_forbidden
    }

    /// From now on, the segment does not block. It may be blocked already.
    pub(crate) fn forbid_blocking(&self) {
        self.must_not_block.store(true, Ordering::Release);
    }

    /// Notifies the other node, if there is one, that the segment is blocked here.
    pub(crate) fn notify_blocked(&self, note: impl FnOnce() -> BlockedNote) {
        if let Some(sender) = self.note.lock().take() {
            // An error means that the link broke, which also ends this wait.
            let _ = sender.send(note());
        }
    }
}
