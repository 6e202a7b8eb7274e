//! Returns finished segments to whoever waits for them: a connection, another node, or a task.
//!
//! Waking a task on another thread's runtime costs a system call. So apply puts finished segments
//! into the inbox of the connection's I/O thread, with one lock and one wake-up per thread and
//! entry.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};

use super::{Hangups, Segment};

/// Who receives a finished segment.
pub enum SegmentReceiver {
    /// A connection on an I/O thread.
    Connection {
        /// Its thread's inbox.
        inbox: Arc<Inbox>,
        /// The connection's index there.
        index: usize,
    },
    /// Another node, on behalf of one of its clients.
    Request {
        /// Takes the segment back.
        answer: oneshot::Sender<Box<Segment>>,
        /// Disconnected clients among the stream's requests.
        hangups: Arc<Hangups>,
        /// The request's id on the stream.
        id: u64,
    },
    /// A task on any runtime.
    Task(oneshot::Sender<Box<Segment>>),
}

impl SegmentReceiver {
    /// Whether the segment may be executed: its client was connected a moment ago. If not, the
    /// segment is returned to its sender, which can check again.
    pub fn is_connected(&self, now: Duration) -> bool {
        match self {
            SegmentReceiver::Connection { inbox, index } => {
                inbox.hangups.is_connected(*index as u64, now)
            }
            SegmentReceiver::Request { hangups, id, .. } => hangups.is_connected(*id, now),
            SegmentReceiver::Task(_) => true,
        }
    }

    /// Whether its client is known to have disconnected. A task may leave a write to itself.
    pub fn has_hung_up(&self, only_reads: bool) -> bool {
        match self {
            SegmentReceiver::Connection { inbox, index } => inbox.hangups.contains(*index as u64),
            SegmentReceiver::Request { hangups, id, .. } => hangups.contains(*id),
            SegmentReceiver::Task(answer) => only_reads && answer.is_closed(),
        }
    }

    /// Its client, for another thread than the one that has the segment.
    pub(crate) fn caller(&self) -> Option<Caller> {
        match self {
            SegmentReceiver::Connection { inbox, index } => {
                Some(Caller::Here(inbox.clone(), *index))
            }
            SegmentReceiver::Request { hangups, id, .. } => {
                Some(Caller::Elsewhere(hangups.clone(), *id))
            }
            SegmentReceiver::Task(_) => None,
        }
    }
}

/// The client of a segment that has not been delivered yet.
pub(crate) enum Caller {
    Here(Arc<Inbox>, usize),
    Elsewhere(Arc<Hangups>, u64),
}

impl Caller {
    pub(crate) fn has_hung_up(&self) -> bool {
        match self {
            Caller::Here(inbox, index) => inbox.hangups.contains(*index as u64),
            Caller::Elsewhere(hangups, id) => hangups.contains(*id),
        }
    }
}

/// Finished segments for one I/O thread.
#[derive(Default)]
pub struct Inbox {
    finished: Mutex<Vec<(usize, Box<Segment>)>>,
    arrived: Notify,
    /// Its disconnected clients, by index.
    pub hangups: Hangups,
}

impl Inbox {
    /// Waits for finished segments, and swaps them with `taken`, which is empty.
    pub async fn take(&self, taken: &mut Vec<(usize, Box<Segment>)>) {
        self.arrived.notified().await;
        std::mem::swap(taken, &mut *self.finished.lock());
    }
}

/// Collects finished segments, so that each thread is woken only once.
#[derive(Default)]
pub(crate) struct Deliveries(SmallVec<[Box<Segment>; 4]>);

impl Deliveries {
    /// Adds a segment. Its receiver gets it at [`Deliveries::flush`].
    pub(crate) fn deliver(&mut self, segment: Box<Segment>) {
        self.0.push(segment);
    }

    /// Returns the segments to their receivers.
    pub(crate) fn flush(&mut self) {
        // There are few, so a list is enough.
        let mut inboxes = SmallVec::<[Arc<Inbox>; 4]>::new();
        for mut segment in self.0.drain(..) {
            match segment.return_to.take() {
                Some(SegmentReceiver::Connection { inbox, index }) => {
                    inbox.finished.lock().push((index, segment));
                    if !inboxes.iter().any(|known| Arc::ptr_eq(known, &inbox)) {
                        inboxes.push(inbox);
                    }
                }
                // An error means that the forwarding node or the task is gone.
                Some(SegmentReceiver::Request { answer, .. } | SegmentReceiver::Task(answer)) => {
                    drop(answer.send(segment));
                }
                None => {}
            }
        }
        inboxes.iter().for_each(|inbox| inbox.arrived.notify_one());
    }
}
