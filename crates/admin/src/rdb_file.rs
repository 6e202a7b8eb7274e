//! Reads RDB files record by record, and checks them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use keyspace::slot::slot_of;
use keyspace::{RdbChecksum, RdbReader, RdbTarget, Record, digest_of};

use super::names::NameList;
use crate::error::{Error, Result};

/// Read from a file at once.
const READ_BYTES: usize = 1024 * 1024;

/// What a file contains.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) keys: u64,
    /// The highest database with a key in it.
    pub(super) database_max: u64,
    /// The slots with a key.
    pub(super) slots: BTreeSet<u16>,
    /// A digest of each function library.
    pub(super) libraries: BTreeSet<u64>,
    /// The changes that make its search indexes, each with its database.
    pub(super) indexes: Vec<(u8, Vec<Vec<u8>>)>,
    /// What cannot be loaded, and why.
    pub(super) unreadable: NameList,
    /// What is wrong with the file, and where.
    pub(super) damage: Option<String>,
    /// The version of the format, if it is newer than this program.
    pub(super) newer_version: Option<u16>,
    header: Vec<u8>,
}

impl Content {
    /// Whether the file has a header that a target can read.
    pub(super) fn is_for(&self, target: &str) -> bool {
        target.parse::<RdbTarget>().is_ok_and(|target| target.reads(&self.header))
    }
}

/// Reads a whole file.
pub(super) fn check(path: &Path) -> Result<Content> {
    let mut records = Records::open(path)?;
    let (mut content, mut last) = (Content::default(), None);
    while let Some(record) = records.next()? {
        match record {
            Record::Key { database, key, .. } => {
                content.keys += 1;
                content.database_max = content.database_max.max(database);
                content.slots.insert(slot_of(&key));
                last = Some(key);
            }
            Record::Skipped { what, why, .. } => content.unreadable.push(format!("{what}: {why}")),
            Record::Library(text) => drop(content.libraries.insert(digest_of(&text))),
            Record::Indexes(definitions) => {
                content.indexes.extend(definitions.changes());
                let databases = content.indexes.iter().map(|(database, _)| u64::from(*database));
                content.database_max = databases.fold(content.database_max, u64::max);
            }
            Record::End => break,
        }
    }
    content.newer_version = records.reader.newer_version();
    content.header = std::mem::take(&mut records.header);
    content.damage = match (records.damage, last) {
        (Some(damage), Some(key)) => {
            Some(format!("damaged after the key \"{}\": {damage}", key.escape_ascii()))
        }
        (Some(damage), None) => Some(format!("damaged before its first key: {damage}")),
        (None, _) if has_right_checksum(path, records.end)? => None,
        _ => Some("damaged somewhere: its checksum is wrong, and any value may be".into()),
    };
    Ok(content)
}

/// Checks a file whose records end at `end`. A file that was sent from one server to another can have a mark after its
/// checksum.
fn has_right_checksum(path: &Path, end: u64) -> Result<bool> {
    let file = File::open(path).map_err(|error| Error::file("read", path, error))?;
    let mut file = file.take(end + RdbChecksum::BYTES);
    let (mut checksum, mut piece) = (RdbChecksum::default(), vec![0; READ_BYTES]);
    loop {
        match file.read(&mut piece).map_err(|error| Error::file("read", path, error))? {
            0 => return Ok(checksum.is_whole()),
            bytes => checksum.add(&piece[..bytes]),
        }
    }
}

/// Reads the records of a file, with no more of it in memory than the longest one needs.
pub(super) struct Records {
    path: PathBuf,
    file: File,
    reader: RdbReader,
    bytes: Vec<u8>,
    /// Where in `bytes` the next one begins.
    at: usize,
    /// Where in the file the last one ended.
    end: u64,
    header: Vec<u8>,
    is_all: bool,
    /// Why the records ended before the end of the file.
    damage: Option<String>,
}

impl Records {
    /// Refuses a file that is none of Redis or Valkey.
    pub(super) fn open(path: &Path) -> Result<Records> {
        let file = File::open(path).map_err(|error| Error::file("read", path, error))?;
        let (reader, bytes) = (RdbReader::default(), Vec::new());
        let (path, header) = (path.to_path_buf(), Vec::new());
        let (at, end, is_all, damage) = (0, 0, false, None);
        let mut records = Records { path, file, reader, bytes, at, end, header, is_all, damage };
        records.read_more()?;
        let header = RdbChecksum::header_of(&records.bytes).map(<[u8]>::to_vec);
        records.header = header.ok_or_else(|| {
            Error::Usage(format!("{} is not an RDB file", records.path.display()))
        })?;
        Ok(records)
    }

    /// The next record. `None`: there are no more, or the rest is damaged.
    pub(super) fn next(&mut self) -> Result<Option<Record<'static>>> {
        loop {
            match self.reader.next(&self.bytes[self.at..]) {
                Ok(Some((bytes, record))) => {
                    self.end += bytes as u64;
                    let record = match record {
                        Record::End => return Ok(None),
                        Record::Library(text) => Record::Library(text.into_owned().into()),
                        Record::Indexes(definitions) => Record::Indexes(definitions),
                        Record::Skipped { what, why, key } => Record::Skipped { what, why, key },
                        Record::Key { database, key, expires_at_ms, payload } => {
                            let key = key.into_owned().into();
                            Record::Key { database, key, expires_at_ms, payload }
                        }
                    };
                    self.at += bytes;
                    return Ok(Some(record));
                }
                Ok(None) if self.is_all => {
                    self.damage = Some("the rest is missing".into());
                    return Ok(None);
                }
                Ok(None) => self.read_more()?,
                Err(fault) => {
                    self.damage = Some(fault.into_owned());
                    return Ok(None);
                }
            }
        }
    }

    /// At least doubles what was read of a record, so that a long one is not parsed too often.
    fn read_more(&mut self) -> Result<()> {
        self.bytes.drain(..self.at);
        self.at = 0;
        let more = self.bytes.len().max(READ_BYTES) as u64;
        let read = (&mut self.file).take(more).read_to_end(&mut self.bytes);
        let read = read.map_err(|error| Error::file("read", &self.path, error))?;
        self.is_all = (read as u64) < more;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_bytes(bytes: &[u8]) -> Result<Content> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.rdb");
        std::fs::write(&path, bytes).unwrap();
        check(&path)
    }

    #[test]
    fn damage_is_described_with_its_place() {
        let damage = |bytes: &[u8]| check_bytes(bytes).unwrap().damage.unwrap();
        let whole = b"REDIS0010\x00\x01a\x011\x00\x01b\x011\xff\0\0\0\0\0\0\0\0";
        assert_eq!(check_bytes(whole).unwrap().damage, None);
        assert_eq!(damage(&whole[..15]), "damaged after the key \"a\": the rest is missing");
        assert_eq!(damage(&whole[..10]), "damaged before its first key: the rest is missing");
        // Redis puts a mark after a file that it sends without knowing its length.
        assert_eq!(check_bytes(&[&whole[..], &[b'm'; 40]].concat()).unwrap().damage, None);
        let wrong = [&whole[..whole.len() - 1], b"\x07"].concat();
        assert!(damage(&wrong).contains("checksum is wrong"));
        assert!(
            check_bytes(b"*1\r\n$4\r\nPING\r\n")
                .unwrap_err()
                .to_string()
                .ends_with("is not an RDB file")
        );
    }

    #[test]
    fn a_file_with_unknown_records_is_not_read_to_its_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.rdb");
        let file = [&b"REDIS0099\x63\x01k"[..], &vec![0; 3 * READ_BYTES]].concat();
        std::fs::write(&path, file).unwrap();
        let mut records = Records::open(&path).unwrap();
        assert!(records.next().unwrap().is_none());
        let damage = records.damage.unwrap();
        assert!(damage.ends_with("unknown (in version 99 of the format)"), "{damage}");
        assert_eq!(records.bytes.len(), READ_BYTES);
    }
}
