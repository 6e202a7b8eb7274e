//! Archives: backups of a cluster in object storage or a folder, from which any moment can be restored.
//!
//! ```text
//! ringfort-backup.json                          whose backup it is, and the check of its key
//! ledger/RUN-NUMBER                             which shards there were, and until when each is complete
//! shard-3/TIMELINE/checkpoint-INDEX-TERM-MS     the shard's data as of an entry
//! shard-3/TIMELINE/log-INDEX-TERM-...           the entries after another one
//! configuration/ERA-MS                          users and settings
//! restored/FOUNDING                             a store that was restored from it, and may continue it
//! eras/NUMBER                                   tells running backups that another history has begun
//! progress.json                                 of version 0.2.0, instead of ledgers
//! ```
//! A *timeline* is a shard's log from some entry on. A new one begins when the log does not continue where the archive
//! ended, and when two backups begin at once.
//!
//! Objects are written once under names that say what is in them. [`Catalog::moments`] says from these names and the
//! ledgers what can be restored, so any number of programs may write the same archive at once.
//!
//! Leaves out: what entries and checkpoints mean, and how they are read from nodes.

mod catalog;
mod codec;
mod compaction;
mod failure;
mod key;
mod ledger;
mod legacy;
mod metadata;
mod names;
mod objects;
mod proxy;
mod records;
mod spans;
mod store;
mod timeline;
mod transport;

pub use catalog::{Catalog, RestorePlan};
pub use compaction::Join;
pub use key::Key;
pub use ledger::{Ledger, Observation, Presence, Watermark};
pub use metadata::{LedgerWriter, Listing, Owner};
pub use names::{CheckpointObject, ConfigurationObject, Era, LogObject, TimelineId};
pub use objects::Archive;
pub use records::{CheckpointWriter, RecordWriter, Records};
pub use spans::{Span, SpanSet};
pub use timeline::{Plan, Timeline};

/// Clocks that are closer than this count as right.
pub const CLOCKS_DIFFER_MS: u64 = 2_000;

/// The version of the layout. Objects that an earlier version does not know and does not need leave it as it is.
const VERSION: u32 = 1;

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
    /// An object is not there.
    #[error("{0} is missing")]
    Missing(String),
    /// A newer version wrote it.
    #[error("{0} was written by a newer version of Ringfort: use that version")]
    Newer(String),
}

impl ArchiveError {
    /// The object that cannot be used, if others may serve instead.
    pub fn object(&self) -> Option<&str> {
        match self {
            ArchiveError::Damaged(name, _) | ArchiveError::Missing(name) => Some(name),
            _ => None,
        }
    }
}
