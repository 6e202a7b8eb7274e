//! Reads a shard from an archive, and brings its data to a moment.
//!
//! One thread applies what this one reads, so that neither waits for the other.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use archive::{Archive, ArchiveError, Plan, Records};
use cluster::admin::proto::{ArchivedEntry, ArchivedUnit};
use futures::StreamExt;
use keyspace::{DATABASES_MAX, RdbReader, Record};
use prost::Message;
use raft::{Position, UnitId};
use shard::{Replay, time_of};
use tokio::sync::mpsc;

use super::cutoff::Cutoff;
use crate::error::{Error, Result};

/// Entries that may wait to be applied: most are short.
const ENTRIES_MAX: usize = 256;
/// Units that may wait to be loaded: each has the data of a slot.
const UNITS_MAX: usize = 8;
/// Log objects that are prefetched. Most hold a few seconds of writes, so reading a day's objects one by one would take
/// minutes.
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
    let (at, cutoff) = (plan.checkpoints[0].at, Cutoff::new(plan, at_ms));
    let at = Position { index: at.index, term: at.term };
    let replaying = tokio::task::spawn_blocking(move || {
        apply(begin(is_clustered, at, units_read)?, cutoff, entries_read)
    });
    let read = async move {
        send_units(archive, plan, units).await?;
        send_entries(archive, plan, entries).await
    };
    // A failed read also ends the replay, without an error, so check the read first.
    let (read, replayed) = (read.await, replaying.await.expect("a replay does not panic"));
    read?;
    replayed.map_err(|why| ArchiveError::Refused(format!("shard {}: {why}", plan.timeline.shard)))
}

/// Writes a shard's keys as an RDB file.
pub(super) fn write(replay: Replay, path: &Path) -> Result<()> {
    let mut file = File::create(path).map_err(|error| Error::file("create", path, error))?;
    let (mut rdb, mut buffer, mut more) = (replay.into_rdb(), Vec::new(), true);
    while more {
        more = rdb.write(&mut buffer).map_err(|fault| Error::Damaged(fault.into()))?;
        if buffer.len() >= WRITE_BYTES || !more {
            file.write_all(&buffer).map_err(|error| Error::file("write", path, error))?;
            buffer.clear();
        }
    }
    Ok(())
}

/// Loads every key of a shard from the form in which a restore sends it.
pub(super) async fn expect_restorable(replay: Replay) -> Result<(), ArchiveError> {
    let refused = |why: &str| ArchiveError::Refused(format!("a key cannot be restored: {why}"));
    let check = move || {
        let (mut writer, mut reader, mut bytes) =
            (replay.into_rdb(), RdbReader::default(), Vec::new());
        while writer.write(&mut bytes).map_err(refused)? {
            let mut at = 0;
            while let Some((read, record)) =
                reader.next(&bytes[at..]).map_err(|why| refused(&why))?
            {
                match record {
                    Record::Skipped { what, why, .. } => {
                        return Err(refused(&format!("{what}: {why}")));
                    }
                    Record::End => return Ok(()),
                    Record::Key { .. } | Record::Library(_) | Record::Indexes(_) => at += read,
                }
            }
            bytes.drain(..at);
        }
        Err(refused("its value is cut short"))
    };
    tokio::task::spawn_blocking(check).await.expect("reading does not panic")
}

/// Sends a checkpoint's units to the replay. Unchanged units are read from the base checkpoints, which all list their
/// units in the same order.
async fn send_units(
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

async fn send_entries(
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
) -> Result<Replay> {
    let level =
        read.blocking_recv().ok_or_else(|| Error::Damaged("the checkpoint is empty".into()))?.level;
    let mut units = std::iter::from_fn(|| read.blocking_recv())
        .map(|unit| Ok((unit.unit as UnitId, Vec::from(unit.data))));
    Replay::begin(is_clustered, DATABASES_MAX, (at, level), &mut units)
        .map_err(|error| Error::Damaged(error.to_string()))
}

fn apply(
    mut replay: Replay,
    mut cutoff: Cutoff<raft::ArchivedEntry>,
    mut entries: mpsc::Receiver<ArchivedEntry>,
) -> Result<Replay> {
    while let Some(ArchivedEntry { index, term, payload }) = entries.blocking_recv() {
        let (time_ms, bytes) = (time_of(&payload), payload.len());
        let entry = raft::ArchivedEntry { at: Position { index, term }, payload };
        let Some(mut due) = cutoff.take(entry, index, time_ms, bytes) else { break };
        due.try_for_each(|entry| replay.apply(&entry))
            .map_err(|error| Error::Damaged(error.to_string()))?;
    }
    Ok(replay)
}
