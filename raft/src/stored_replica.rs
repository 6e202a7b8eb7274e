//! Reads the checkpoint and the log in a data folder without starting its node: a copy, or one that was given up.
//!
//! Invariant: the folder stays as it is. Opening a log repairs its tail, so that is done in a scratch copy.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use crate::archive::{archived, position};
use crate::checkpoint::{Checkpoints, Stores};
use crate::disk::RealDisk;
use crate::disk::files::cannot;
use crate::log::{Log, LogOptions, is_cut_short, read_beside, replay};
use crate::storage::{LOG_DIR, PACKS_DIR};
use crate::{
    ArchivedCheckpoint, ArchivedEntry, GroupId, NodeState, Position, Storage, StorageError,
    StorageResult,
};

/// The replica of a shard in a data folder.
pub struct StoredReplica {
    /// The cluster for which the folder was made.
    pub cluster: String,
    /// Its shard.
    pub group: GroupId,
    /// Whether the folder also has a replica of the meta group.
    pub has_meta_group: bool,
    /// Whether its log ends too early, so that any number of entries may be missing.
    pub is_cut_short: bool,
    log: Log,
    checkpoints: Arc<Checkpoints>,
}

impl StoredReplica {
    /// Opens `dir` by way of the new folder `scratch`. `None`: it never had an entry. Blocks on the disk.
    pub fn open(
        dir: &Path,
        state: &NodeState,
        scratch: &Path,
    ) -> StorageResult<Option<StoredReplica>> {
        let refused = |what: &str| StorageError::Refused(what.to_owned());
        if Storage::is_in_use(dir) {
            return Err(refused("its node runs: stop it, or use `ringfort admin backup`"));
        }
        for part in [LOG_DIR, PACKS_DIR] {
            copy_files(&dir.join(part), &scratch.join(part))
                .map_err(|error| cannot("copy", &dir.join(part), error))?;
        }
        let open = |part| {
            RealDisk::open(&scratch.join(part)).map_err(|error| cannot("open", scratch, error))
        };
        replay(&open(LOG_DIR)?, |id| {
            let journal = read_beside(dir, id)?;
            if journal.is_none() {
                tracing::warn!(
                    "{} lacks its machine's folder `journal`: if the machine lost power, its last writes are only there",
                    dir.display()
                );
            }
            Ok(journal.or(Some(Vec::new())))
        })?;
        let is_cut_short = is_cut_short(&open(LOG_DIR)?, state.own.log_end)?;
        let log = Log::open_dir(&scratch.join(LOG_DIR), LogOptions::default())?;
        let packs = open(PACKS_DIR)?;
        let (node, cluster) = Stores::owner(&packs)?.ok_or_else(|| {
            refused("it is incomplete, or has the formats of 0.1.0: start its node, and use `ringfort admin backup`")
        })?;
        let groups = log.groups();
        let stores = Stores::open(Arc::new(packs), &cluster, node, groups.is_empty())?;
        // The meta group has the highest number.
        let Some(&group) = groups.iter().min().filter(|group| **group < GroupId::MAX) else {
            return Ok(None);
        };
        let checkpoints = stores.checkpoints(group)?;
        Ok(Some(StoredReplica {
            cluster,
            group,
            has_meta_group: groups.len() > 1,
            is_cut_short,
            log,
            checkpoints,
        }))
    }

    /// Its group's founding, by the state of its node.
    pub fn founding(&self, state: &NodeState) -> Option<u64> {
        state.foundings.get(&self.group).copied()
    }

    /// Its current checkpoint.
    pub fn checkpoint(&self) -> Option<ArchivedCheckpoint> {
        self.checkpoints.current().map(ArchivedCheckpoint::of)
    }

    /// Its last entry. That may not have been committed, but a replica does not know of every commit.
    pub fn last(&self) -> Position {
        let in_checkpoint = self.checkpoint().map(|checkpoint| checkpoint.at);
        position(self.log.group(self.group).reader().last()).max(in_checkpoint.unwrap_or_default())
    }

    /// Some entries from this index on; none after the last.
    pub async fn entries(&self, from: u64) -> StorageResult<Vec<ArchivedEntry>> {
        let reader = self.log.group(self.group).reader();
        let read = reader.read_committed(from, self.last().index + 1).await;
        Ok(read
            .map_err(|error| StorageError::Log(error.to_string()))?
            .into_iter()
            .map(archived)
            .collect())
    }
}

fn copy_files(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let entry = entry?;
        // A mount point has `lost+found`.
        if entry.path().is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
        Ok(())
    })
}
