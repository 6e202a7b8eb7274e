//! Why `ringfort start` fails.

use std::io;
use std::path::Path;

/// Displays as one sentence for the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MachineError {
    /// Correct the command line, as the message says.
    #[error("{0}")]
    Usage(String),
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
