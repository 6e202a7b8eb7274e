//! The records of one large write, as every replica collects them from its log. From feature level 5 on.
//!
//! ```text
//! a part             PART_BYTE, id, length of all records, offset, bytes
//! a shortened entry  SHORTENED_BYTE, id, offset of the records, the entry without them
//! ```
//!
//! Numbers have eight bytes, the lowest first. A part at offset 0 replaces what was staged, and one that does not
//! continue it is ignored. The unit of a checkpoint is one part with all that has arrived.
//!
//! Invariant: the stage depends on the log alone, so all replicas execute a shortened entry, or all skip it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raft::{DURABLE_BIT, PAYLOAD_BYTES_MAX, UnitBytes, UnitId, Unreadable};

use crate::across::Flaw;

/// After the unit of the kept replies.
pub(crate) const STAGE_UNIT: UnitId = (1 << 24) + 3;

/// First bytes of entries, where those with commands have their version. A shortened one has the [`DURABLE_BIT`] of
/// the whole.
pub(crate) const PART_BYTE: u8 = 0x41;
const SHORTENED_BYTE: u8 = 0x42;

/// Free space on both sides of the records. As a rule the rest of their entry fits, and they are not copied again.
const MARGIN_BYTES: usize = 4096;

/// A checkpoint keeps apply waiting for as long as it takes to copy this much.
const PIECE_BYTES: usize = 256 << 10;

/// One replica's copy of the records that have arrived.
#[derive(Default)]
pub(crate) struct Stage(Mutex<Option<Records>>);

#[derive(Clone)]
struct Records {
    id: u64,
    /// Their length when all have arrived, and now.
    whole_len: usize,
    len: usize,
    /// They follow the margin. It only grows, so a checkpoint can share it.
    buffer: Arc<RwLock<Vec<u8>>>,
}

/// An entry whose largest segment has its records on the stage.
pub(crate) struct Shortened<'a> {
    id: u64,
    offset: usize,
    /// A valid entry, with the fence, the time and the other records.
    pub(crate) rest: &'a [u8],
}

/// The stage at one moment.
pub(crate) struct PinnedStage(Option<Records>);

fn header(first: u8, numbers: &[u64]) -> Vec<u8> {
    std::iter::once(first).chain(numbers.iter().flat_map(|it| it.to_le_bytes())).collect()
}

/// The numbers after the first byte, and the rest.
fn split<const N: usize>(payload: &[u8]) -> Result<([u64; N], &[u8]), Unreadable> {
    let (header, rest) = payload.split_at_checked(1 + 8 * N).ok_or("a part is cut short")?;
    let numbers = header[1..].as_chunks().0;
    Ok((std::array::from_fn(|at| u64::from_le_bytes(numbers[at])), rest))
}

/// The payload of a part. Without records, it clears the stage.
pub(crate) fn part(id: u64, records: &[u8], range: Range<usize>) -> Bytes {
    let header = header(PART_BYTE, &[id, records.len() as u64, range.start as u64]);
    [&header, &records[range]].concat().into()
}

/// An entry as far as it can be read without the stage.
pub(crate) fn without_parts(payload: &[u8]) -> &[u8] {
    Shortened::of(payload).ok().flatten().map_or(payload, |shortened| shortened.rest)
}

impl Shortened<'_> {
    /// `None`: the payload is of another kind.
    pub(crate) fn of(payload: &[u8]) -> Result<Option<Shortened<'_>>, Unreadable> {
        if payload.first().is_none_or(|first| first & !DURABLE_BIT != SHORTENED_BYTE) {
            return Ok(None);
        }
        match split(payload)? {
            ([id, offset], rest) if offset <= rest.len() as u64 => {
                Ok(Some(Shortened { id, offset: offset as usize, rest }))
            }
            _ => Err("staged records lie outside their entry".into()),
        }
    }
}

impl Stage {
    /// Applies a part.
    pub(crate) fn add(&self, payload: &[u8]) -> Result<(), Unreadable> {
        let ([id, whole_len, offset], bytes) = split(payload)?;
        if whole_len > PAYLOAD_BYTES_MAX as u64
            || offset.saturating_add(bytes.len() as u64) > whole_len
        {
            return Err("a part lies outside its records".into());
        }
        let (mut staged, whole_len) = (self.0.lock(), whole_len as usize);
        if offset == 0 {
            *staged = (whole_len > 0).then(|| Records::new(id, whole_len));
        }
        let is_next =
            |it: &&mut Records| (it.id, it.whole_len, it.len as u64) == (id, whole_len, offset);
        staged.as_mut().filter(is_next).into_iter().for_each(|records| records.append(bytes));
        Ok(())
    }

    /// Takes the records at `range` out of an entry, if they have all been staged with this id.
    pub(crate) fn shorten(&self, id: u64, payload: &[u8], range: Range<usize>) -> Option<Bytes> {
        self.0.lock().as_ref().filter(|it| it.is_whole(id) && it.len == range.len())?;
        let header = header(SHORTENED_BYTE | payload[0] & DURABLE_BIT, &[id, range.start as u64]);
        Some([&header, &payload[..range.start], &payload[range.end..]].concat().into())
    }

    /// Puts them back, which clears the stage. `None`: they are not there, since another leader has used it.
    pub(crate) fn complete(&self, entry: &Shortened<'_>) -> Option<Bytes> {
        let Records { buffer, .. } = self.0.lock().take_if(|it| it.is_whole(entry.id))?;
        let (head, tail) = entry.rest.split_at(entry.offset);
        let joined = |buffer: &[u8]| [head, &buffer[MARGIN_BYTES..], tail].concat().into();
        Some(match Arc::try_unwrap(buffer).map(RwLock::into_inner) {
            Ok(mut buffer) if head.len().max(tail.len()) <= MARGIN_BYTES => {
                let start = MARGIN_BYTES - head.len();
                buffer[start..MARGIN_BYTES].copy_from_slice(head);
                buffer.extend_from_slice(tail);
                Bytes::from(buffer).slice(start..)
            }
            Ok(buffer) => joined(&buffer),
            Err(pinned) => joined(&pinned.read()),
        })
    }

    /// How much has arrived.
    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().as_ref().map_or(0, |records| records.len)
    }

    /// Called between two entries.
    pub(crate) fn pin(&self) -> PinnedStage {
        PinnedStage(self.0.lock().clone().filter(|_| !Flaw::StageNotSaved.is_planted()))
    }

    /// Called before a checkpoint is loaded.
    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Loads the unit of a checkpoint.
    pub(crate) fn restore_unit(&self, bytes: UnitBytes<'_>) -> Result<(), Unreadable> {
        if bytes.len == 0 { Ok(()) } else { self.add(&bytes.join()?) }
    }
}

impl Records {
    fn new(id: u64, whole_len: usize) -> Records {
        let mut buffer = Vec::with_capacity(whole_len + 2 * MARGIN_BYTES);
        buffer.resize(MARGIN_BYTES, 0);
        Records { id, whole_len, len: 0, buffer: Arc::new(RwLock::new(buffer)) }
    }

    fn append(&mut self, bytes: &[u8]) {
        self.buffer.write().extend_from_slice(bytes);
        self.len += bytes.len();
    }

    fn is_whole(&self, id: u64) -> bool {
        self.id == id && self.len == self.whole_len
    }
}

impl PinnedStage {
    /// See [`raft::Pinned::write_unit`].
    pub(crate) fn write_unit(self, write: &mut dyn FnMut(UnitId, &[u8])) -> UnitId {
        let Some(Records { id, whole_len, len, buffer }) = self.0 else { return STAGE_UNIT };
        write(STAGE_UNIT, &header(PART_BYTE, &[id, whole_len as u64, 0]));
        for start in (0..len).step_by(PIECE_BYTES) {
            // A copy, since writing may wait for a disk.
            let piece = buffer.read()[MARGIN_BYTES..][start..len.min(start + PIECE_BYTES)].to_vec();
            write(STAGE_UNIT, &piece);
        }
        STAGE_UNIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: u64 = 7;
    const LEN: usize = 3 * PIECE_BYTES;

    fn records() -> Vec<u8> {
        (0..LEN).map(|at| (at % 251) as u8).collect()
    }

    fn add(stage: &Stage, id: u64, thirds: &[usize]) {
        let range = |third| third * LEN / 3..(third + 1) * LEN / 3;
        thirds.iter().for_each(|third| {
            stage.add(&part(id, &records(), range(*third))).expect("it is valid")
        });
    }

    /// An entry with so many bytes before the records, whole and shortened.
    fn entry(head_len: usize) -> (Vec<u8>, Bytes) {
        let (whole, leader) =
            ([vec![0x81; head_len], records(), vec![9; 16]].concat(), Stage::default());
        add(&leader, ID, &[0, 1, 2]);
        let shortened =
            leader.shorten(ID, &whole, head_len..head_len + LEN).expect("all are staged");
        (whole, shortened)
    }

    fn complete(stage: &Stage, shortened: &[u8]) -> Option<Bytes> {
        stage.complete(&Shortened::of(shortened).ok()??)
    }

    #[test]
    fn a_shortened_entry_is_completed_once_also_beside_a_checkpoint() {
        for (head_len, is_pinned) in [(34, false), (34, true), (MARGIN_BYTES + 1, false)] {
            let ((whole, shortened), stage) = (entry(head_len), Stage::default());
            assert_eq!(shortened[0] & DURABLE_BIT, DURABLE_BIT);
            assert_eq!(without_parts(&shortened).len(), head_len + 16);
            add(&stage, ID, &[0, 1, 2]);
            let _pin = is_pinned.then(|| stage.pin());
            assert!(complete(&stage, &shortened).unwrap() == whole);
            assert_eq!((complete(&stage, &shortened), stage.bytes()), (None, 0));
        }
    }

    #[test]
    fn nothing_is_completed_from_missing_or_foreign_parts() {
        let histories: [&[(u64, &[usize])]; 5] = [
            &[(ID, &[0, 1])],
            &[(ID, &[0, 2, 1])],
            &[(8, &[0, 1, 2])],
            &[(ID, &[0]), (8, &[1]), (ID, &[2])],
            &[(ID, &[0]), (8, &[0]), (ID, &[1, 2])],
        ];
        let (whole, shortened) = entry(34);
        for history in histories {
            let stage = Stage::default();
            history.iter().for_each(|(id, thirds)| add(&stage, *id, thirds));
            assert!(stage.shorten(ID, &whole, 34..34 + LEN).is_none(), "{history:?}");
            assert!(complete(&stage, &shortened).is_none(), "{history:?}");
            stage.add(&part(0, &[], 0..0)).unwrap();
            assert_eq!(stage.bytes(), 0);
        }
    }

    #[test]
    fn a_checkpoint_has_the_parts_that_had_arrived_at_its_moment() {
        let (whole, shortened) = entry(34);
        for arrived in 0..=3 {
            let (author, reader, mut unit) = (Stage::default(), Stage::default(), Vec::new());
            let (before, after) = [0, 1, 2].split_at(arrived);
            add(&author, ID, before);
            let pin = author.pin();
            add(&author, ID, after);
            pin.write_unit(&mut |_, piece| unit.extend_from_slice(piece));
            reader.restore_unit(unit.into()).unwrap();
            assert_eq!(reader.bytes(), arrived * LEN / 3);
            add(&reader, ID, after);
            assert!(complete(&reader, &shortened).unwrap() == whole);
        }
    }
}
