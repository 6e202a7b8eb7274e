//! Reads a checkpoint into the stream of a snapshot, no faster than the process may send snapshots.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Hub;
use super::limits::SNAPSHOT_PARTS_IN_FLIGHT;
use crate::checkpoint::{self, Checkpoint};
use crate::checksum::crc32c;
use crate::pb::snapshot_part::Part;
use crate::types::Vote;
use crate::{StorageResult, UnitId, pb, wire};

/// How far snapshots may be ahead of their rate, since a timer cannot wait for single chunks.
const BURST: Duration = Duration::from_millis(10);

/// Until when the bytes of all snapshots so far have used up their rate.
#[derive(Default)]
pub(super) struct Pace(Mutex<Option<Instant>>);

impl Pace {
    /// Counts bytes, and returns how long to wait before they are sent.
    fn delay(&self, bytes: usize, bytes_per_s: u64, now: Instant) -> Duration {
        let mut until = self.0.lock();
        let from = until.map_or(now, |until| until.max(now));
        *until = Some(from + Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64));
        (from - now).saturating_sub(BURST)
    }
}

/// A snapshot to send.
pub(super) struct Outgoing {
    pub(super) checkpoint: Checkpoint,
    /// How many chunks the receiver has; `None`: its version neither resumes nor takes compressed chunks.
    pub(super) resumed: Option<u64>,
    /// What its state takes in memory.
    pub(super) memory_bytes: u64,
    pub(super) hub: Hub,
    /// 0: no limit.
    pub(super) bytes_per_s: u64,
}

impl Outgoing {
    /// Sends until the end, or until the receiver is gone. Reads several chunks at a time, so that a blocking thread is
    /// used only while the disk is read, and not while the network is slow.
    pub(super) async fn send(
        self,
        vote: Vote,
        parts: mpsc::Sender<pb::SnapshotPart>,
    ) -> StorageResult<()> {
        let send = async |part| parts.send(pb::SnapshotPart { part: Some(part) }).await.is_ok();
        let (manifest, resumed_chunks) = (self.checkpoint.manifest(), self.resumed.unwrap_or(0));
        let head = pb::SnapshotHead {
            vote: Some(wire::vote(&vote)),
            manifest: Some(manifest.encode()),
            resumed_chunks,
            memory_bytes: self.memory_bytes,
        };
        if !send(Part::Head(head)).await {
            return Ok(());
        }
        let ids = manifest
            .units
            .iter()
            .flat_map(|(id, unit)| (0..unit.chunks).map(|number| (*id, number)));
        let ids: Vec<(UnitId, u32)> = ids.skip(resumed_chunks as usize).collect();
        for batch in ids.chunks(SNAPSHOT_PARTS_IN_FLIGHT) {
            let (from, batch, as_stored) =
                (self.checkpoint.clone(), batch.to_vec(), self.resumed.is_some());
            let read =
                move || batch.into_iter().map(|id| read_chunk(&from, id, as_stored)).collect();
            let chunks: Vec<pb::Chunk> = checkpoint::blocking(read).await?;
            for chunk in chunks {
                self.wait_for_turn(chunk.data.len()).await;
                if !send(Part::Chunk(chunk)).await {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn wait_for_turn(&self, bytes: usize) {
        if self.bytes_per_s > 0 {
            let delay = self.hub.snapshot_pace().delay(bytes, self.bytes_per_s, Instant::now());
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
        }
    }
}

fn read_chunk(
    from: &Checkpoint,
    (unit, number): (UnitId, u32),
    as_stored: bool,
) -> StorageResult<pb::Chunk> {
    let (data, is_compressed) = match as_stored {
        true => {
            from.stored_chunk(unit, number).map(|stored| (stored.bytes, stored.is_compressed))?
        }
        false => (from.chunk(unit, number)?, false),
    };
    Ok(pb::Chunk { unit, number, checksum: crc32c(&data), data: data.into(), is_compressed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_share_their_rate_and_save_none_of_it() {
        let (pace, now, second) = (Pace::default(), Instant::now(), Duration::from_secs(1));
        let delays = [0, 0, 0, 60, 60].map(|at| pace.delay(1000, 1000, now + second * at));
        assert_eq!(
            delays,
            [Duration::ZERO, second - BURST, 2 * second - BURST, Duration::ZERO, second - BURST]
        );
    }
}
