//! Small files of the data folder: JSON with a version, replaced atomically, also in a power cut.

use std::fs;
use std::io;
use std::path::Path;

use base::atomic_file::{self, Readers};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::real::sync_directory;
use crate::{StorageError, StorageResult};

/// One for all such files: raised when an older program could not read what this one writes.
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    content: T,
}

/// The content of the file at `path`; `None`: there is none.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> StorageResult<Option<T>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| cannot("read", path, error))?,
    };
    let shown = path.display();
    let garbled = |error| StorageError::Corrupt(format!("{shown} cannot be decoded: {error}"));
    let file: Versioned<serde_json::Value> = serde_json::from_slice(&bytes).map_err(garbled)?;
    if file.version != VERSION {
        return Err(StorageError::Refused(format!(
            "{shown} was written by another version of Ringfort: start that version again"
        )));
    }
    serde_json::from_value(file.content).map(Some).map_err(garbled)
}

/// Replaces the file at `path`, durably.
pub(crate) fn write<T: Serialize>(path: &Path, content: &T) -> StorageResult<()> {
    let json = serde_json::to_vec(&Versioned { version: VERSION, content });
    let json = json.expect("such files are plain data");
    atomic_file::write(path, &json, Readers::AsBefore).map_err(|error| cannot("write", path, error))
}

/// Removes a file, or a folder with all that is in it, durably; it need not be there.
pub(crate) fn remove(path: &Path) -> StorageResult<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_another_version_is_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert_eq!(read::<u32>(&path).unwrap(), None);
        write(&path, &7).unwrap();
        assert_eq!(read::<u32>(&path).unwrap(), Some(7));
        fs::write(&path, br#"{"version":2,"content":7}"#).unwrap();
        let error = read::<u32>(&path).unwrap_err();
        assert!(matches!(&error, StorageError::Refused(_)), "{error}");
        fs::write(&path, b"{").unwrap();
        assert!(matches!(read::<u32>(&path), Err(StorageError::Corrupt(_))));
        remove(&path).unwrap();
        remove(&path).unwrap();
    }
}
