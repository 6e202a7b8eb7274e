//! Outgoing slots, sent in chunks by the process that proposed the export: first their state at one log index,
//! then the writes since, in order.
//!
//! An export is not replicated. It is lost, and its attempt fails, when leadership changes or when the target
//! cannot keep up with the writes.

use std::collections::VecDeque;

use cluster::migration::{MoveId, SlotSet};
use keyspace::{Pin, UnitId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::staging::{piece_body, put_unit, records_body, units_body};

/// Limit of captured writes that the target has not taken yet. Writes must be throttled long before.
const CAPTURED_BYTES_MAX: usize = 256 << 20;

/// See the module's documentation.
pub(crate) struct Export {
    id: MoveId,
    /// The pinned state. Its lock is held while a slot is encoded, so apply must not need it.
    pinned: Mutex<Pinned>,
    captured: Mutex<Captured>,
    changed: Notify,
}

#[derive(Default)]
struct Pinned {
    pin: Option<Pin>,
    /// The unit being sent, and the offset up to which it was sent.
    unit: Option<(UnitId, Vec<u8>, usize)>,
}

#[derive(Default)]
struct Captured {
    /// The term and the slots, once the export began.
    open: Option<(u64, SlotSet)>,
    records: VecDeque<Vec<u8>>,
    bytes: usize,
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

    /// The next chunk, of about `bytes_max` bytes; a single write may be longer. May encode a slot, which takes
    /// some milliseconds.
    pub(crate) fn next_chunk(&self, bytes_max: usize) -> Next {
        if self.is_lost() {
            return Next::Lost;
        }
        if let Some(chunk) = self.pinned.lock().next_chunk(bytes_max) {
            return Next::Chunk(chunk);
        }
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

    /// Whether the pinned state was sent, so that only writes are left.
    pub(crate) fn is_pin_done(&self) -> bool {
        let pinned = self.pinned.lock();
        let begun = self.captured.lock().open.is_some();
        begun && pinned.pin.is_none() && pinned.unit.is_none()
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
    pub(super) fn open(&self, term: u64, slots: SlotSet, pin: Pin) {
        self.pinned.lock().pin = Some(pin);
        self.captured.lock().open = Some((term, slots));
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
        let too_many = captured.bytes > CAPTURED_BYTES_MAX;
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

impl Pinned {
    /// Whole slots, as many as fit; a slot that does not fit alone is cut into pieces.
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut units = Vec::new();
        loop {
            if self.unit.is_none() {
                self.unit = self.pin.as_mut()?.next_unit().map(|(unit, bytes)| (unit, bytes, 0));
            }
            let Some((unit, bytes, from)) = &mut self.unit else {
                // Every slot was sent. Without the pin, writes stop copying what they change.
                self.pin = None;
                break;
            };
            if *from == 0 && units.len() + bytes.len() <= bytes_max {
                put_unit(&mut units, *unit, bytes);
                self.unit = None;
                continue;
            }
            if !units.is_empty() {
                break;
            }
            let to = bytes.len().min(*from + bytes_max.max(1));
            let is_last = to == bytes.len();
            let body = piece_body(*unit, is_last, &bytes[*from..to]);
            *from = to;
            if is_last {
                self.unit = None;
            }
            return Some(body);
        }
        (!units.is_empty()).then(|| units_body(&units))
    }
}
