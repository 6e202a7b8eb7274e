//! The header of all files in `packs/`, and small files that are replaced as a whole.
//!
//! ```text
//! magic        8 bytes    says what kind of file it is
//! format       u32        raised when an older program could not read what this one writes
//! group        u32
//! number       u64        of a pack
//! version      32 bytes   of the Ringfort that wrote it, filled up with zeros
//! checksum     u32        crc32c of all this
//! ```
//! Numbers are little-endian. This header stays the same in every later format, so that an older program
//! can tell a newer file from a damaged one. In a small file the content follows, and then a checksum of
//! the whole.

use std::io;

use crate::checksum::crc32c;
use crate::disk::{Disk, File};
use crate::{GroupId, StorageError, StorageResult};

/// The format that this version writes.
const FORMAT: u32 = 1;
const VERSION: &str = env!("CARGO_PKG_VERSION");
const VERSION_BYTES: usize = 32;
const _: () = assert!(VERSION.len() <= VERSION_BYTES, "the version has no room in the header");
const CHECKSUM_BYTES: usize = 4;
const VERSION_AT: usize = 24;
pub(super) const HEADER_BYTES: usize = VERSION_AT + VERSION_BYTES + CHECKSUM_BYTES;

/// The suffix of a file that is to replace the one without it.
pub(super) const TEMPORARY_SUFFIX: &str = ".new";

/// Identifies a file; one with another's content or name counts as damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) magic: [u8; 8],
    pub(super) group: GroupId,
    pub(super) number: u64,
}

impl Label {
    pub(super) fn header(&self) -> Vec<u8> {
        self.header_of(FORMAT, VERSION)
    }

    pub(super) fn header_of(&self, format: u32, version: &str) -> Vec<u8> {
        let mut bytes = self.magic.to_vec();
        bytes.extend(format.to_le_bytes());
        bytes.extend(self.group.to_le_bytes());
        bytes.extend(self.number.to_le_bytes());
        bytes.extend(version.as_bytes());
        bytes.resize(VERSION_AT + VERSION_BYTES, 0);
        bytes.extend(crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Checks the beginning of a file.
    pub(super) fn check(&self, disk: &dyn Disk, name: &str, found: &[u8]) -> StorageResult<()> {
        let shown = disk.path(name).display().to_string();
        let Some(header) = found.get(..HEADER_BYTES).filter(|header| has_valid_checksum(header))
        else {
            return Err(StorageError::Corrupt(format!(
                "{shown} is corrupt at offset 0: its header"
            )));
        };
        let format = header[8..12].try_into().expect("four bytes");
        if header[..8] == self.magic && u32::from_le_bytes(format) > FORMAT {
            return Err(StorageError::Newer { what: shown, version: version_of(header) });
        }
        // Any version may have written it; everything else must be as this version writes it.
        let ours = self.header();
        if header[..VERSION_AT] != ours[..VERSION_AT] {
            return Err(StorageError::Corrupt(format!("{shown} has another file's content")));
        }
        Ok(())
    }
}

fn version_of(header: &[u8]) -> String {
    let version = String::from_utf8_lossy(&header[VERSION_AT..][..VERSION_BYTES]);
    version.trim_end_matches('\0').to_owned()
}

/// Whether the last bytes are the checksum of those before.
fn has_valid_checksum(bytes: &[u8]) -> bool {
    let Some((bytes, checksum)) = bytes.split_last_chunk() else { return false };
    crc32c(bytes) == u32::from_le_bytes(*checksum)
}

/// Replaces a small file, durably.
///
/// After `StorageError::Io` the file is unchanged. After any other error a restart may find the old file or the
/// new one, so the node has to stop.
pub(super) fn replace(
    disk: &dyn Disk,
    name: &str,
    label: &Label,
    content: &[u8],
) -> StorageResult<()> {
    let aside = format!("{name}{TEMPORARY_SUFFIX}");
    let mut bytes = label.header();
    bytes.extend_from_slice(content);
    bytes.extend(crc32c(&bytes).to_le_bytes());
    write_aside(disk, &aside, &bytes).map_err(|error| cannot("write", disk, &aside, error))?;
    disk.rename_durably(&aside, name).map_err(|error| {
        let path = disk.path(name);
        StorageError::Stopped(format!("cannot replace {}: {error}", path.display()))
    })
}

/// Writes a file, and compares what the disk has of it.
fn write_aside(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let file = disk.create(name)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    file.uncache()?;
    if read_all(&*file)? != bytes {
        return Err(io::Error::other("it reads differently than written"));
    }
    Ok(())
}

/// A small file as it was read.
#[derive(Debug)]
pub(super) struct SmallFile {
    pub(super) content: Vec<u8>,
    /// The version that wrote it.
    pub(super) version: String,
}

/// Reads and checks a small file; `None`: there is none.
pub(super) fn read(disk: &dyn Disk, name: &str, label: &Label) -> StorageResult<Option<SmallFile>> {
    let mut bytes = match disk.open(name).and_then(|file| read_all(&*file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| cannot("read", disk, name, error))?,
    };
    label.check(disk, name, &bytes)?;
    if bytes.len() < HEADER_BYTES + CHECKSUM_BYTES || !has_valid_checksum(&bytes) {
        let shown = disk.path(name).display().to_string();
        return Err(StorageError::Corrupt(format!("{shown} is corrupt at offset {HEADER_BYTES}")));
    }
    bytes.truncate(bytes.len() - CHECKSUM_BYTES);
    let content = bytes.split_off(HEADER_BYTES);
    Ok(Some(SmallFile { content, version: version_of(&bytes) }))
}

fn read_all(file: &dyn File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}

pub(super) fn cannot(
    what: &'static str,
    disk: &dyn Disk,
    name: &str,
    error: io::Error,
) -> StorageError {
    StorageError::Io { what, path: disk.path(name), error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    const LABEL: Label = Label { magic: *b"rf-test\n", group: 3, number: 0 };

    #[test]
    fn what_a_newer_version_wrote_is_not_called_damaged() {
        let disk = SimDisk::default();
        let file = disk.create("file").unwrap();
        let mut bytes = LABEL.header_of(FORMAT + 1, "7.8.9-rc.1");
        bytes.extend(b"in a way that only it knows");
        file.write_at(&bytes, 0).unwrap();
        assert_eq!(
            read(&disk, "file", &LABEL).unwrap_err().to_string(),
            "sim/file was written by Ringfort 7.8.9-rc.1: start that version or a newer one"
        );
        // Whether it is newer can be told only if the header is whole.
        disk.flip("file", 8 * 8);
        assert!(matches!(read(&disk, "file", &LABEL), Err(StorageError::Corrupt(_))));
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let disk = SimDisk::default();
        assert!(read(&disk, "file", &LABEL).unwrap().is_none());
        replace(&disk, "file", &LABEL, b"content").unwrap();
        let found = read(&disk, "file", &LABEL).unwrap().unwrap();
        assert_eq!((&*found.content, &*found.version), (&b"content"[..], VERSION));
        let bits = disk.open("file").unwrap().len().unwrap() * 8;
        for bit in 0..bits {
            disk.flip("file", bit);
            let error = read(&disk, "file", &LABEL).unwrap_err();
            assert!(error.to_string().starts_with("sim/file "), "bit {bit}: {error}");
            disk.flip("file", bit);
        }
        let other = Label { group: 4, ..LABEL };
        assert!(matches!(read(&disk, "file", &other), Err(StorageError::Corrupt(_))));
    }
}
