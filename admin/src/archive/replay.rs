//! Reads a shard from an archive, and brings its data to a moment.
//!
//! One thread applies what this one reads, so that neither waits for the other.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use archive::{Archive, ArchiveError, Plan, Records};
use cluster::admin::proto::{ArchivedEntry, ArchivedUnit};
use futures::StreamExt;
use keyspace::DATABASES_MAX;
use prost::Message;
use raft::{Position, UnitId};
use shard::replay::{Replay, time_of};
use tokio::sync::mpsc;

use super::cut::Cut;
use crate::rdb_file::cannot;

/// Entries that may wait to be applied: most are short.
const ENTRIES_MAX: usize = 256;
/// Units that may wait to be loaded: each has the data of a slot.
const UNITS_MAX: usize = 8;
/// Parts of the log that are requested before they are applied. Most have the writes of a few seconds, so that a day's
/// would take minutes if each were only requested after the one before.
const LOGS_AHEAD: usize = 16;
/// Written at once.
const WRITE_BYTES: usize = 1 << 20;

/// Replays a shard up to a moment. An error names the object to blame, if there is one.
pub(super) async fn replay(
    archive: &Archive,
    is_clustered: bool,
    plan: &Plan,
    at_ms: u64,
) -> Result<Replay, ArchiveError> {
    let (units, units_read) = mpsc::channel(UNITS_MAX);
    let (entries, entries_read) = mpsc::channel(ENTRIES_MAX);
    let (at, cut) = (plan.checkpoints[0].at, Cut::new(plan, at_ms));
    let at = Position { index: at.index, term: at.term };
    let replaying = tokio::task::spawn_blocking(move || {
        apply(begin(is_clustered, at, units_read)?, cut, entries_read)
    });
    let read = async move {
        pass_on_units(archive, plan, units).await?;
        pass_on_entries(archive, plan, entries).await
    };
    // The replay ends with what it has got, which counts only if that was all.
    let (read, replayed) = (read.await, replaying.await.expect("a replay does not panic"));
    read?;
    replayed.map_err(|why| ArchiveError::Refused(format!("shard {}: {why}", plan.timeline.shard)))
}

/// Writes a shard's keys as an RDB file.
pub(super) fn write(replay: Replay, path: &Path) -> Result<(), String> {
    let mut file = File::create(path).map_err(|error| cannot("create", path, &error))?;
    let (mut rdb, mut buffer, mut more) = (replay.into_rdb(), Vec::new(), true);
    while more {
        more = rdb.write(&mut buffer)?;
        if buffer.len() >= WRITE_BYTES || !more {
            file.write_all(&buffer).map_err(|error| cannot("write", path, &error))?;
            buffer.clear();
        }
    }
    Ok(())
}

/// Passes on the units of a checkpoint. Those that have not changed are read from the checkpoints that it is based on;
/// all have their units in the same order.
async fn pass_on_units(
    archive: &Archive,
    plan: &Plan,
    to: mpsc::Sender<ArchivedUnit>,
) -> Result<(), ArchiveError> {
    let mut parts = Vec::new();
    for checkpoint in &plan.checkpoints {
        parts.push(archive.read(&plan.timeline.checkpoint(checkpoint)).await?);
    }
    let (newest, bases) = parts.split_first_mut().expect("a plan has a checkpoint");
    // Their first records have no unit.
    for base in &mut *bases {
        next::<ArchivedUnit>(base).await?;
    }
    while let Some(mut unit) = next::<ArchivedUnit>(newest).await? {
        let id = unit.unit;
        for base in &mut *bases {
            if !unit.is_unchanged {
                break;
            }
            unit = loop {
                let found = next::<ArchivedUnit>(base).await?.filter(|found| found.unit <= id);
                let found = found.ok_or_else(|| newest.damaged("its base lacks a unit"))?;
                if found.unit == id {
                    break found;
                }
            };
        }
        if unit.is_unchanged {
            return Err(newest.damaged("a unit has no data"));
        }
        if to.send(unit).await.is_err() {
            break;
        }
    }
    Ok(())
}

async fn pass_on_entries(
    archive: &Archive,
    plan: &Plan,
    to: mpsc::Sender<ArchivedEntry>,
) -> Result<(), ArchiveError> {
    let logs = plan.logs.iter().map(async |log| (log, archive.read(&plan.timeline.log(log)).await));
    let (mut logs, mut last) =
        (futures::stream::iter(logs).buffered(LOGS_AHEAD), plan.checkpoints[0].at.index);
    while let Some((log, records)) = logs.next().await {
        let mut records = records?;
        while let Some(entry) = next::<ArchivedEntry>(&mut records).await? {
            // A part of the log can begin before the checkpoint, or within the last part.
            if entry.index == last + 1 {
                last = entry.index;
                if to.send(entry).await.is_err() {
                    return Ok(());
                }
            }
        }
        if last != log.last.index {
            return Err(records.damaged("it lacks entries"));
        }
    }
    Ok(())
}

/// The next record of an object.
pub(super) async fn next<M: Message + Default>(
    records: &mut Records,
) -> Result<Option<M>, ArchiveError> {
    let record = records.next().await?.map(M::decode).transpose();
    record.map_err(|_| records.damaged("a record cannot be decoded"))
}

fn begin(
    is_clustered: bool,
    at: Position,
    mut read: mpsc::Receiver<ArchivedUnit>,
) -> Result<Replay, String> {
    let level = read.blocking_recv().ok_or("the checkpoint is empty")?.level;
    let mut units = std::iter::from_fn(|| read.blocking_recv())
        .map(|unit| Ok((unit.unit as UnitId, Vec::from(unit.data))));
    Replay::begin(is_clustered, DATABASES_MAX, (at, level), &mut units)
        .map_err(|trouble| trouble.to_string())
}

fn apply(
    mut replay: Replay,
    mut cut: Cut<raft::ArchivedEntry>,
    mut entries: mpsc::Receiver<ArchivedEntry>,
) -> Result<Replay, String> {
    while let Some(ArchivedEntry { index, term, payload }) = entries.blocking_recv() {
        let (time_ms, bytes) = (time_of(&payload), payload.len());
        let entry = raft::ArchivedEntry { at: Position { index, term }, payload };
        let Some(mut due) = cut.take(entry, index, time_ms, bytes) else { break };
        due.try_for_each(|entry| replay.apply(&entry)).map_err(|trouble| trouble.to_string())?;
    }
    Ok(replay)
}
