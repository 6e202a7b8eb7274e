//! Moves a node from sled to packs, as soon as the feature level of its groups allows that.
//!
//! Each group writes one complete checkpoint into packs. When no group needs the sled store any more, vote leases and
//! identity are copied beside the packs, and the store is removed.
//!
//! Invariant: the identity is copied last. A start that finds it beside the packs removes the store.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::level;
use tokio::time::Instant;

use super::node_records;
use super::records::{self, MANIFESTS, Records};
use crate::checkpoint::{self, Checkpoints, Stores};
use crate::{Group, Level, StorageError, StorageResult};

/// Interval between attempts while the disk has no room: each may write gigabytes before it fails.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Interval between checks whether the level rose, and whether the old store is still being read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What the move of a group's checkpoints into packs needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PackMigration {
    /// Nothing yet: the group's level does not allow the move.
    NotYet,
    /// A new checkpoint, which is written into packs.
    Due,
    /// Another attempt at that checkpoint, for which the disk had no room.
    LacksRoom,
    /// Nothing more: all checkpoints are in packs.
    Done,
}

/// Migrates one group. Ends when the node has no sled store, or when `group` returns `None`.
pub(crate) async fn move_to_packs(group: impl Fn() -> Option<Group>) {
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    let mut last_attempt = Instant::now();
    loop {
        checks.tick().await;
        let Some(group) = group() else { return };
        match group.checkpoints().pack_migration() {
            PackMigration::NotYet => {}
            PackMigration::LacksRoom if last_attempt.elapsed() < RETRY_INTERVAL => {}
            PackMigration::Due | PackMigration::LacksRoom => {
                group.checkpoints().allow_retry();
                last_attempt = Instant::now();
                // openraft makes one checkpoint at a time, however often it is asked.
                if group.begin_checkpoint().await.is_err() {
                    return;
                }
            }
            PackMigration::Done => {
                let stores = Arc::clone(group.stores());
                match checkpoint::blocking(move || stores.remove_records()).await {
                    Ok(false) => {}
                    Ok(true) => return,
                    // Perhaps the disk is full. Nothing has changed, and the old store does no harm.
                    Err(error @ StorageError::Io { .. }) => {
                        drop(group);
                        tracing::warn!("cannot remove the old checkpoint store yet: {error}");
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                    Err(error) => return group.fail(&error),
                }
            }
        }
    }
}

impl Checkpoints {
    /// The records into which a checkpoint of this level is written; `None`: it is written into packs.
    pub(crate) fn records_for(&self, level: Level) -> Option<Arc<Records>> {
        let is_for_packs = level >= level::PACKS || self.has_packs();
        if is_for_packs { None } else { self.records.lock().clone() }
    }

    /// Whether the next checkpoint in packs replaces records.
    pub(crate) fn is_moving(&self) -> bool {
        !self.has_packs() && self.records.lock().as_ref().is_some_and(|old| old.current().is_some())
    }

    /// What the move of this group's checkpoints into packs needs next.
    pub(crate) fn pack_migration(&self) -> PackMigration {
        if self.level().get() < level::PACKS {
            PackMigration::NotYet
        } else if !self.is_moving() {
            PackMigration::Done
        } else if self.lacked_room.load(Ordering::Relaxed) {
            PackMigration::LacksRoom
        } else {
            PackMigration::Due
        }
    }

    /// Allows another attempt after [`PackMigration::LacksRoom`].
    pub(crate) fn allow_retry(&self) {
        self.lacked_room.store(false, Ordering::Relaxed);
    }

    /// Whether a checkpoint of this level failed only because the disk has no room for the move to packs:
    /// then the old one stays, and the node continues.
    pub(crate) fn can_postpone(&self, failure: &StorageError, level: Level) -> bool {
        let is_full = matches!(failure, StorageError::Io { error, .. }
            if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded));
        let can_postpone = is_full && level >= level::PACKS && self.is_moving();
        self.lacked_room.fetch_or(can_postpone, Ordering::Relaxed);
        can_postpone
    }

    /// Drops the records if they are not needed any more. Returns whether there are none.
    fn release_records(&self) -> bool {
        let mut records = self.records.lock();
        let Some(held) = &*records else { return true };
        let is_moved = self.has_packs() || held.current().is_none();
        let is_read = Arc::strong_count(held) > 1;
        if self.level().get() >= level::PACKS && is_moved && !is_read {
            *records = None;
        }
        records.is_none()
    }
}

impl Stores {
    /// Removes the sled store if no replica needs it any more. Returns whether there is none.
    pub(crate) fn remove_records(&self) -> StorageResult<bool> {
        let mut records = self.records.lock();
        let Some(store) = records.as_deref() else { return Ok(true) };
        if !self.open_groups().iter().all(|group| group.release_records()) {
            return Ok(false);
        }
        for key in store.keys(MANIFESTS)? {
            let is_moved = records::group_of(&key).map(|group| self.has_packs(group));
            if is_moved.transpose()? != Some(true) {
                // A replica that is not running has its only checkpoint there.
                return Ok(false);
            }
        }
        for record in node_records::list(store)? {
            let content = node_records::read(store, record)?.ok_or_else(|| record.damaged())?;
            self.write_file(record, &content)?;
        }
        if let Err(error) = store.remove() {
            tracing::warn!("cannot remove the old checkpoint store, the next start will: {error}");
        }
        *records = None;
        tracing::info!("all checkpoints are in packs; the old checkpoint store was removed");
        Ok(true)
    }
}
