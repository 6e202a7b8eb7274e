//! Reads a running Redis or Valkey: all of its data, and then its writes as they happen.
//!
//! [`discover`] finds the masters behind a URL. A [`SourceReader`] reads one of them as a replica does, and returns
//! [`Event`]s in order. It buffers unconsumed data in a folder, the spool, so that the source never waits for the
//! caller. [`compare`] reads keys again, to verify a copy.
//!
//! Invariants: memory does not grow with the data. Every event carries the [`Position`] after it, from which a later
//! reader can resume.
//!
//! Leaves out: the target, and how events are applied to it.

pub mod compare;
mod connection;
mod endpoint;
mod error;
mod indexes;
mod info;
mod keys;
mod replica;
mod scan;
mod source_reader;
mod spool;
mod spool_reader;
mod stream;
mod transfer;
mod url;

use bytes::Bytes;

pub use endpoint::{Endpoint, discover};
pub use error::SourceError;
pub use keys::{Entry, Keys};
pub use source_reader::{Options, Progress, SourceReader};
pub use url::{Address, SourceUrl};

/// A position in the source's replication stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The source's `master_replid`.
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

/// What a [`SourceReader`] returns. The first event starts a snapshot, unless the reader resumes from a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// All data of the source follow. What was received from it before is outdated.
    ///
    /// Repeats whenever a partial resync is impossible. That includes a source that has lost its data: a Redis without
    /// persistence restarts without keys.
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
