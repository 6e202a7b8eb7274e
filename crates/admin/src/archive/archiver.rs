//! Stores one shard's log.

use std::collections::BTreeSet;
use std::time::Duration;

use archive::{
    Archive, CLOCKS_DIFFER_MS, Catalog, CheckpointObject, Era, LogObject, Position, Presence,
    RecordWriter, TimelineId, Watermark,
};
use base::random::random_u64;
use cluster::admin::{Admin, proto};
use cluster::survey::{Survey, Surveyed};
use prost::Message;
use tonic::Streaming;

use super::checkpoints::Checkpoints;
use super::clock::Clock;
use crate::error::{Error, Result};

/// Timeout for the next message of a node's stream.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A log object is closed after this many bytes, or at the end of the round. A single entry may be larger.
const LOG_OBJECT_BYTES: usize = 32 << 20;
/// If a leader's clock is wrong, its log counts as complete only until this long before the request.
const UNCERTAIN_MS: u64 = 1_000;

/// A shard's progress in the archive.
#[derive(Default)]
pub(super) struct ShardArchiver {
    /// `None`: it has no timeline yet.
    pub(super) timeline: Option<TimelineId>,
    /// The last entry in the archive, and its checksum.
    last: (Position, u32),
    pub(super) mark: Watermark,
    /// The timeline begins after this entry.
    pub(super) begins_at: u64,
    pub(super) checkpoints: Checkpoints,
    /// Names and sizes of newly stored objects, until the round collects them.
    pub(super) stored: Vec<(String, u64)>,
    /// Writes after this time are missing, since the shard had purged them. The round reports and clears this.
    pub(super) gap_after_ms: Option<u64>,
    /// The shard's log diverges from the timeline, for instance after a start on an old copy of its data folder.
    pub(super) is_rewound: bool,
}

/// What the shards of a round share.
pub(super) struct Round<'a> {
    pub(super) archive: &'a Archive,
    pub(super) clock: Clock,
    pub(super) era: Era,
    /// The last moment that can be restored, for the nodes' metrics; 0: none.
    pub(super) restorable_ms: u64,
}

pub(super) fn position(at: Option<proto::ArchivedPosition>) -> Result<Position> {
    let at = at.ok_or_else(|| Error::Protocol("a node sent a piece without a position".into()))?;
    Ok(Position { index: at.index, term: at.term })
}

impl ShardArchiver {
    /// Continues where the archive ends.
    pub(super) fn resume(catalog: &Catalog, era: Era, shard: u32) -> ShardArchiver {
        let Some(timeline) = catalog.furthest(era, shard) else { return ShardArchiver::default() };
        // Resume after the last log, even if a checkpoint is newer: the entries in between are needed too.
        let log = timeline
            .logs
            .iter()
            .max_by_key(|log| log.last.index)
            .map(|log| (log.last, log.checksum));
        let checkpoint = timeline.checkpoints.last();
        let Some(last) = log.or(checkpoint.map(|one| (one.at, one.checksum))) else {
            return ShardArchiver::default();
        };
        let mark = catalog.ledger.mark(&timeline.id).cloned().unwrap_or_default();
        // If the last log is lost, so is the time that it had reached.
        let until_ms = if mark.index <= last.0.index { mark.until_ms } else { 0 };
        ShardArchiver {
            timeline: Some(timeline.id.clone()),
            last,
            mark: Watermark { index: last.0.index, until_ms, ..mark },
            begins_at: timeline.logs.first().map_or(last.0.index, |first| first.after.index),
            checkpoints: Checkpoints::after(checkpoint),
            ..ShardArchiver::default()
        }
    }

    /// Whether the leader's data do not continue the timeline: the shard has lost its disks, or belongs to another
    /// store.
    pub(super) fn is_foreign(&self, leader: &Surveyed, nodes: &BTreeSet<u64>) -> bool {
        let founding = leader.answer.as_ref().ok().and_then(|status| status.founding);
        let is_other = match self.mark.founding.zip(founding) {
            Some((known, founding)) => known != founding,
            None => leader.group().is_some_and(|group| group.last_log < self.last.0.index),
        };
        // A shard with the number of a removed one has other nodes.
        is_other && (leader.shard == 0 || !self.mark.nodes.is_disjoint(nodes))
    }

    /// Stores what the shard's leader has committed by now.
    pub(super) async fn store_log(
        &mut self,
        round: &Round<'_>,
        survey: &Survey,
        (shard, presence): (u32, &Presence),
    ) -> Result<()> {
        let leader =
            survey.leader(shard).ok_or_else(|| Error::Unavailable("no leader answers".into()))?;
        let founding = leader.answer.as_ref().ok().and_then(|status| status.founding);
        let nodes: BTreeSet<u64> = presence.nodes.keys().copied().collect();
        let is_new = !self.mark.nodes.is_empty() && self.mark.nodes.is_disjoint(&nodes);
        if is_new && (founding.is_none() || founding != self.mark.founding) {
            *self = ShardArchiver::default();
        }
        let mut admin = survey.connect(leader).await?;
        let asked_ms = round.clock.now_ms();
        let pieces = self.begin(round, &mut admin, (shard, presence)).await?;
        (self.mark.founding, self.mark.nodes) = (founding, nodes);
        self.store_pieces(round, pieces, asked_ms).await?;
        // All replicas must retain their logs, since any of them may lead in the next round.
        let nodes = survey.shard(shard).unwrap_or_default().into_iter();
        let told =
            nodes.map(async |node| survey.connect(node).await?.keep_log(self.mark.index).await);
        for why in futures::future::join_all(told).await.into_iter().filter_map(Result::err) {
            tracing::debug!("a node may purge what the backup needs: {why}");
        }
        Ok(())
    }

    /// Requests the log, and starts a new timeline unless the log continues the current one.
    async fn begin(
        &mut self,
        round: &Round<'_>,
        leader: &mut Admin,
        (shard, presence): (u32, &Presence),
    ) -> Result<Streaming<proto::ArchivePiece>> {
        // A new shard is stored from its first entry, since it may have slots before it has a checkpoint.
        let has_position = self.timeline.is_some() || presence.absent_until_ms.is_some();
        let (Position { index, term }, checksum) = self.last;
        let after = has_position.then_some(proto::ArchivedPosition { index, term });
        let (archived_until_ms, archive) =
            (round.restorable_ms, round.archive.address().to_owned());
        let request = proto::ArchiveLogRequest { after, checksum, archived_until_ms, archive };
        let mut pieces = leader.archive_log(request).await?;
        let start = next(&mut pieces).await?.and_then(|piece| piece.start);
        let start = start
            .ok_or_else(|| Error::Protocol("a node did not say where its log begins".into()))?;
        if self.timeline.is_some() && start.at == after {
            return Ok(pieces);
        }
        let timeline = TimelineId::new(shard, round.era, round.clock.now_ms(), random_u64() as u32);
        let at = position(start.at)?;
        self.is_rewound = self.timeline.is_some() && at.index < index;
        if self.is_rewound {
            return Err(Error::Refused("its log differs from the stored one".into()));
        }
        let mut fresh = ShardArchiver {
            last: (at, start.checksum),
            begins_at: at.index,
            ..ShardArchiver::default()
        };
        fresh.mark.index = at.index;
        match presence.absent_until_ms.filter(|_| start.at == after) {
            Some(at_ms) => fresh.store_empty_checkpoint(round, &timeline, at_ms).await?,
            None if self.timeline.is_some() => fresh.gap_after_ms = Some(self.mark.until_ms),
            None => fresh.gap_after_ms = presence.absent_until_ms,
        }
        *self = ShardArchiver { timeline: Some(timeline), ..fresh };
        Ok(pieces)
    }

    /// Stores the checkpoint of a shard before its first entry.
    async fn store_empty_checkpoint(
        &mut self,
        round: &Round<'_>,
        timeline: &TimelineId,
        at_ms: u64,
    ) -> Result<()> {
        let checkpoint =
            CheckpointObject { at: Position::default(), checksum: 0, at_ms, base: 0, bytes: 0 };
        let (name, mut records) = (timeline.checkpoint(&checkpoint), RecordWriter::default());
        records.put_record(proto::ArchivedUnit::default().encode_to_vec().into());
        let bytes = round.archive.write(&name, &records).await?;
        self.stored.push((name, bytes));
        self.checkpoints = Checkpoints::after(Some(&checkpoint));
        Ok(())
    }

    async fn store_pieces(
        &mut self,
        round: &Round<'_>,
        mut pieces: Streaming<proto::ArchivePiece>,
        asked_ms: u64,
    ) -> Result<()> {
        // An implausible timestamp is replaced by the time of the request.
        let checked = |ms: u64, earliest_ms: u64| {
            (earliest_ms.saturating_sub(CLOCKS_DIFFER_MS)..=round.clock.now_ms() + CLOCKS_DIFFER_MS)
                .contains(&ms)
                .then_some(ms)
        };
        let (mut records, mut upto) = (RecordWriter::default(), None);
        while let Some(piece) = next(&mut pieces).await? {
            if !piece.data.is_empty() {
                records.put(piece.data);
                upto = piece.upto;
            }
            let is_over = piece.complete_until_ms > 0;
            if let Some(end) = upto.filter(|_| is_over || records.bytes() >= LOG_OBJECT_BYTES) {
                let last_ms = match end.last_ms {
                    // Raft's own entries have no time.
                    0 => 0,
                    ms => checked(ms, self.mark.until_ms).unwrap_or(asked_ms),
                };
                let log = LogObject {
                    after: self.last.0,
                    last: position(end.at)?,
                    checksum: end.checksum,
                    last_ms,
                    bytes: 0,
                };
                let name = self.timeline.as_ref().expect("it has begun").log(&log);
                let bytes = round.archive.write(&name, &records).await?;
                self.stored.push((name, bytes));
                (self.last, self.mark.index) = ((log.last, log.checksum), log.last.index);
                (records, upto) = (RecordWriter::default(), None);
            }
            if is_over {
                let certain_ms = asked_ms - UNCERTAIN_MS;
                let until_ms = checked(piece.complete_until_ms, certain_ms).unwrap_or(certain_ms);
                self.mark.until_ms = self.mark.until_ms.max(until_ms);
                return Ok(());
            }
        }
        Err(Error::Unavailable("the node ended the stream".into()))
    }
}

pub(super) async fn next(
    pieces: &mut Streaming<proto::ArchivePiece>,
) -> Result<Option<proto::ArchivePiece>> {
    let piece = tokio::time::timeout(SILENCE_MAX, pieces.message()).await;
    let piece = piece.map_err(|_| Error::Unavailable("the node stopped sending data".into()))?;
    piece.map_err(|status| Error::Unavailable(status.message().to_owned()))
}
