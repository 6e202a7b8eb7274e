//! Why a node does not start, or stops without being asked to.

use std::io;

use crate::acl::AclError;
use crate::listener::BindError;

/// `ringfort serve` prints it, and exits with a failure. A machine logs it, and starts the node again.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// An address is in use or invalid.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The users cannot be loaded.
    #[error(transparent)]
    Users(#[from] AclError),
    /// The number of databases does not fit the data folder.
    #[error("{dir} has {1} databases: start with databases={1} or more", dir = .0.display())]
    Databases(std::path::PathBuf, u8),
    /// The log or a checkpoint cannot be used.
    #[error(transparent)]
    Storage(#[from] raft::StorageError),
    /// The replica does not start.
    #[error(transparent)]
    Shard(#[from] shard::StartError),
    /// The node cannot get an assignment to a cluster, or cannot use the stored one.
    #[error("{0}")]
    Assignment(String),
    /// The operating system refused something; the error says what.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The same, with what was attempted.
    #[error("{0}: {1}")]
    System(String, io::Error),
    /// A Raft group or a listener of the running node has stopped.
    #[error("{0}")]
    Stopped(String),
    /// The node has to restart, as the only member of its groups.
    #[error("this node is to continue its shard alone")]
    Recovers,
    /// The node has to restart for the first reason, and could not do so itself.
    #[error("{0}; start the node again: {1}")]
    NotRestarted(Box<ServeError>, String),
}

impl ServeError {
    /// Adds what was attempted to an error of the operating system.
    pub(super) fn system(attempt: impl ToString) -> impl FnOnce(io::Error) -> ServeError {
        move |error| ServeError::System(attempt.to_string(), error)
    }
}
