//! Why `ringfort up` fails, by what the user has to do next.

use std::io;
use std::path::{Path, PathBuf};

use cluster::admin::AdminError;
use tls::TlsError;

use super::ports::PortError;

pub(super) type Result<T, E = UpError> = std::result::Result<T, E>;

/// Displays as one sentence for the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpError {
    /// Correct the command line. The same command would fail again.
    #[error("{0}")]
    Usage(String),
    /// Leave out `--config`, or change the setting in another way.
    #[error(
        "--config is only for new clusters, and the one in {} does not have the file's {setting}: leave out \
         --config, and use CONFIG SET or edit the node.toml files of its nodes",
        dir.display()
    )]
    OtherSetting { dir: PathBuf, setting: String },
    /// Correct a file's content.
    #[error("{}: {why}", path.display())]
    Invalid { path: PathBuf, why: String },
    /// Correct the settings for the nodes.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    /// Free the port.
    #[error(transparent)]
    Port(#[from] PortError),
    /// Check permissions and free space.
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// The operating system refused a runtime, a signal handler, a process or the output.
    #[error("cannot {action}: {why}")]
    System { action: String, why: String },
    /// Certificates cannot be read or written.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Nothing to do.
    #[error(
        "the cluster in {} is already running, with all its nodes: to resize it, add --shards or \
         --replicas",
        .0.display()
    )]
    AlreadyRunning(PathBuf),
    /// Change the request or the cluster first, as the message says.
    #[error("{0}")]
    Refused(String),
    /// Retry later, or read the nodes' logs: a node or a leader is missing.
    #[error("{0}")]
    Unavailable(String),
    /// The `ringfort up` that runs the cluster did not carry out a change.
    #[error(transparent)]
    Change(#[from] admin::Error),
}

impl UpError {
    /// For `map_err`. `action` is a verb.
    pub(super) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> UpError {
        move |source| UpError::File { action, path: path.to_owned(), source }
    }

    pub(super) fn invalid(path: &Path, why: impl ToString) -> UpError {
        UpError::Invalid { path: path.to_owned(), why: why.to_string() }
    }

    pub(super) fn system(action: impl Into<String>, why: impl ToString) -> UpError {
        UpError::System { action: action.into(), why: why.to_string() }
    }
}

impl From<AdminError> for UpError {
    fn from(error: AdminError) -> UpError {
        match error {
            AdminError::Refused { why, .. } => UpError::Refused(why),
            AdminError::Unreachable { .. } => UpError::Unavailable(error.to_string()),
        }
    }
}
