//! Archives: backups of a cluster in object storage or a folder, from which any moment can be restored.
//!
//! ```text
//! ringfort-backup.json                          whose backup it is, and the check of its key
//! progress.json                                 up to when each shard's writes are complete
//! shard-3/TIMELINE/checkpoint-INDEX-TERM-MS     the shard's data as of an entry
//! shard-3/TIMELINE/log-INDEX-TERM-...           the entries after another one
//! ```
//! A *timeline* is a part of a shard's log without gaps. A new one begins when the log does not continue where the
//! archive ended: entries were purged before they could be stored, or the shard's data were replaced.
//!
//! Objects are written once under names that say what is in them, so a list of the names is the catalog. Several
//! programs may write the same archive at once: they store some entries twice, which harms nobody.
//!
//! Leaves out: what entries and checkpoints mean, and how they are read from nodes.

mod catalog;
mod codec;
mod failure;
mod key;
mod objects;
mod proxy;
mod store;
mod transport;

pub use catalog::{Catalog, CheckpointObject, LogObject, Plan, ShardProgress, Span, Timeline};
pub use key::Key;
pub use objects::{Archive, CheckpointWriter, LogWriter, Owner, Progress, Records};

/// Identifies an entry in a shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// What went wrong with an archive, as a sentence for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The storage cannot be reached, or refuses.
    #[error("{0}")]
    Storage(String),
    /// Something cannot be used as it is: an address, a key, another cluster's archive.
    #[error("{0}")]
    Refused(String),
    /// An object is not what was stored.
    #[error("{0} is damaged: {1}")]
    Damaged(String, &'static str),
    /// A newer version wrote it.
    #[error("{0} was written by a newer version of Ringfort: use that version")]
    Newer(String),
}
