//! Reads, replaces and removes whole files of the data folder, durably.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use base::atomic_file::{self, Readers};

use super::real::sync_directory;
use crate::{StorageError, StorageResult};

/// The content of the file at `path`; `None`: there is none.
pub(crate) fn read(path: &Path) -> StorageResult<Option<Vec<u8>>> {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound};
    match fs::read(path) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | IsADirectory) => Ok(None),
        read => read.map(Some).map_err(|error| cannot("read", path, error)),
    }
}

/// Replaces the file at `path`.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> StorageResult<()> {
    atomic_file::write(path, bytes, Readers::Owner).map_err(|error| cannot("write", path, error))
}

/// Removes a file, or a folder with all that is in it, durably; it need not be there.
pub(crate) fn remove(path: &Path) -> StorageResult<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => {
            removed.and_then(|()| sync_parent(path)).map_err(|error| cannot("remove", path, error))
        }
    }
}

/// Makes the names in the folder of `path` durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(path.parent().unwrap_or(Path::new("")))
}

pub(crate) fn cannot(what: &'static str, path: &Path, error: io::Error) -> StorageError {
    StorageError::Io { what, path: path.to_path_buf(), error }
}
