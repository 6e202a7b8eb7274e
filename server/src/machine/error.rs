//! Why `ringfort start` fails.

use std::io;
use std::path::Path;

/// Displays as one sentence for the user.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// Correct the command line, as the message says.
    #[error("{0}")]
    Usage(String),
    /// Shard 0 was recovered twice, and this machine has followed the earlier recovery.
    #[error(
        "shard 0 was recovered twice: this machine's cluster has given up node {0}, and {1} has continued with it \
         later. This machine keeps its data. Start it on an empty --data-dir or, to go on with these data, the \
         machines of the later recovery"
    )]
    RecoveredTwice(u64, cluster::Address),
    /// The data folder is, or seems to be, a copy of another machine's.
    #[error(
        "{0}. To join that cluster as a new machine, use an empty --data-dir. To make a separate cluster of copies, \
         start its machines on empty folders, and run `ringfort admin init --from COPY`"
    )]
    Copy(String),
    /// Its volume went away, or another was mounted over it.
    #[error("{dir} was unmounted or replaced while this machine ran: check its mount, and start again", dir = .0.display())]
    FolderReplaced(std::path::PathBuf),
    /// The operating system refused what was attempted.
    #[error("cannot {0}: {1}")]
    System(String, io::Error),
    /// Correct the certificates.
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
    /// The assignment in a replica's folder cannot be used.
    #[error(transparent)]
    Replica(#[from] crate::serve::ServeError),
}

impl MachineError {
    /// For `map_err`. `action` is a verb.
    pub(super) fn file(action: &str, path: &Path) -> impl FnOnce(io::Error) -> MachineError {
        move |error| MachineError::System(format!("{action} {}", path.display()), error)
    }
}
