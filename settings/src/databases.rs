//! The number of databases in a standalone node's data folder. It can grow at a later start, but
//! never shrink.
//!
//! The log may refer to any database that ever existed, so the number must be known before the log
//! is replayed.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use base::atomic_file::{self, Readers};

/// The file in the data folder.
const FILE: &str = "databases";

/// Why a node cannot start on a data folder.
#[derive(Debug, thiserror::Error)]
pub enum DatabasesError {
    /// The setting has to be raised.
    #[error("{} has {recorded} databases: start with databases={recorded} or more", dir.display())]
    TooFew {
        /// The data folder.
        dir: PathBuf,
        /// Its number of databases.
        recorded: u8,
    },
    /// The file is unreadable or damaged.
    #[error("cannot read {path}: {1}", path = .0.display())]
    Read(PathBuf, io::Error),
    /// The file cannot be written.
    #[error("cannot write {path}: {1}", path = .0.display())]
    Write(PathBuf, io::Error),
}

/// Records the number of databases in the data folder; fails if the folder has more.
pub fn provide(dir: &Path, databases: u8) -> Result<(), DatabasesError> {
    let file = dir.join(FILE);
    let recorded = match fs::read_to_string(&file) {
        Ok(text) => text.trim().parse::<u8>().map_err(io::Error::other),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    };
    let recorded = recorded.map_err(|error| DatabasesError::Read(file.clone(), error))?;
    if databases < recorded {
        return Err(DatabasesError::TooFew { dir: dir.to_owned(), recorded });
    }
    if databases > recorded {
        atomic_file::write(&file, format!("{databases}\n").as_bytes(), Readers::AsBefore)
            .map_err(|error| DatabasesError::Write(file, error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::provide;

    #[test]
    fn a_data_folder_can_gain_but_not_lose_databases() {
        let dir = tempfile::tempdir().unwrap();
        for databases in [4, 4, 16] {
            provide(dir.path(), databases).unwrap();
        }
        let refused = provide(dir.path(), 4).unwrap_err().to_string();
        assert!(
            refused.ends_with("has 16 databases: start with databases=16 or more"),
            "{refused}"
        );
    }
}
