//! Logs the progress of a large node's move to packs.

use crate::checkpoint::Checkpoints;
use crate::{GroupId, Level};

/// Bytes written between two progress lines: some seconds on most disks.
const LOG_EVERY_BYTES: u64 = 1 << 30;

/// Counts what is written while checkpoints move to packs; logs nothing for other checkpoints.
pub(crate) struct MoveProgress {
    group: GroupId,
    /// About as much will be written; zero if nothing moves.
    total: u64,
    written: u64,
    logged: u64,
}

impl MoveProgress {
    /// Of a checkpoint at this level.
    pub(crate) fn new(checkpoints: &std::sync::Arc<Checkpoints>, level: Level) -> MoveProgress {
        let moves = checkpoints.is_moving() && checkpoints.records_for(level).is_none();
        let total = checkpoints.current().filter(|_| moves).map_or(0, |current| current.bytes());
        MoveProgress { group: checkpoints.group(), total, written: 0, logged: 0 }
    }

    /// Counts bytes that were written.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.written += bytes as u64;
        if self.total == 0 || self.written - self.logged < LOG_EVERY_BYTES {
            return;
        }
        self.logged = self.written;
        // The state may have grown since its last checkpoint.
        let percent = (self.written.saturating_mul(100) / self.total).min(99);
        tracing::info!(
            group = self.group,
            "moving checkpoints to their new format: {} MiB written, {percent} %",
            self.written >> 20,
        );
    }
}
