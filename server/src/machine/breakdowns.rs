//! Which replicas do not run for a reason that another place would cure. The planner asks for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::fleet::Breakdown;
use raft::StorageError;
use tokio::time::Instant;

use crate::serve::ServeError;

/// For how long a machine whose disk was full gets no new replica, unless the one that failed runs again. The room that
/// is freed when that one leaves says nothing.
const LACKS_SPACE_FOR: Duration = Duration::from_secs(600);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Breakdowns {
    by_shard: BTreeMap<u32, Breakdown>,
    was_full_at: Option<Instant>,
    /// The shards whose replicas have failed for that, and have not run with enough room since.
    were_full: BTreeSet<u32>,
}

impl Breakdowns {
    /// Notes why a node has ended, or has not started.
    pub(super) fn note(&mut self, shard: u32, why: Option<Breakdown>) {
        self.by_shard.extend(why.map(|why| (shard, why)));
        if why == Some(Breakdown::NoSpace) {
            self.was_full_at = Some(Instant::now());
            self.were_full.insert(shard);
        }
    }

    /// Its node is ready, on a disk that is or is not low on room.
    pub(super) fn note_ready(&mut self, shard: u32, is_disk_low: bool) {
        self.by_shard.remove(&shard);
        if !is_disk_low && self.were_full.remove(&shard) {
            self.was_full_at = None;
        }
    }

    /// Its node has left.
    pub(super) fn forget(&mut self, shard: u32) {
        self.were_full.remove(&shard);
        self.by_shard.remove(&shard);
    }

    pub(super) fn shards(&self, why: Breakdown) -> Vec<u32> {
        self.by_shard.iter().filter(|(_, own)| **own == why).map(|(shard, _)| *shard).collect()
    }

    pub(super) fn lacks_space(&self) -> bool {
        self.was_full_at.is_some_and(|at| at.elapsed() < LACKS_SPACE_FOR)
    }
}

/// The kind of a failure. A wrong setting or a port in use is none: the replica's data are as good as any.
pub(super) fn classify(error: &ServeError) -> Option<Breakdown> {
    match error {
        ServeError::Storage(StorageError::Corrupt(_))
        | ServeError::Shard(shard::StartError::Storage(StorageError::Corrupt(_))) => {
            Some(Breakdown::Damaged)
        }
        _ => of_sentence(&error.to_string()),
    }
}

/// openraft passes errors on as text, in which the standard library names their number.
pub(super) fn of_sentence(sentence: &str) -> Option<Breakdown> {
    let mut numbers = sentence
        .split("(os error ")
        .skip(1)
        .filter_map(|rest| rest.split_once(')')?.0.parse().ok());
    let is_full = |number| {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(std::io::Error::from_raw_os_error(number).kind(), StorageFull | QuotaExceeded)
    };
    numbers.any(is_full).then_some(Breakdown::NoSpace)
}
