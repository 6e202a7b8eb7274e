//! Why a command failed, by what the user or the caller has to do next.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::ArchiveError;
use cluster::admin::AdminError;
use redis_source::SourceError;
use tls::TlsError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a command failed. Displays as one sentence for the user.
///
/// Causes are in an [`Arc`] where needed for `Clone`: all tasks of an import stop with the same error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// Correct the command line. The same command would fail again.
    #[error("{0}")]
    Usage(String),
    /// Change the cluster, the source or the backup first, as the message says.
    #[error("{0}")]
    Refused(String),
    /// Retry later: a node or a leader is missing, or something changed during the command.
    #[error("{0}")]
    Unavailable(String),
    /// Use another copy of the data: this one is damaged or incomplete.
    #[error("{0}")]
    Damaged(String),
    /// Check the result: the command ran, but keys or steps are missing.
    #[error("{0}")]
    Incomplete(String),
    /// Check the versions: a node or `ringfort up` sent an unexpected answer.
    #[error("{0}")]
    Protocol(String),
    /// Stop writing to this archive: checkpoints of this cluster would corrupt it.
    #[error(
        "{address} has the backup of another store, or of shard {shard} before it lost its data: choose another \
         folder. If that store is gone, restore its backup first, or add --take-over"
    )]
    ForeignArchive {
        /// The archive's URL.
        address: String,
        /// The first shard whose data do not continue the archive.
        shard: u32,
    },
    /// Start the cluster that was meant: another one has its addresses.
    #[error(
        "{node} belongs to cluster {found}, not to cluster {expected} of {}: stop that cluster and start \
         this one, or name the folder or file of the one that runs",
        path.display()
    )]
    OtherCluster {
        /// The peer address that answered.
        node: String,
        /// The id of its cluster.
        found: String,
        /// The id in the folder or file.
        expected: String,
        /// The folder or file.
        path: PathBuf,
    },
    /// Upgrade these nodes first.
    #[error("the upgrade is not finished, since {0}: upgrade every node, then repeat the command")]
    NotUpgraded(String),
    /// Name the folder that a backup was written to.
    #[error("{} has no files *.rdb: name the folder of a backup, or an RDB file", .0.display())]
    NoRdbFiles(PathBuf),
    /// A local file, the terminal or the runtime failed.
    #[error(transparent)]
    Io(Arc<io::Error>),
    /// A request to a node failed.
    #[error(transparent)]
    Node(#[from] AdminError),
    /// The object storage failed, or an object in it is unusable.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The source of an import cannot be read.
    #[error(transparent)]
    Source(Arc<SourceError>),
    /// Certificates cannot be read or written.
    #[error(transparent)]
    Tls(Arc<TlsError>),
    /// Another error, prefixed with the node, shard or step that it is about.
    #[error("{0}: {1}")]
    Context(String, Box<Error>),
}

impl Error {
    pub(crate) fn context(context: impl Into<String>, cause: impl Into<Error>) -> Error {
        Error::Context(context.into(), Box::new(cause.into()))
    }

    pub(crate) fn no_node(id: u64) -> Error {
        Error::Usage(format!("there is no node {id}: `ringfort admin status` lists the nodes"))
    }

    /// `action` is a verb: "cannot read PATH: CAUSE".
    pub(crate) fn file(action: &str, path: &Path, cause: io::Error) -> Error {
        Error::context(format!("cannot {action} {}", path.display()), cause)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Io(error.into())
    }
}

impl From<SourceError> for Error {
    fn from(error: SourceError) -> Error {
        Error::Source(error.into())
    }
}

impl From<TlsError> for Error {
    fn from(error: TlsError) -> Error {
        Error::Tls(error.into())
    }
}
