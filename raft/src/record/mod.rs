//! The node record: everything that a node keeps besides its log and checkpoints. Decision 0044.
//!
//! ```text
//! DATA/node     two equal lines: CRC-32C in hex, a space, the format's version, a space, and JSON
//! DATA/place    empty; it tells a service manager that the folder is assigned to a cluster
//! ```
//!
//! Either line is enough, so one damaged spot costs nothing. Below feature level [`base::level::INCARNATIONS`] the
//! previous release must be able to start on the folder, so the state stays in its files (`legacy::state_files`).
//!
//! Invariants: a change is on disk before it can be read. Once `node` exists, no other file of the state counts.

mod state;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use self::state::{Encoded, Life, NodeState};
use crate::checksum::crc32c;
use crate::disk::files;
use crate::legacy::state_files;
use crate::{StorageError, StorageResult};

const FILE: &str = "node";
/// Raised when an older program could not read what this one writes.
const VERSION: &str = "1";

/// A node's state, in memory and in its data folder. The default has no folder, for tests.
#[derive(Default)]
pub struct NodeRecord {
    dir: Option<PathBuf>,
    /// Locked during a write. `state` is not locked while the disk is used.
    format: Mutex<Format>,
    state: Mutex<Arc<NodeState>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Format {
    #[default]
    Record,
    /// One of the two lines was damaged.
    HalfDamaged,
    Files,
}

impl NodeRecord {
    /// Reads a folder's state, and changes nothing. The folder need not exist, and another process may be using it.
    pub fn open(dir: &Path) -> StorageResult<NodeRecord> {
        let path = dir.join(FILE);
        let (state, format) = match files::read(&path)? {
            Some(bytes) => decode(&bytes, &path)?,
            None => {
                let state = state_files::read(dir);
                // The folder's node may have converted the files while they were read.
                match files::read(&path)? {
                    Some(bytes) => decode(&bytes, &path)?,
                    None => (state?, Format::Files),
                }
            }
        };
        let (format, state) = (Mutex::new(format), Mutex::new(Arc::new(state)));
        Ok(NodeRecord { dir: Some(dir.to_owned()), format, state })
    }

    /// The same for the node that has locked the folder: repairs damage, and completes a conversion.
    pub(crate) fn open_locked(dir: &Path) -> StorageResult<Arc<NodeRecord>> {
        let record = NodeRecord::open(dir)?;
        let format = *record.format.lock();
        if format == Format::HalfDamaged {
            let path = dir.join(FILE);
            tracing::error!("{} was damaged, and is repaired: check this disk", path.display());
            record.convert()?;
        } else if format == Format::Record {
            state_files::remove(dir, &record.get())?;
        }
        Ok(Arc::new(record))
    }

    /// The current state.
    pub fn get(&self) -> Arc<NodeState> {
        Arc::clone(&self.state.lock())
    }

    /// Changes the state. Blocks until that is on disk.
    pub fn update(&self, change: impl FnOnce(&mut NodeState)) -> StorageResult<()> {
        let format = self.format.lock();
        let mut next = NodeState::clone(&self.get());
        change(&mut next);
        self.store(*format, next)
    }

    /// [`NodeRecord::update`] on a thread that may block.
    pub async fn save(
        self: &Arc<NodeRecord>,
        change: impl FnOnce(&mut NodeState) + Send + 'static,
    ) -> StorageResult<()> {
        let record = Arc::clone(self);
        crate::checkpoint::blocking(move || record.update(change)).await
    }

    fn store(&self, format: Format, next: NodeState) -> StorageResult<()> {
        let before = self.get();
        match self.dir.as_deref().filter(|_| next != *before) {
            None => {}
            Some(dir) if format == Format::Files => state_files::write(dir, &before, &next)?,
            Some(dir) => {
                files::write(&dir.join(FILE), &encode(&next))?;
                if next.assignment != before.assignment {
                    state_files::remove(dir, &next)?;
                }
            }
        }
        *self.state.lock() = Arc::new(next);
        Ok(())
    }

    /// Replaces the files of earlier releases by the record, unless that was done.
    pub(crate) fn convert(&self) -> StorageResult<()> {
        let mut format = self.format.lock();
        let Some(dir) = self.dir.as_deref().filter(|_| *format != Format::Record) else {
            return Ok(());
        };
        let written = files::write(&dir.join(FILE), &encode(&self.get()));
        // The file may be there although it could not be synced.
        if written.is_ok() || dir.join(FILE).exists() {
            *format = Format::Record;
        }
        written.and_then(|()| state_files::remove(dir, &self.get()))
    }

    pub(crate) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    /// The error for a folder whose data need a record that is not there.
    pub(crate) fn missing(dir: &Path) -> StorageError {
        StorageError::Corrupt(format!("{} is missing", dir.join(FILE).display()))
    }
}

impl std::fmt::Debug for NodeRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Never the state, which has digests of passwords.
        write!(f, "the record in {:?}", self.dir)
    }
}

fn encode(state: &NodeState) -> Vec<u8> {
    let json = serde_json::to_string(state).expect("the state is plain data");
    let checked = format!("{VERSION} {json}\n");
    format!("{:08x} {checked}", crc32c(checked.as_bytes())).repeat(2).into_bytes()
}

fn decode(bytes: &[u8], path: &Path) -> StorageResult<(NodeState, Format)> {
    let damaged = || StorageError::Corrupt(format!("{} is damaged", path.display()));
    // Not at the line's end, which may be what is damaged.
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let (version, json) = intact(first).or_else(|| intact(second)).ok_or_else(damaged)?;
    if version != VERSION {
        return Err(StorageError::newer(path.display().to_string()));
    }
    let state = serde_json::from_str(json).map_err(|_| damaged())?;
    Ok((state, if first == second { Format::Record } else { Format::HalfDamaged }))
}

/// The version and the JSON of a line whose checksum is right.
fn intact(line: &[u8]) -> Option<(&str, &str)> {
    let (checksum, checked) = str::from_utf8(line).ok()?.split_once(' ')?;
    (u32::from_str_radix(checksum, 16).ok()? == crc32c(checked.as_bytes())).then_some(())?;
    checked.split_once(' ')
}
