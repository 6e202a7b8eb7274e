//! Reads a running Redis or Valkey: all of its data, and then its writes as they happen.
//!
//! [`discover`] finds the masters behind an address. A [`Follower`] reads one of them as a replica
//! does, and returns [`Event`]s in order. It keeps what its caller has not taken yet in a folder,
//! the spool, so that the source never waits for the caller. [`compare`] reads keys again, to check
//! a copy.
//!
//! Invariants: memory does not grow with the data. Every event has the [`Position`] after it, from
//! which a later follower continues.
//!
//! Leaves out: the target, and how events are applied to it.

pub mod compare;
mod connection;
mod endpoint;
mod error;
mod follower;
mod info;
mod keys;
mod reader;
mod replica;
mod scan;
mod spool;
mod stream;
mod transfer;
mod url;

use bytes::Bytes;

pub use endpoint::{Endpoint, discover};
pub use error::FollowError;
pub use follower::{Follower, Options, Progress};
pub use keys::{Entry, Keys};
pub use url::{Address, SourceUrl};

/// Where in a source's history a reader is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The history's name: the source's `master_replid`.
    pub replication_id: String,
    /// The bytes of its replication stream before this position.
    pub offset: u64,
    /// The database that the stream had selected there.
    pub database: u32,
}

/// A command that changed the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The database that it ran in.
    pub database: u32,
    /// Its name and arguments.
    pub args: Vec<Bytes>,
}

/// What a follower reads. First comes a snapshot, unless the follower continues from a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// All data of the source follow. What was received from it before is outdated.
    ///
    /// This comes again whenever the source cannot continue, and also after the source lost its
    /// data: a Redis without persistence that restarts has no keys.
    SnapshotStarted {
        /// How many keys the source had a moment before; `None`: it does not say.
        keys: Option<u64>,
    },
    /// A record of the snapshot; never [`keyspace::Record::End`].
    Record(keyspace::Record<'static>),
    /// The snapshot is complete, and its checksum is right.
    SnapshotEnded,
    /// Commands that the source executed at once: one command, or a transaction without its MULTI
    /// and EXEC. Empty if only the position has advanced.
    Commands(Vec<Command>),
}
