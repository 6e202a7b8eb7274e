//! Stores one shard's log and checkpoints.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use archive::{Archive, CheckpointObject, LogObject, LogWriter, Position, ShardProgress, Timeline};
use cluster::admin::{Admin, proto};
use ring::rand::{SecureRandom, SystemRandom};
use shard::base::clock::unix_ms;
use tonic::Streaming;

/// Longest wait for the next piece.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// An object of the log ends after this many bytes, or with the round. A single entry may have more.
const LOG_OBJECT_BYTES: usize = 32 << 20;

/// Checkpoints in a row that leave out what has not changed: a week's, if there is one a day.
const BASED_MAX: u32 = 6;

/// How far a shard is in the archive.
pub(super) struct ShardArchiver {
    pub(super) id: u32,
    /// The timeline that is being written; empty: there is none yet.
    pub(super) timeline: String,
    /// The last entry in the archive, and its checksum.
    last: Option<(Position, u32)>,
    /// All earlier writes are in the archive.
    pub(super) until_ms: u64,
    /// The timeline's last checkpoint.
    pub(super) checkpoint: Option<StoredCheckpoint>,
    pub(super) is_storing_checkpoint: bool,
    /// The timeline begins after this entry.
    begins_at: u64,
}

/// A checkpoint in the archive, on which the next one can be based.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredCheckpoint {
    index: u64,
    at_ms: u64,
    pub(super) bytes: u64,
    /// The hashes of its units; empty if another run has stored it.
    units: Vec<proto::ArchivedHash>,
    /// How many were stored since the last one that has all units, and their size.
    based: (u32, u64),
    /// The size of that one.
    whole_bytes: u64,
}

/// How much of the checkpoints was read that are being stored.
#[derive(Debug, Default)]
pub(super) struct Copying {
    pub(super) done: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// What a round has stored of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) bytes: u64,
    /// Writes after this time are missing, since the shard no longer had them.
    pub(super) gap_after_ms: Option<u64>,
}

fn position(at: Option<proto::ArchivedPosition>) -> Result<Position, String> {
    let at = at.ok_or("a node sent a piece without a position")?;
    Ok(Position { index: at.index, term: at.term })
}

impl ShardArchiver {
    /// A shard that is not in the archive yet.
    pub(super) fn new(id: u32) -> ShardArchiver {
        ShardArchiver {
            id,
            timeline: String::new(),
            last: None,
            until_ms: 0,
            checkpoint: None,
            is_storing_checkpoint: false,
            begins_at: 0,
        }
    }

    /// Continues where the archive ends.
    pub(super) fn resume(
        id: u32,
        timeline: &Timeline,
        progress: Option<&ShardProgress>,
    ) -> ShardArchiver {
        let progress = progress.filter(|progress| progress.timeline == timeline.name);
        let checkpoint = timeline.checkpoints.last().map(|last| StoredCheckpoint {
            index: last.at.index,
            at_ms: last.at_ms,
            ..StoredCheckpoint::default()
        });
        ShardArchiver {
            id,
            timeline: timeline.name.clone(),
            last: timeline.last(),
            until_ms: progress.map_or(0, |progress| progress.until_ms),
            checkpoint,
            is_storing_checkpoint: false,
            begins_at: timeline.logs.first().map_or(0, |first| first.after.index),
        }
    }

    /// The index of the last entry in the archive. A node recognises its log by it.
    pub(super) fn last_index(&self) -> u64 {
        self.last.map_or(0, |(last, _)| last.index)
    }

    /// How far it is, for the archive.
    pub(super) fn progress(&self) -> ShardProgress {
        let (timeline, index) = (self.timeline.clone(), self.last_index());
        ShardProgress { timeline, index, until_ms: self.until_ms }
    }

    /// Whether the timeline needs a checkpoint now.
    pub(super) fn is_checkpoint_due(&self, every: Duration) -> bool {
        let every_ms = u64::try_from(every.as_millis()).unwrap_or(u64::MAX);
        let is_old = |at: u64| unix_ms() >= at.saturating_add(every_ms);
        let has_log = !self.timeline.is_empty() && !self.is_storing_checkpoint;
        has_log && self.checkpoint.as_ref().is_none_or(|last| is_old(last.at_ms))
    }

    /// Whether a node's checkpoint belongs to the timeline.
    pub(super) fn can_use(&self, checkpoint: u64) -> bool {
        checkpoint > 0 && checkpoint >= self.begins_at
    }

    /// Stores what the shard's leader has committed by now.
    pub(super) async fn store_log(
        &mut self,
        archive: &Archive,
        leader: &mut Admin,
    ) -> Result<Stored, String> {
        let after =
            self.last.map(|(at, _)| proto::ArchivedPosition { index: at.index, term: at.term });
        let request = proto::ArchiveLogRequest {
            after,
            checksum: self.last.map_or(0, |(_, checksum)| checksum),
            archived_until_ms: self.until_ms,
            archive: archive.address().to_owned(),
        };
        let mut pieces = leader.archive_log(request).await.map_err(|error| error.to_string())?;
        let start = next(&mut pieces).await?.and_then(|piece| piece.start);
        let start = start.ok_or("a node did not say where its log begins")?;
        let mut stored = Stored::default();
        if after.is_none() || start.at != after {
            stored.gap_after_ms = after.map(|_| self.until_ms);
            self.begin_timeline(position(start.at)?, start.checksum);
        }
        let (mut records, mut upto) = (LogWriter::default(), None);
        while let Some(piece) = next(&mut pieces).await? {
            if !piece.data.is_empty() {
                records.put(piece.data);
                upto = piece.upto;
            }
            let is_over = piece.complete_until_ms > 0;
            if let Some(end) = upto.filter(|_| is_over || records.bytes() >= LOG_OBJECT_BYTES) {
                stored.bytes += self.store_records(archive, &records, end).await?;
                self.until_ms = self.until_ms.max(end.last_ms);
                (records, upto) = (LogWriter::default(), None);
            }
            if is_over {
                self.until_ms = self.until_ms.max(piece.complete_until_ms);
                return Ok(stored);
            }
        }
        Err("the node ended the stream".into())
    }

    /// Begins after an entry from which nothing is missing.
    fn begin_timeline(&mut self, at: Position, checksum: u32) {
        let mut random = [0; 4];
        SystemRandom::new().fill(&mut random).expect("the operating system has random numbers");
        self.timeline = format!("{:013}-{:08x}", unix_ms(), u32::from_le_bytes(random));
        self.last = Some((at, checksum));
        self.begins_at = at.index;
        self.checkpoint = None;
    }

    async fn store_records(
        &mut self,
        archive: &Archive,
        records: &LogWriter,
        end: proto::ArchivedUpto,
    ) -> Result<u64, String> {
        let (after, _) = self.last.expect("a timeline has a beginning");
        let last = position(end.at)?;
        let log = LogObject { after, last, checksum: end.checksum, last_ms: end.last_ms };
        let bytes = archive.write_log(self.id, &self.timeline, &log, records).await;
        let bytes = bytes.map_err(|error| error.to_string())?;
        self.last = Some((last, end.checksum));
        Ok(bytes)
    }
}

/// Stores a node's last checkpoint in a timeline, without what has not changed since the one before.
pub(super) async fn store_checkpoint(
    archive: Archive,
    (shard, timeline): (u32, &str),
    before: Option<StoredCheckpoint>,
    mut node: Admin,
    copying: &Copying,
) -> Result<StoredCheckpoint, String> {
    let before = before.unwrap_or_default();
    let base = if before.is_base() { before.clone() } else { StoredCheckpoint::default() };
    let request = proto::ArchiveCheckpointRequest { known: base.units };
    let mut pieces = node.archive_checkpoint(request).await.map_err(|error| error.to_string())?;
    let start = next(&mut pieces).await?.and_then(|piece| piece.start);
    let start = start.ok_or("a node did not say what its checkpoint contains")?;
    let at = position(start.at)?;
    if at.index <= before.index {
        // The shard has written too little for another one, which is as little to replay.
        return Ok(StoredCheckpoint { at_ms: unix_ms(), bytes: 0, ..before });
    }
    copying.bytes.fetch_add(start.bytes, Ordering::Relaxed);
    let (checksum, at_ms) = (start.checksum, start.at_ms);
    let checkpoint = CheckpointObject { at, checksum, at_ms, base: base.index };
    let mut writer = archive.write_checkpoint(shard, timeline, &checkpoint);
    let mut units = Vec::new();
    let copied = async {
        while let Some(piece) = next(&mut pieces).await? {
            units.extend(piece.units);
            copying.done.fetch_add(piece.data.len() as u64, Ordering::Relaxed);
            writer.put(&piece.data).await.map_err(|error| error.to_string())?;
        }
        Ok::<_, String>(())
    };
    if let Err(why) = copied.await {
        writer.abort().await;
        return Err(why);
    }
    let bytes = writer.finish().await.map_err(|error| error.to_string())?;
    let stored = StoredCheckpoint { index: at.index, at_ms, bytes, units, ..base };
    Ok(match stored.whole_bytes {
        0 => StoredCheckpoint { whole_bytes: bytes, ..stored },
        _ => StoredCheckpoint { based: (base.based.0 + 1, base.based.1 + bytes), ..stored },
    })
}

impl StoredCheckpoint {
    /// Whether the next one can leave out what has not changed. A restore reads all that it is based on, so these may
    /// not have more than twice the data.
    fn is_base(&self) -> bool {
        let (count, bytes) = self.based;
        !self.units.is_empty() && count < BASED_MAX && bytes < self.whole_bytes
    }
}

async fn next(
    pieces: &mut Streaming<proto::ArchivePiece>,
) -> Result<Option<proto::ArchivePiece>, String> {
    let piece = tokio::time::timeout(SILENCE_MAX, pieces.message()).await;
    let piece = piece.map_err(|_| "the node stopped sending data".to_owned())?;
    piece.map_err(|status| status.message().to_owned())
}
