//! Why a source cannot be read: for each cause a sentence, and what to do about it.

use std::io;
use std::path::PathBuf;

use resp_client::ClientError;

/// Why a source cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The address cannot be understood. Never contains the password.
    #[error("the source's address {0}")]
    Url(String),
    /// No connection, or it broke.
    #[error("cannot reach {address}: {why}")]
    Unreachable {
        /// The server.
        address: String,
        /// The system's text.
        why: String,
    },
    /// The source wants other credentials.
    #[error(
        "{address} refuses the login ({reply}): give a user and password in the address, as in \
         redis://user:password@host"
    )]
    Login {
        /// The server.
        address: String,
        /// Its reply.
        reply: String,
    },
    /// The user may not do what is needed.
    #[error(
        "{address} does not permit {command} ({reply}): use a user who may run it, or allow it with \
         ACL SETUSER"
    )]
    NotPermitted {
        /// The server.
        address: String,
        /// The command that was refused.
        command: String,
        /// The reply.
        reply: String,
    },
    /// The address leads to a replica.
    #[error("{address} is a replica of {master}: give the address of {master} instead")]
    IsReplica {
        /// The server.
        address: String,
        /// Its master, as the replica knows it.
        master: String,
    },
    /// The source is a node of Ringfort's single Redis.
    #[error(
        "{address} is one of several nodes that take writes, and cannot pause them all: stop your application, \
         and import without --switch until nothing is missing"
    )]
    SeveralMasters {
        /// The server.
        address: String,
    },
    /// The address leads to a Sentinel.
    #[error(
        "{address} is a Sentinel: use redis-sentinel://{address}/NAME with the name of the master"
    )]
    IsSentinel {
        /// The server.
        address: String,
    },
    /// No Sentinel knows the master.
    #[error("no Sentinel knows a master named {name}: {why}")]
    UnknownMaster {
        /// The master's name.
        name: String,
        /// The last reply or error.
        why: String,
    },
    /// The source is loading its data from disk.
    #[error("{address} is still loading its data{}: try again then", left(.seconds))]
    Loading {
        /// The server.
        address: String,
        /// How long it still takes, if it says so.
        seconds: Option<u64>,
    },
    /// The source does not serve replicas.
    #[error(
        "{address} does not serve replicas ({reply}), which is usual for managed services: copy it \
         by scanning its keys"
    )]
    NoReplication {
        /// The server.
        address: String,
        /// Its reply to PSYNC.
        reply: String,
    },
    /// The source cannot make a snapshot.
    #[error(
        "{address} cannot make a snapshot ({reply}): its log has the reason, mostly too little \
         memory to fork or a full disk"
    )]
    NoSnapshot {
        /// The server.
        address: String,
        /// Its reply.
        reply: String,
    },
    /// The source closed the connection several times during its snapshot.
    #[error(
        "{address} closed the connection {times} times before its snapshot was received, since it \
         is written to faster than it can send: run CONFIG SET client-output-buffer-limit \"replica \
         0 0 0\" there, or write less"
    )]
    TooManyWrites {
        /// The server.
        address: String,
        /// How often.
        times: u32,
    },
    /// Slots of the source's cluster have another owner.
    #[error(
        "slots of the source's cluster moved from or to {address}: wait until its slots stay where \
         they are, then start again"
    )]
    SlotsMoved {
        /// The master that was read.
        address: String,
    },
    /// The snapshot cannot be read.
    #[error("the snapshot of {address} cannot be read: {why}")]
    BadSnapshot {
        /// The server.
        address: String,
        /// What is wrong with it.
        why: String,
    },
    /// The source sent something unexpected.
    #[error("{address} sent something that is not Redis' protocol: {why}")]
    Protocol {
        /// The server.
        address: String,
        /// What is wrong with it.
        why: String,
    },
    /// The disk is full.
    #[error("no space is left for {}: make room, then start again", .path.display())]
    DiskFull {
        /// The file in the spool.
        path: PathBuf,
    },
    /// A file in the spool cannot be read or written.
    #[error("cannot use {}: {error}", .path.display())]
    Spool {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// The operating system refuses a thread.
    #[error("cannot start a thread: {0}")]
    System(io::Error),
    /// The reader has already reported an error, and has stopped.
    #[error("the source is no longer followed")]
    Ended,
    /// Certificates cannot be read.
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
}

impl SourceError {
    /// An error of the connection to a server.
    pub(crate) fn of_client(address: &str, error: ClientError) -> SourceError {
        let (address, why) = (address.into(), error.to_string());
        match error {
            ClientError::Io(_) | ClientError::Closed | ClientError::TimedOut(_) => {
                SourceError::Unreachable { address, why }
            }
            ClientError::Reply(_) | ClientError::LineTooLong => {
                SourceError::Protocol { address, why }
            }
        }
    }

    /// An error of a file in the spool.
    pub(crate) fn of_file(path: &std::path::Path, error: io::Error) -> SourceError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                SourceError::DiskFull { path: path.into() }
            }
            _ => SourceError::Spool { path: path.into(), error },
        }
    }
}

fn left(seconds: &Option<u64>) -> String {
    seconds.map_or_else(String::new, |seconds| format!(", for about {seconds} seconds"))
}
