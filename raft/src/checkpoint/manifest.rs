//! What a checkpoint consists of, on disk and on the wire.

use std::collections::BTreeMap;

use crate::checksum::{crc32c, crc32c_append};
use crate::types::{LogId, StoredMembership};
use crate::wire::{self, Malformed};
use crate::{Level, StorageError, StorageResult, UnitId, pb};

/// The size of every chunk but a unit's last. Peers accept no other.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// Describes a checkpoint: its last entry, and where each unit is.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Manifest {
    /// The last entry it contains.
    pub(crate) last: Option<LogId>,
    /// The membership as of that entry.
    pub(crate) membership: StoredMembership,
    /// The group's feature level as of that entry.
    pub(crate) level: Level,
    /// Where each non-empty unit is.
    pub(crate) units: BTreeMap<UnitId, Unit>,
    /// The highest generation any checkpoint of the group used; the next takes one more.
    pub(crate) generation: u64,
}

/// A unit as stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unit {
    /// The number of its pack.
    pub(crate) generation: u64,
    /// How many chunks.
    pub(crate) chunks: u32,
    /// Bytes in all.
    pub(crate) bytes: u64,
    /// crc32c of all its bytes.
    pub(crate) checksum: u32,
    /// Where in its pack it is; peers do not learn that.
    pub(crate) range: ByteRange,
}

/// A part of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ByteRange {
    pub(super) offset: u64,
    pub(super) bytes: u64,
}

impl Unit {
    /// Adds the unit's next chunk to its size and checksum.
    pub(crate) fn append(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        let cut_short = !self.bytes.is_multiple_of(CHUNK_BYTES as u64);
        if number != self.chunks || cut_short || data.is_empty() || data.len() > CHUNK_BYTES {
            return Err(out_of_order(id, number));
        }
        self.chunks += 1;
        self.bytes += data.len() as u64;
        self.checksum = crc32c_append(self.checksum, data);
        Ok(())
    }

    /// The unit's chunks, each of which `chunk` has checked. The last is an error if together they are not what this
    /// describes.
    pub(crate) fn checked_chunks(
        self,
        id: UnitId,
        chunk: impl Fn(u32) -> StorageResult<Vec<u8>>,
    ) -> impl Iterator<Item = StorageResult<Vec<u8>>> {
        let (mut bytes, mut checksum) = (0, 0);
        (0..self.chunks).map(move |number| {
            let chunk = chunk(number)?;
            (bytes, checksum) = (bytes + chunk.len() as u64, crc32c_append(checksum, &chunk));
            match number + 1 < self.chunks || (bytes, checksum) == (self.bytes, self.checksum) {
                true => Ok(chunk),
                false => {
                    Err(StorageError::Corrupt(format!("unit {id} of the checkpoint is corrupt")))
                }
            }
        })
    }

    /// Joins the unit from its chunks, each of which was checked; `None`: together they are not what this
    /// describes.
    pub(crate) fn join(
        &self,
        chunk: impl Fn(u32) -> StorageResult<Vec<u8>>,
    ) -> StorageResult<Option<Vec<u8>>> {
        // The size is from a checked manifest, which says what we wrote.
        let mut bytes = Vec::with_capacity(usize::try_from(self.bytes).unwrap_or_default());
        for number in 0..self.chunks {
            bytes.extend_from_slice(&chunk(number)?);
        }
        let is_whole = bytes.len() as u64 == self.bytes && crc32c(&bytes) == self.checksum;
        Ok(is_whole.then_some(bytes))
    }
}

pub(super) fn out_of_order(id: UnitId, number: u32) -> StorageError {
    StorageError::Refused(format!("chunk {number} of unit {id} came out of order"))
}

impl Manifest {
    /// The chunks of all units.
    pub(crate) fn chunks(&self) -> u64 {
        self.units.values().map(|unit| u64::from(unit.chunks)).sum()
    }

    /// Equal for checkpoints with the same units, wherever they are stored.
    pub(crate) fn fingerprint(&self) -> u32 {
        let numbers = self
            .units
            .iter()
            .flat_map(|(id, unit)| [(*id).into(), unit.bytes, unit.checksum.into()]);
        numbers.fold(0, |checksum, number: u64| crc32c_append(checksum, &number.to_le_bytes()))
    }

    /// The message for disk or wire.
    pub(crate) fn encode(&self) -> pb::Manifest {
        let (membership_id, membership) = wire::stored_membership(&self.membership);
        let unit = |(id, unit): (&UnitId, &Unit)| pb::Unit {
            unit: *id,
            generation: unit.generation,
            chunks: unit.chunks,
            bytes: unit.bytes,
            checksum: unit.checksum,
        };
        pb::Manifest {
            last: self.last.as_ref().map(wire::log_id),
            membership_id,
            membership,
            units: self.units.iter().map(unit).collect(),
            generation: self.generation,
            level: self.level,
        }
    }

    /// The checked content of a message.
    pub(crate) fn decode(message: pb::Manifest) -> Result<Manifest, Malformed> {
        let mut units = BTreeMap::new();
        for unit in message.units {
            let chunks = unit.bytes.div_ceil(CHUNK_BYTES as u64);
            if unit.bytes == 0 || u64::from(unit.chunks) != chunks {
                return Err(Malformed("a unit whose size and chunks differ"));
            }
            if units.last_key_value().is_some_and(|(last, _)| *last >= unit.unit) {
                return Err(Malformed("units out of order"));
            }
            let stored = Unit {
                generation: unit.generation,
                chunks: unit.chunks,
                bytes: unit.bytes,
                checksum: unit.checksum,
                range: ByteRange::default(),
            };
            units.insert(unit.unit, stored);
        }
        Ok(Manifest {
            last: message.last.map(wire::read_log_id),
            membership: wire::read_stored_membership(message.membership_id, message.membership)?,
            units,
            generation: message.generation,
            level: message.level,
        })
    }
}
