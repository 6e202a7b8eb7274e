//! What can fail in this crate, worded for operators.

use std::io;
use std::path::PathBuf;

use crate::log::LogError;

/// This version of Ringfort.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The result of work that uses a node's storage.
pub type StorageResult<T> = Result<T, StorageError>;

/// A failure of the disk, the node's identity or the start, by what an operator must do: repair the disk (`Io`, `Log`),
/// replace the node (`Corrupt`), start a newer version (`Newer`), correct the request or the settings (`Refused`), or
/// restart the node (`Stopped`). Each message says what failed and where.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// An I/O error, with what was being done.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// What was being done, as a verb.
        what: &'static str,
        /// To which file.
        path: PathBuf,
        /// How it failed.
        error: io::Error,
    },
    /// Data on disk is damaged or missing: refused, never served. A node without its data must not come
    /// back under its old id: it no longer knows what it acknowledged, nor for whom it voted.
    #[error("{0}; replace this node with a new node, under a new id")]
    Corrupt(String),
    /// A newer version wrote this; nothing is wrong with it.
    #[error("{what} was written by Ringfort {version}: start that version or a newer one")]
    Newer {
        /// What cannot be read.
        what: String,
        /// The version that wrote it.
        version: String,
    },
    /// The log cannot be opened.
    #[error("the log: {0}")]
    Log(String),
    /// The directory belongs to another cluster or node, or the address cannot be one.
    #[error("{0}")]
    Refused(String),
    /// openraft stopped, or would not start.
    #[error("the group stopped: {0}")]
    Stopped(String),
}

impl StorageError {
    /// Whether a file could not be made or written for lack of room.
    pub(crate) fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, StorageError::Io { what: "make" | "write", error, .. } if matches!(error.kind(), StorageFull | QuotaExceeded))
    }

    /// A newer version wrote this, and it is not known which.
    pub fn newer(what: String) -> StorageError {
        StorageError::Newer { what, version: newer_than_this() }
    }
}

impl From<LogError> for StorageError {
    fn from(error: LogError) -> StorageError {
        match error {
            LogError::Corrupt { .. } | LogError::Missing { .. } => {
                StorageError::Corrupt(format!("the log: {error}"))
            }
            LogError::Newer { path, version } => {
                StorageError::Newer { what: format!("the log's {}", path.display()), version }
            }
            LogError::Io { .. } => StorageError::Log(error.to_string()),
        }
    }
}

/// Stands for the number of a newer version if that is not known.
pub(crate) fn newer_than_this() -> String {
    format!("newer than {VERSION}")
}
