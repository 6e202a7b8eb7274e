//! Completes a log's files from the journal that it was linked to when its process or its machine died.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::link::{self, Link};
use super::patch::Patch;
use super::{JOURNAL_BYTES, paths};
use crate::disk::Disk;
use crate::log::{LogError, LogFile, log_file, record, recovery};

/// Copies the log's patches into its files, and removes its link. `read` gets a journal's id, and returns its content
/// if it exists.
pub(crate) fn replay(
    log: &dyn Disk,
    read: impl FnOnce(u64) -> io::Result<Option<Vec<u8>>>,
) -> Result<(), LogError> {
    let path = log.path(link::FILE);
    let failed = |source| LogError::Io { path: path.clone(), source };
    let corrupt = |what: String| LogError::Corrupt { path: path.clone(), offset: 0, what };
    let names = log.list().map_err(failed)?;
    if !names.iter().any(|name| name == link::FILE) {
        return Ok(());
    }
    let link = Link::decode(&log_file::read_all(log, link::FILE, false).map_err(failed)?);
    let link = link.ok_or_else(|| corrupt("the name of the journal is damaged".into()))?;
    let journal = read(link.journal).map_err(failed)?.ok_or_else(|| {
        corrupt(format!(
            "the last writes are in the machine's file journal/{:016x}, which is missing or cut short",
            link.journal
        ))
    })?;
    let (mut files, mut damaged) = (BTreeMap::new(), BTreeMap::new());
    // The others were synced, and then freed.
    for sequence in names.iter().filter_map(|name| log_file::sequence_of(name)) {
        let salt = match recovery::file_header(log, sequence) {
            Err(error @ LogError::Corrupt { .. }) => {
                damaged.insert(sequence, error);
                continue;
            }
            header => header?.salt,
        };
        let file = log.open(&log_file::file_name(sequence)).map_err(failed)?;
        files.insert(sequence, LogFile { file, salt });
    }
    for Patch { sequence, offset, bytes } in Patch::all_in(&journal, link.tag) {
        if let Some(LogFile { file, salt }) = files.get(&sequence)
            && record::decode(bytes, sequence, *salt).is_some()
        {
            file.write_at(bytes, offset).map_err(failed)?;
        }
    }
    files.values().try_for_each(|patched| patched.file.sync_data()).map_err(failed)?;
    // The link stays, so that a file which is mended still gets its patches.
    if let Some((sequence, error)) = damaged.pop_last()
        && recovery::is_needed(log, sequence)?
    {
        return Err(error);
    }
    Link::remove(log).map_err(failed)
}

/// Reads a journal of the machine that has this replica's folder.
pub(crate) fn read_beside(replica: &Path, id: u64) -> io::Result<Option<Vec<u8>>> {
    for path in paths(replica, id) {
        match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            read => return Ok(Some(read?).filter(|bytes| bytes.len() as u64 == JOURNAL_BYTES)),
        }
    }
    Ok(None)
}
