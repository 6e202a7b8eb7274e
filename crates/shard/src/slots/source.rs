//! Turns pinned slots into the bodies of chunks (`staging`).

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use base::level;
use bytes::{Buf, Bytes};
use cluster::migration::SlotSet;
use keyspace::{Keyspace, Pin, UnitId};

use super::staging::{part_body, piece_body, put_unit, units_body};

/// A part is cut into pieces only if it has the bytes of this many chunks, because of one long element.
const UNCUT_CHUNKS_MAX: usize = 4;

/// Pinned slots, in the form that the targets understand.
pub(super) enum Source {
    Parts(Parts),
    /// Below feature level 4.
    Units(Units),
}

impl Source {
    pub(super) fn pin(keyspace: &Arc<Keyspace>, slots: &SlotSet) -> Source {
        let pin = keyspace.pin_slots(&slots.iter().collect::<Vec<u16>>());
        match keyspace.level() >= level::INCARNATIONS {
            true => Source::Parts(Parts { pin: Some(pin), writer: None, part: Bytes::new() }),
            false => Source::Units(Units { pin, unit: None }),
        }
    }

    /// The next body, of about `bytes_max`; `None`: there is no other.
    pub(super) fn next_chunk(&mut self, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        match self {
            Source::Parts(parts) => parts.next_chunk(bytes_max.max(1)),
            Source::Units(units) => Ok(units.next_chunk(bytes_max.max(1))),
        }
    }
}

/// Slots in parts. A thread keeps the position within a large value, and runs only while a part is asked for.
pub(super) struct Parts {
    /// Until the thread has it.
    pin: Option<Pin>,
    writer: Option<Writer>,
    /// What was not sent of the last part.
    part: Bytes,
}

struct Writer {
    requests: SyncSender<()>,
    /// `None` follows the last one.
    parts: Receiver<Option<Vec<u8>>>,
}

impl Writer {
    fn start(pin: Pin, part_bytes: usize) -> io::Result<Writer> {
        let ((requests, requested), (sender, parts)) = (sync_channel(1), sync_channel(1));
        std::thread::Builder::new().name("export".into()).spawn(move || {
            let is_wanted = || requested.recv().is_ok();
            if is_wanted() {
                pin.write_parts(part_bytes, &mut |part| {
                    sender.send(Some(part)).is_ok() && is_wanted()
                });
                // An error means that the export has ended.
                let _ = sender.send(None);
            }
        })?;
        Ok(Writer { requests, parts })
    }

    fn next_part(&self) -> Option<Option<Vec<u8>>> {
        self.requests.send(()).ok()?;
        self.parts.recv().ok()
    }
}

impl Parts {
    fn next_chunk(&mut self, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        if let Some(pin) = self.pin.take() {
            self.writer = Some(Writer::start(pin, bytes_max)?);
        }
        if self.part.is_empty() {
            let next = self.writer.as_ref().and_then(Writer::next_part);
            let next =
                next.ok_or_else(|| io::Error::other("the thread that reads its slots has ended"))?;
            let Some(part) = next else { return Ok(None) };
            self.part = part.into();
        }
        let len = self.part.len().min(UNCUT_CHUNKS_MAX * bytes_max);
        let body = part_body(len == self.part.len(), &self.part[..len]);
        self.part.advance(len);
        Ok(Some(body))
    }
}

/// Slots as in a checkpoint. Each is encoded at once.
pub(super) struct Units {
    pin: Pin,
    /// The unit being sent, and the offset up to which it was sent.
    unit: Option<(UnitId, Vec<u8>, usize)>,
}

impl Units {
    /// Whole slots, as many as fit; a slot that does not fit alone is cut into pieces.
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut units = Vec::new();
        loop {
            if self.unit.is_none() {
                self.unit = self.pin.next_unit().map(|(unit, bytes)| (unit, bytes, 0));
            }
            let Some((unit, bytes, from)) = &mut self.unit else { break };
            if *from == 0 && units.len() + bytes.len() <= bytes_max {
                put_unit(&mut units, *unit, bytes);
                self.unit = None;
                continue;
            }
            if !units.is_empty() {
                break;
            }
            let to = bytes.len().min(*from + bytes_max);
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
