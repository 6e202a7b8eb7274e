//! One file of the log: its header, and how its records are scanned.
//!
//! A file is written under another name, synced, and only then given its own, so a file named
//! `*.log` always has a whole header. The header says where the file before ends: every file but the
//! last is durable and checked up to exactly that byte, and only the last may have a torn tail.
//!
//! ```text
//!  0 magic [u8; 8]    12 format u32       24 oldest u64   40 previous end u64
//!  8 checksum u32     16 sequence u64     32 salt u32     48 version [u8; 16]
//! ```
//!
//! The version is that of the Ringfort that wrote the file, as text padded with zeros; format 1 has only
//! zeros. Magic, checksum, format and version keep their positions in every later format, so that an older
//! program can say which newer one it needs.

use std::io;

use super::LogError;
use super::record::{self, ALIGNMENT, Kind, Record, u32_at, u64_at};
use crate::checksum::crc32c;
use crate::disk::Disk;
use crate::error::{VERSION, newer_than_this};
use crate::legacy::log_format::FORMAT_1;

/// Bytes before the first record.
pub(super) const FILE_HEADER_BYTES: usize = 64;
const MAGIC: &[u8; 8] = b"RINGFLOG";
/// The format that this version writes: all records are our own.
pub(super) const FORMAT_2: u32 = 2;
/// The position of the version that wrote the file.
const VERSION_RANGE: std::ops::Range<usize> = 48..FILE_HEADER_BYTES;
const SUFFIX: &str = ".log";
/// A file that is being prepared for the log, or waits to be reused.
const SPARE_PREFIX: &str = "spare-";

/// What a file says about itself and its predecessors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) format: u32,
    pub(super) sequence: u64,
    /// No file below this one was needed when this one was begun.
    pub(super) oldest: u64,
    pub(super) salt: u32,
    /// Where the valid records of the file before end; 0 if there was none.
    pub(super) previous_end: u64,
}

impl FileHeader {
    pub(super) fn encode(&self) -> [u8; FILE_HEADER_BYTES] {
        let mut bytes = [0; FILE_HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[12..16].copy_from_slice(&self.format.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.oldest.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.salt.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.previous_end.to_le_bytes());
        for (target, byte) in bytes[VERSION_RANGE].iter_mut().zip(VERSION.bytes()) {
            *target = byte;
        }
        let checksum = crc32c(&bytes[12..]);
        bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// The header of the file with this number, from its first bytes.
    pub(super) fn decode(disk: &dyn Disk, data: &[u8], sequence: u64) -> Result<Self, LogError> {
        let path = || disk.path(&file_name(sequence));
        let corrupt =
            |what: &str| Err(LogError::Corrupt { path: path(), offset: 0, what: what.to_owned() });
        if data.len() < FILE_HEADER_BYTES {
            return corrupt("the file is shorter than a log file's header");
        }
        let data = &data[..FILE_HEADER_BYTES];
        if &data[..8] != MAGIC {
            return corrupt("this is not a log file");
        }
        if crc32c(&data[12..]) != u32_at(data, 8) {
            return corrupt("the log file's header is damaged");
        }
        let format = u32_at(data, 12);
        if format > FORMAT_2 {
            return Err(LogError::Newer { path: path(), version: written_by(data) });
        }
        if format < FORMAT_1 {
            return corrupt("there is no such format");
        }
        if u64_at(data, 16) != sequence {
            return corrupt("the log file's name and number differ");
        }
        Ok(Self {
            format,
            sequence,
            oldest: u64_at(data, 24),
            salt: u32_at(data, 32),
            previous_end: u64_at(data, 40),
        })
    }
}

/// The version that a file's header names.
fn written_by(data: &[u8]) -> String {
    let name = String::from_utf8_lossy(&data[VERSION_RANGE]);
    let name = name.trim_end_matches('\0');
    if name.is_empty() { newer_than_this() } else { name.to_owned() }
}

pub(super) fn fresh_salt() -> u32 {
    base::random::random_u64() as u32
}

pub(super) fn file_name(sequence: u64) -> String {
    format!("{sequence:016x}{SUFFIX}")
}

pub(super) fn spare_name(sequence: u64) -> String {
    format!("{SPARE_PREFIX}{sequence:016x}")
}

pub(super) fn is_spare(name: &str) -> bool {
    name.starts_with(SPARE_PREFIX)
}

/// The number in a log file's name; `None` for any other file.
pub(super) fn sequence_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// A file read into memory.
pub(super) struct Scanned {
    pub(super) header: FileHeader,
    pub(super) data: Vec<u8>,
    /// The offset after the last valid record.
    pub(super) end: usize,
    /// After the end there is data that was never known to be durable.
    pub(super) torn: bool,
}

/// Reads and checks a file. `end` is where it must end, if a later file says so; the last
/// one ends where its valid records do.
pub(super) fn scan(disk: &dyn Disk, sequence: u64, end: Option<u64>) -> Result<Scanned, LogError> {
    let name = file_name(sequence);
    let corrupt = |offset: usize, what: &str| LogError::Corrupt {
        path: disk.path(&name),
        offset: offset as u64,
        what: what.to_owned(),
    };
    let data = read_all(disk, &name, end.is_none())
        .map_err(|source| LogError::Io { path: disk.path(&name), source })?;
    let header = FileHeader::decode(disk, &data, sequence)?;
    let mut at = FILE_HEADER_BYTES;
    while end != Some(at as u64) {
        let rest = data.get(at..).unwrap_or_default();
        if let Some(record) = record::decode(rest, sequence, header.salt) {
            if record.header.kind == Kind::Newer {
                return Err(LogError::Newer { path: disk.path(&name), version: written_by(&data) });
            }
            at += record.bytes;
        } else if end.is_some() {
            return Err(corrupt(at, "a record is damaged in the middle of the log"));
        } else {
            break;
        }
    }
    let torn = end.is_none() && is_torn(&data, at, &header).map_err(|what| corrupt(at, what))?;
    Ok(Scanned { header, data, end: at, torn })
}

impl Scanned {
    /// Whether the file ends within a record. A copy that was interrupted does; a crash only amid a large write.
    pub(super) fn is_cut_short(&self) -> bool {
        let (rest, sequence) = (&self.data[self.end..], self.header.sequence);
        match rest.len() < record::HEADER_BYTES {
            true => rest.iter().any(|byte| *byte != 0),
            false => {
                record::claims_sequence(rest, sequence)
                    && record::checked_bytes(rest, sequence) == 0
            }
        }
    }

    /// The records with their offsets.
    pub(super) fn records(&self) -> impl Iterator<Item = (usize, Record<'_>)> {
        let mut at = FILE_HEADER_BYTES;
        std::iter::from_fn(move || {
            if at >= self.end {
                return None;
            }
            let record = record::decode(&self.data[at..], self.header.sequence, self.header.salt)
                .expect("the scan has verified every record up to the end");
            let offset = at;
            at += record.bytes;
            Some((offset, record))
        })
    }
}

/// Limits the bytes that are checked after the end to this many times the size of the file. In a reused
/// file there are values of clients, which may look like the beginning of a long record anywhere.
const CHECKS_MAX: usize = 16;

/// Looks for records after the first offset that has none. If one says that this offset was durable, there
/// is damage; otherwise a crash interrupted a write.
fn is_torn(data: &[u8], end: usize, header: &FileHeader) -> Result<bool, &'static str> {
    let mut torn = record::claims_sequence(data.get(end..).unwrap_or_default(), header.sequence);
    let mut at = end + ALIGNMENT;
    let mut checked = 0;
    while at + record::HEADER_BYTES <= data.len() {
        checked += record::checked_bytes(&data[at..], header.sequence);
        if checked > CHECKS_MAX * data.len() {
            // Treated as torn: the log continues in another file.
            return Ok(true);
        }
        match record::decode(&data[at..], header.sequence, header.salt) {
            Some(record) if record.synced > end as u64 => {
                return Err("a record is damaged that was durable before later ones were written");
            }
            Some(record) => {
                torn = true;
                at += record.bytes;
            }
            None => at += ALIGNMENT,
        }
    }
    Ok(torn)
}

pub(super) fn read_all(disk: &dyn Disk, name: &str, last: bool) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    if last {
        // What was found must be durable before anything is built on it: a process may have died
        // after writing and before syncing, and the machine may die after this one has answered.
        file.sync_data()?;
        file.uncache()?;
    }
    let mut data = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(&mut data, 0)?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_values_that_look_like_records_are_not_checked_for_ever() {
        let header =
            FileHeader { format: FORMAT_2, sequence: 9, oldest: 9, salt: 1, previous_end: 0 };
        // The file's number where a record has it, after a length of four megabytes.
        let mut claim = [0; 2 * ALIGNMENT];
        claim[4..8].copy_from_slice(&(4_u32 << 20).to_le_bytes());
        claim[8..16].copy_from_slice(&header.sequence.to_le_bytes());
        let data = claim.repeat((8 << 20) / claim.len());
        let begun = std::time::Instant::now();
        assert_eq!(is_torn(&data, FILE_HEADER_BYTES, &header), Ok(true));
        // Half a million places, with four megabytes to check at each.
        assert!(begun.elapsed() < std::time::Duration::from_secs(20), "{:?}", begun.elapsed());
    }
}
