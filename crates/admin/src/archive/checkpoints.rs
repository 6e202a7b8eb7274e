//! Stores one shard's checkpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use archive::{Archive, CLOCKS_DIFFER_MS, CheckpointObject, TimelineId};
use cluster::admin::{Admin, proto};

use super::archiver::{next, position};
use super::clock::Clock;
use crate::error::{Error, Result};

/// A full checkpoint is stored every this many intervals, even without changes, so that older objects can be deleted.
/// With daily checkpoints, that is weekly.
const FULL_CHECKPOINT_EVERY: u64 = 7;

/// What is known of a timeline's checkpoints.
#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoints {
    /// The log index of the latest checkpoint.
    pub(super) index: u64,
    /// When the latest checkpoint was last stored, or found to be current.
    pub(super) checked_ms: u64,
    /// The hashes of its units; empty if another run has stored it.
    units: Vec<proto::ArchivedHash>,
    /// Total size of the incremental checkpoints since the last full one.
    incremental_bytes: u64,
    full_bytes: u64,
    pub(super) is_storing: bool,
    /// Why the last attempt has failed.
    pub(super) error: Option<Error>,
}

/// Progress of the running checkpoint uploads.
#[derive(Debug, Default)]
pub(super) struct UploadProgress {
    pub(super) done: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// The upload of one checkpoint.
pub(super) struct CheckpointTask {
    pub(super) archive: Archive,
    pub(super) timeline: TimelineId,
    pub(super) clock: Clock,
    pub(super) before: Checkpoints,
    /// The time of the oldest checkpoint that a restore of the present needs; `None`: it cannot be restored.
    pub(super) oldest_ms: Option<u64>,
    pub(super) every_ms: u64,
    /// The timeline's last log index, and the time until which the shard had no later entry.
    pub(super) end: (u64, u64),
    pub(super) upload: Arc<UploadProgress>,
}

/// The updated state, and the name and size of the new object if one was stored.
pub(super) type Stored = (Checkpoints, Option<(String, u64)>);

impl Checkpoints {
    /// The state when `last` is the latest checkpoint.
    pub(super) fn after(last: Option<&CheckpointObject>) -> Checkpoints {
        let (index, checked_ms) = last.map_or((0, 0), |last| (last.at.index, last.at_ms));
        Checkpoints { index, checked_ms, ..Checkpoints::default() }
    }
}

impl CheckpointTask {
    /// Uploads a node's checkpoint, incrementally if possible. `is_renewed`: the node first writes a new checkpoint,
    /// since its latest is too old.
    pub(super) async fn run(self, mut node: Admin, is_renewed: bool) -> Result<Stored> {
        if is_renewed {
            node.checkpoint().await?;
        }
        let (before, checked_ms) = (&self.before, self.clock.now_ms());
        let is_young = |ms| {
            checked_ms.saturating_sub(ms) < self.every_ms.saturating_mul(FULL_CHECKPOINT_EVERY)
        };
        let may_build_on = self.oldest_ms.is_some_and(is_young);
        // A restore reads all bases, so the increments together must stay smaller than the full checkpoint.
        let is_incremental = may_build_on
            && !before.units.is_empty()
            && before.incremental_bytes < before.full_bytes;
        let known = if is_incremental { before.units.clone() } else { Vec::new() };
        let mut pieces = node.archive_checkpoint(proto::ArchiveCheckpointRequest { known }).await?;
        let start = next(&mut pieces).await?.and_then(|piece| piece.start);
        let start = start.ok_or_else(|| {
            Error::Protocol("a node did not say what its checkpoint contains".into())
        })?;
        let at = position(start.at)?;
        if at.index <= before.index && may_build_on {
            return Ok((Checkpoints { checked_ms, ..self.before }, None));
        }
        let at_ms = match start.at_ms {
            // There were no writes since, so the checkpoint is valid until the end of the timeline.
            at_ms if at.index == before.index && at.index == self.end.0 => {
                at_ms.min(checked_ms).max(self.end.1)
            }
            at_ms if at_ms > self.clock.now_ms() + CLOCKS_DIFFER_MS => self.clock.now_ms(),
            at_ms => at_ms,
        };
        let base = if is_incremental { before.index } else { 0 };
        let name = self.timeline.checkpoint(&CheckpointObject {
            at,
            checksum: start.checksum,
            at_ms,
            base,
            bytes: 0,
        });
        self.upload.bytes.fetch_add(start.bytes, Ordering::Relaxed);
        let (mut writer, mut units) =
            (self.archive.write_checkpoint(name.clone(), start.bytes), Vec::new());
        let copied = async {
            while let Some(piece) = next(&mut pieces).await? {
                units.extend(piece.units);
                self.upload.done.fetch_add(piece.data.len() as u64, Ordering::Relaxed);
                writer.put(&piece.data).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(why) = copied.await {
            writer.abort().await;
            return Err(why);
        }
        let bytes = writer.finish().await?;
        let (incremental_bytes, full_bytes) = if is_incremental {
            (before.incremental_bytes + bytes, before.full_bytes)
        } else {
            (0, bytes)
        };
        let after = Checkpoints {
            index: at.index,
            checked_ms,
            units,
            incremental_bytes,
            full_bytes,
            ..Checkpoints::default()
        };
        Ok((after, Some((name, bytes))))
    }
}
