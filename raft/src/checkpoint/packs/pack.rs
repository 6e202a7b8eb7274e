//! One pack: the units that one checkpoint wrote, in a file that never changes once it is closed.
//!
//! ```text
//! header       see `file`
//! units        for each its chunks, one after the other, and then where they are
//! ```
//! A chunk may be compressed (`compression`); then fewer bytes are stored than it has. At a unit's end
//! there are 16 bytes for each chunk: where it begins (u64), how many bytes are stored (u32) and a checksum
//! (u32, crc32c of group, pack, unit and number and of the stored bytes). So any chunk is found with one
//! more read, however many the unit has. The manifest says where each unit is.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::super::file::{HEADER_BYTES, Label, cannot};
use super::super::manifest::{ByteRange, CHUNK_BYTES, Unit};
use super::compression::{Compressor, decompress};
use crate::checksum::{crc32c, crc32c_append};
use crate::disk::{Disk, File};
use crate::{GroupId, StorageError, StorageResult, UnitId};

const MAGIC: [u8; 8] = *b"rf-pack\n";
const SUFFIX: &str = ".pack";
const ENTRY_BYTES: usize = 16;

/// How much is handed to the system in one call.
const BUFFER_BYTES_MAX: usize = 1024 * 1024;
/// How much is written between syncs: a larger one would delay the log's.
const UNSYNCED_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// A chunk as a pack has it.
pub(crate) struct StoredChunk {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_compressed: bool,
}

/// A pack that can be read. Its file is removed when no checkpoint uses it, and no manifest names it.
#[derive(Debug)]
pub(super) struct Pack {
    pub(super) group: GroupId,
    pub(super) number: u64,
    pub(super) disk: Arc<dyn Disk>,
    file: Arc<dyn File>,
    /// The bytes that this process wrote to it.
    pub(super) written: AtomicU64,
}

pub(super) fn name(group: GroupId, number: u64) -> String {
    format!("{group:08x}-{number:016x}{SUFFIX}")
}

/// Group and number of a pack's name; `None` for any other file.
pub(super) fn named(name: &str) -> Option<(GroupId, u64)> {
    let (group, number) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    let parsed = (u32::from_str_radix(group, 16).ok()?, u64::from_str_radix(number, 16).ok()?);
    (self::name(parsed.0, parsed.1) == name).then_some(parsed)
}

fn label(group: GroupId, number: u64) -> Label {
    Label { magic: MAGIC, group, number }
}

impl Pack {
    /// Opens a pack that a manifest names.
    pub(super) fn open(disk: &Arc<dyn Disk>, group: GroupId, number: u64) -> StorageResult<Pack> {
        let name = name(group, number);
        let missing = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => {
                let path = disk.path(&name);
                StorageError::Corrupt(format!(
                    "the checkpoint's file {} is missing",
                    path.display()
                ))
            }
            _ => cannot("open", &**disk, &name, error),
        };
        let pack = Pack {
            group,
            number,
            disk: Arc::clone(disk),
            file: disk.open(&name).map_err(missing)?,
            written: AtomicU64::new(0),
        };
        let mut header = [0; HEADER_BYTES];
        pack.read(&mut header, 0, || pack.damaged(0, "its header"))?;
        label(group, number).check(&**disk, &name, &header)?;
        Ok(pack)
    }

    pub(super) fn name(&self) -> String {
        name(self.group, self.number)
    }

    /// How many bytes its units have.
    pub(super) fn bytes(&self) -> StorageResult<u64> {
        let bytes = self.file.len();
        let bytes = bytes.map_err(|error| cannot("read", &*self.disk, &self.name(), error))?;
        Ok(bytes.saturating_sub(HEADER_BYTES as u64))
    }

    /// A chunk's bytes, checked.
    pub(super) fn chunk(&self, id: UnitId, unit: &Unit, number: u32) -> StorageResult<Vec<u8>> {
        let StoredChunk { bytes, is_compressed } = self.stored_chunk(id, unit, number)?;
        if !is_compressed {
            return Ok(bytes);
        }
        let chunk_bytes = chunk_bytes(unit, number);
        let chunk = decompress(&bytes, chunk_bytes).ok().filter(|chunk| chunk.len() == chunk_bytes);
        chunk.ok_or_else(|| self.damaged_chunk(id, unit, number))
    }

    /// A chunk as it is stored, checked.
    pub(super) fn stored_chunk(
        &self,
        id: UnitId,
        unit: &Unit,
        number: u32,
    ) -> StorageResult<StoredChunk> {
        let damaged = || self.damaged_chunk(id, unit, number);
        let mut entry = [0; ENTRY_BYTES];
        let behind = u64::from(unit.chunks.saturating_sub(number)) * ENTRY_BYTES as u64;
        let at = unit.range.offset.saturating_add(unit.range.bytes).saturating_sub(behind);
        self.read(&mut entry, at, damaged)?;
        let entry = Entry::decode(&entry);
        let chunk_bytes = chunk_bytes(unit, number);
        let begins = entry.offset.checked_sub(unit.range.offset);
        let ends = begins.map(|begins| begins.saturating_add(u64::from(entry.stored)));
        let is_inside = ends.is_some_and(|ends| ends <= unit.range.bytes);
        if !is_inside || entry.stored == 0 || entry.stored as usize > chunk_bytes {
            return Err(damaged());
        }
        let mut stored = vec![0; entry.stored as usize];
        self.read(&mut stored, entry.offset, damaged)?;
        if checksum(self.group, self.number, id, number, &stored) != entry.checksum {
            return Err(damaged());
        }
        Ok(StoredChunk { is_compressed: stored.len() < chunk_bytes, bytes: stored })
    }

    fn damaged_chunk(&self, id: UnitId, unit: &Unit, number: u32) -> StorageError {
        self.damaged(unit.range.offset, &format!("chunk {number} of unit {id}"))
    }

    /// A unit's bytes, checked chunk by chunk and as a whole.
    pub(super) fn unit(&self, id: UnitId, unit: &Unit) -> StorageResult<Vec<u8>> {
        let joined = unit.join(|number| self.chunk(id, unit, number))?;
        joined.ok_or_else(|| self.damaged(unit.range.offset, &format!("unit {id}")))
    }

    fn read(
        &self,
        buffer: &mut [u8],
        offset: u64,
        damaged: impl Fn() -> StorageError,
    ) -> StorageResult<()> {
        self.file.read_at(buffer, offset).map_err(|error| match error.kind() {
            // After the end: the file was cut off, or the offset is damaged.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidInput => damaged(),
            _ => cannot("read", &*self.disk, &self.name(), error),
        })
    }

    fn damaged(&self, offset: u64, which: &str) -> StorageError {
        let path = self.disk.path(&self.name());
        let path = path.display();
        StorageError::Corrupt(format!(
            "the checkpoint's {path} is corrupt at offset {offset}: {which}"
        ))
    }
}

/// Where a chunk is.
struct Entry {
    offset: u64,
    stored: u32,
    checksum: u32,
}

impl Entry {
    fn encode(&self) -> impl Iterator<Item = u8> + use<> {
        let rest = self.stored.to_le_bytes().into_iter().chain(self.checksum.to_le_bytes());
        self.offset.to_le_bytes().into_iter().chain(rest)
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Entry {
        let number = |at: usize| {
            u32::from_le_bytes(bytes[at..at + 4].try_into().expect("it has sixteen bytes"))
        };
        let offset = u64::from(number(0)) | u64::from(number(4)) << 32;
        Entry { offset, stored: number(8), checksum: number(12) }
    }
}

/// All chunks but the last are full.
fn chunk_bytes(unit: &Unit, number: u32) -> usize {
    let left = unit.bytes.saturating_sub(u64::from(number) * CHUNK_BYTES as u64);
    usize::try_from(left).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES))
}

fn checksum(group: GroupId, pack: u64, id: UnitId, number: u32, stored: &[u8]) -> u32 {
    let mut owner = [0; 20];
    owner[..4].copy_from_slice(&group.to_le_bytes());
    owner[4..12].copy_from_slice(&pack.to_le_bytes());
    owner[12..16].copy_from_slice(&id.to_le_bytes());
    owner[16..].copy_from_slice(&number.to_le_bytes());
    crc32c_append(crc32c(&owner), stored)
}

/// Writes one pack, from its beginning to its end.
pub(super) struct Writer {
    pack: Arc<Pack>,
    compressor: Compressor,
    buffer: Vec<u8>,
    /// The file offset of the buffer.
    offset: u64,
    synced: u64,
    /// The unit whose chunks are being written, and where it begins.
    unit: Option<(UnitId, u64)>,
    entries: Vec<Entry>,
}

impl Writer {
    pub(super) fn create(
        disk: &Arc<dyn Disk>,
        group: GroupId,
        number: u64,
    ) -> StorageResult<Writer> {
        let name = name(group, number);
        let cannot = |error| cannot("make", &**disk, &name, error);
        let compressor = Compressor::new().map_err(cannot)?;
        // Last, since nobody would remove the file if something else failed.
        let file = disk.create(&name).map_err(cannot)?;
        let pack = Pack { group, number, disk: Arc::clone(disk), file, written: AtomicU64::new(0) };
        Ok(Writer {
            pack: Arc::new(pack),
            compressor,
            buffer: label(group, number).header(),
            offset: 0,
            synced: 0,
            unit: None,
            entries: Vec::new(),
        })
    }

    pub(super) fn pack(&self) -> &Arc<Pack> {
        &self.pack
    }

    /// Writes the next chunk of a unit. All chunks of a unit follow each other.
    pub(super) fn put(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        let stored = self.compressor.compress(data).map_err(|error| self.cannot(error))?;
        self.put_stored(id, number, &stored)
    }

    /// The same for a chunk that is compressed already.
    pub(super) fn put_stored(
        &mut self,
        id: UnitId,
        number: u32,
        stored: &[u8],
    ) -> StorageResult<()> {
        let offset = self.offset + self.buffer.len() as u64;
        self.unit.get_or_insert((id, offset));
        self.buffer.extend_from_slice(stored);
        let checksum = checksum(self.pack.group, self.pack.number, id, number, stored);
        let stored = u32::try_from(stored.len()).expect("a chunk has at most 64 KiB");
        self.entries.push(Entry { offset, stored, checksum });
        if self.buffer.len() >= BUFFER_BYTES_MAX { self.write() } else { Ok(()) }
    }

    /// The unit whose chunks are being written.
    pub(super) fn unit(&self) -> Option<UnitId> {
        self.unit.map(|(id, _)| id)
    }

    /// Ends the unit. Returns its position.
    pub(super) fn end_unit(&mut self) -> Option<(UnitId, ByteRange)> {
        let (id, offset) = self.unit.take()?;
        self.buffer.extend(self.entries.drain(..).flat_map(|entry| entry.encode()));
        let end = self.offset + self.buffer.len() as u64;
        Some((id, ByteRange { offset, bytes: end - offset }))
    }

    fn write(&mut self) -> StorageResult<()> {
        let Pack { disk, file, written, .. } = &*self.pack;
        // Half of the margin is left to the log, but a small pack may be what frees the disk.
        let left = |margin: u64| self.offset.min(margin / 2) + self.buffer.len() as u64;
        let room = disk.volume().map_or(Ok(()), |volume| volume.expect_room(&disk.path(""), left));
        room.and_then(|()| file.write_at(&self.buffer, self.offset))
            .map_err(|error| self.cannot(error))?;
        self.offset += self.buffer.len() as u64;
        written.store(self.offset, Ordering::Relaxed);
        self.buffer.clear();
        if self.offset - self.synced < UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        self.sync()
    }

    fn sync(&mut self) -> StorageResult<()> {
        self.pack.file.sync_data().map_err(|error| self.cannot(error))?;
        self.synced = self.offset;
        Ok(())
    }

    /// Makes everything durable. Later reads come from the disk.
    pub(super) fn finish(mut self) -> StorageResult<Arc<Pack>> {
        assert!(self.unit.is_none(), "the last unit was ended");
        self.write()?;
        self.sync()?;
        self.pack.file.uncache().map_err(|error| self.cannot(error))?;
        Ok(self.pack)
    }

    fn cannot(&self, error: io::Error) -> StorageError {
        cannot("write", &*self.pack.disk, &self.pack.name(), error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_packs_are_taken_for_packs() {
        assert_eq!(named(&name(7, 0xabc)), Some((7, 0xabc)));
        for other in ["0000000000000007.log", "spare-0000000000000007", "7-7.pack", "identity"] {
            assert_eq!(named(other), None, "{other}");
        }
    }
}
