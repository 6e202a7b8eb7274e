//! Stores one shard's checkpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use archive::{Archive, CLOCKS_DIFFER_MS, CheckpointObject, TimelineId};
use cluster::admin::{Admin, proto};

use super::archiver::{next, position};
use super::clock::Clock;
use super::text;

/// Every so many intervals a checkpoint has all data, also if none have changed: a week's, with one a day. Older objects
/// can then go.
const WHOLE_EVERY: u64 = 7;

/// What is known of a timeline's checkpoints.
#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoints {
    /// The last entry of the last one.
    pub(super) index: u64,
    /// When it was last found to be new enough.
    pub(super) checked_ms: u64,
    /// The hashes of its units; empty if another run has stored it.
    units: Vec<proto::ArchivedHash>,
    /// The size of those since the last one that has all units.
    based_bytes: u64,
    whole_bytes: u64,
    pub(super) is_storing: bool,
    /// Why the last attempt has failed.
    pub(super) error: Option<String>,
}

/// How much of the checkpoints was read that are being stored.
#[derive(Debug, Default)]
pub(super) struct Copying {
    pub(super) done: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// The storing of a checkpoint.
pub(super) struct Task {
    pub(super) archive: Archive,
    pub(super) timeline: TimelineId,
    pub(super) clock: Clock,
    pub(super) before: Checkpoints,
    /// The time of the oldest checkpoint that a restore of the present needs; `None`: it cannot be restored.
    pub(super) oldest_ms: Option<u64>,
    pub(super) every_ms: u64,
    /// The timeline's last entry, and until when it has no other.
    pub(super) end: (u64, u64),
    pub(super) copying: Arc<Copying>,
}

/// The checkpoints afterwards, and the name and size of a new one.
pub(super) type Stored = (Checkpoints, Option<(String, u64)>);

impl Checkpoints {
    /// With this as the last one.
    pub(super) fn after(last: Option<&CheckpointObject>) -> Checkpoints {
        let (index, checked_ms) = last.map_or((0, 0), |last| (last.at.index, last.at_ms));
        Checkpoints { index, checked_ms, ..Checkpoints::default() }
    }
}

impl Task {
    /// Stores a node's checkpoint, without what has not changed since the one before. `is_renewed`: the node writes one
    /// first, since its last one is not recent enough.
    pub(super) async fn run(self, mut node: Admin, is_renewed: bool) -> Result<Stored, String> {
        if is_renewed {
            node.checkpoint().await.map_err(|error| error.to_string())?;
        }
        let (before, checked_ms) = (&self.before, self.clock.now_ms());
        let is_young =
            |ms| checked_ms.saturating_sub(ms) < self.every_ms.saturating_mul(WHOLE_EVERY);
        let may_build_on = self.oldest_ms.is_some_and(is_young);
        // A restore reads all bases, so these may not have more than twice the data.
        let is_based =
            may_build_on && !before.units.is_empty() && before.based_bytes < before.whole_bytes;
        let known = if is_based { before.units.clone() } else { Vec::new() };
        let pieces = node.archive_checkpoint(proto::ArchiveCheckpointRequest { known }).await;
        let mut pieces = pieces.map_err(|error| error.to_string())?;
        let start = next(&mut pieces).await?.and_then(|piece| piece.start);
        let start = start.ok_or("a node did not say what its checkpoint contains")?;
        let at = position(start.at)?;
        if at.index <= before.index && may_build_on {
            return Ok((Checkpoints { checked_ms, ..self.before }, None));
        }
        let at_ms = match start.at_ms {
            // Nothing was written since, so it is as new as that.
            at_ms if at.index == before.index && at.index == self.end.0 => {
                at_ms.min(checked_ms).max(self.end.1)
            }
            at_ms if at_ms > self.clock.now_ms() + CLOCKS_DIFFER_MS => self.clock.now_ms(),
            at_ms => at_ms,
        };
        let base = if is_based { before.index } else { 0 };
        let name = self.timeline.checkpoint(&CheckpointObject {
            at,
            checksum: start.checksum,
            at_ms,
            base,
            bytes: 0,
        });
        self.copying.bytes.fetch_add(start.bytes, Ordering::Relaxed);
        let (mut writer, mut units) =
            (self.archive.write_checkpoint(name.clone(), start.bytes), Vec::new());
        let copied = async {
            while let Some(piece) = next(&mut pieces).await? {
                units.extend(piece.units);
                self.copying.done.fetch_add(piece.data.len() as u64, Ordering::Relaxed);
                writer.put(&piece.data).await.map_err(text)?;
            }
            Ok::<_, String>(())
        };
        if let Err(why) = copied.await {
            writer.abort().await;
            return Err(why);
        }
        let bytes = writer.finish().await.map_err(text)?;
        let (based_bytes, whole_bytes) =
            if is_based { (before.based_bytes + bytes, before.whole_bytes) } else { (0, bytes) };
        let after = Checkpoints {
            index: at.index,
            checked_ms,
            units,
            based_bytes,
            whole_bytes,
            ..Checkpoints::default()
        };
        Ok((after, Some((name, bytes))))
    }
}
