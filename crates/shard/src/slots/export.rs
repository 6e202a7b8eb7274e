//! Outgoing slots, sent in chunks by the process that proposed the export: first their state at one log index,
//! then the writes since, in order.
//!
//! An export is not replicated. It is lost, and its attempt fails, when leadership changes or when the target
//! cannot keep up with the writes.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster::migration::{MoveId, SlotSet};
use keyspace::Keyspace;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::source::Source;
use super::staging::records_body;

/// Limit of captured writes that the target has not taken yet: an eighth of the shard's data, which take longer to send
/// the more they are, but at least so many bytes. Writes must be throttled long before.
const CAPTURED_ONE_IN: usize = 8;
const CAPTURED_BYTES_MIN: usize = 256 << 20;

/// See the module's documentation.
pub(crate) struct Export {
    id: MoveId,
    /// The pinned state until it is sent. Its lock is held while a chunk is encoded, so apply must not need it.
    pinned: Mutex<Option<Source>>,
    captured: Mutex<Captured>,
    changed: Notify,
}

#[derive(Default)]
struct Captured {
    /// The term and the slots, once the export began.
    open: Option<(u64, SlotSet)>,
    records: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The size of the shard's data when the export began.
    data_bytes: usize,
    is_frozen: bool,
    is_lost: bool,
}

/// What there is to send.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// The body of the next chunk.
    Chunk(Vec<u8>),
    /// Nothing now. Final if the slots were frozen before the call.
    Empty,
    /// The export is lost: abort the attempt.
    Lost,
}

impl Export {
    pub(super) fn new(id: MoveId) -> Export {
        Export { id, pinned: Mutex::default(), captured: Mutex::default(), changed: Notify::new() }
    }

    /// The attempt's id.
    pub(crate) fn id(&self) -> MoveId {
        self.id
    }

    /// The next chunk, of about `bytes_max` bytes; a single write may be longer. Blocks while it is encoded.
    pub(crate) fn next_chunk(&self, bytes_max: usize) -> Next {
        if self.is_lost() {
            return Next::Lost;
        }
        let mut pinned = self.pinned.lock();
        match pinned.as_mut().map(|source| source.next_chunk(bytes_max)) {
            Some(Ok(Some(chunk))) => return Next::Chunk(chunk),
            Some(Err(error)) => {
                tracing::warn!("move {} is aborted: {error}", self.id);
                self.lose();
            }
            // Without the pin, writes stop copying what they change.
            Some(Ok(None)) => *pinned = None,
            None => {}
        }
        drop(pinned);
        let mut captured = self.captured.lock();
        if captured.is_lost {
            return Next::Lost;
        }
        let mut records = Vec::new();
        while let Some(next) = captured.records.front()
            && (records.is_empty() || records.len() + next.len() <= bytes_max)
        {
            records.extend_from_slice(next);
            captured.bytes -= next.len();
            captured.records.pop_front();
        }
        if records.is_empty() { Next::Empty } else { Next::Chunk(records_body(&records)) }
    }

    /// Bytes of captured writes that were not sent yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.captured.lock().bytes
    }

    /// The size of the shard's data when the export began.
    pub(crate) fn data_bytes(&self) -> usize {
        self.captured.lock().data_bytes
    }

    /// Whether the pinned state was sent, so that only writes are left.
    pub(crate) fn is_pin_done(&self) -> bool {
        let pinned = self.pinned.lock();
        let begun = self.captured.lock().open.is_some();
        begun && pinned.is_none()
    }

    /// Whether `Freeze` was applied: nothing is captured any more.
    pub(crate) fn is_frozen(&self) -> bool {
        self.captured.lock().is_frozen
    }

    /// Whether the attempt must be aborted.
    pub(crate) fn is_lost(&self) -> bool {
        self.captured.lock().is_lost
    }

    /// Waits until something was captured, frozen or lost since the last wait.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// `Export` was applied in `term`.
    pub(super) fn open(&self, term: u64, slots: SlotSet, keyspace: &Arc<Keyspace>) {
        *self.pinned.lock() = Some(Source::pin(keyspace, &slots));
        let mut captured = self.captured.lock();
        (captured.open, captured.data_bytes) = (Some((term, slots)), keyspace.data_bytes());
        drop(captured);
        self.changed.notify_one();
    }

    /// An entry of `term` is applied. The export is lost if it began in another term.
    pub(super) fn seen(&self, term: u64) {
        let other = |(open, _): &(u64, SlotSet)| *open != term;
        let lost = self.captured.lock().open.as_ref().is_some_and(other);
        if lost {
            self.lose();
        }
    }

    /// Whether the export captures writes now, and `is_about` holds for its slots.
    pub(super) fn wants(&self, is_about: &dyn Fn(&SlotSet) -> bool) -> bool {
        let captured = self.captured.lock();
        let about = captured.open.as_ref().is_some_and(|(_, slots)| is_about(slots));
        about && !captured.is_lost && !captured.is_frozen
    }

    /// Captures a write that was run.
    pub(super) fn capture(&self, record: &[u8]) {
        if record.is_empty() {
            return;
        }
        let mut captured = self.captured.lock();
        captured.bytes += record.len();
        captured.records.push_back(record.to_vec());
        let too_many =
            captured.bytes > CAPTURED_BYTES_MIN.max(captured.data_bytes / CAPTURED_ONE_IN);
        drop(captured);
        if too_many {
            tracing::warn!(
                "move {} is aborted: its slots are written faster than the target takes the writes",
                self.id
            );
            self.lose();
        }
        self.changed.notify_one();
    }

    pub(super) fn freeze(&self) {
        self.captured.lock().is_frozen = true;
        self.changed.notify_one();
    }

    pub(super) fn lose(&self) {
        let mut captured = self.captured.lock();
        captured.is_lost = true;
        captured.records = VecDeque::new();
        captured.bytes = 0;
        drop(captured);
        self.changed.notify_one();
    }
}
