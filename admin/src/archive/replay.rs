//! Reads a shard from an archive, and writes its data at a moment as an RDB file.
//!
//! One thread applies what this one reads, so that neither waits for the other.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use archive::{Archive, Plan, Records};
use bytes::Bytes;
use cluster::admin::proto::{ArchivedEntry, ArchivedUnit};
use cluster::migration::SlotSet;
use futures::StreamExt;
use keyspace::DATABASES_MAX;
use prost::Message;
use raft::{Position, UnitId};
use shard::migration::SlotState;
use shard::replay::Replay;
use tokio::sync::mpsc;

use super::super::rdb_file::cannot;
use super::text;

/// Entries that may wait to be applied: most are short.
const ENTRIES_MAX: usize = 256;
/// Units that may wait to be loaded: each has the data of a slot.
const UNITS_MAX: usize = 8;
/// Parts of the log that are requested before they are applied. Most have the writes of a few seconds, so that a day's
/// would take minutes if each were only requested after the one before.
const LOGS_AHEAD: usize = 16;
/// Written at once.
const WRITE_BYTES: usize = 1 << 20;

/// A shard's data as of a moment.
pub(super) struct Replayed {
    /// The file with its keys.
    pub(super) path: PathBuf,
    /// The state of each slot.
    pub(super) slots: Vec<SlotState>,
    /// The slots that were being given to other shards.
    pub(super) outgoing: SlotSet,
    /// The last entry that was applied.
    pub(super) at: Position,
}

/// What to replay.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) shard: u32,
    pub(super) is_clustered: bool,
    pub(super) at_ms: u64,
}

type Record = Result<Bytes, String>;
type Unit = Result<ArchivedUnit, String>;

/// Replays a shard up to a moment.
pub(super) async fn replay(
    archive: &Archive,
    wanted: Wanted,
    plan: &Plan,
    path: &Path,
) -> Result<Replayed, String> {
    let (units, units_read) = mpsc::channel(UNITS_MAX);
    let (entries, entries_read) = mpsc::channel(ENTRIES_MAX);
    let at = plan.checkpoints[0].at;
    let (at, path) = (Position { index: at.index, term: at.term }, path.to_path_buf());
    let replaying = tokio::task::spawn_blocking(move || {
        let replay = begin(wanted, at, units_read)?;
        write(apply(replay, entries_read)?, path)
    });
    let mut parts = Vec::new();
    for checkpoint in &plan.checkpoints {
        let part = archive.read_checkpoint(wanted.shard, &plan.timeline, checkpoint).await;
        parts.push(part.map_err(text)?);
    }
    let merged = merge(parts, &units).await;
    if let Err(why) = merged {
        let _ = units.send(Err(why)).await;
    }
    drop(units);
    let logs = plan.logs.iter().map(|log| archive.read_log(wanted.shard, &plan.timeline, log));
    let mut logs = futures::stream::iter(logs).buffered(LOGS_AHEAD);
    while let Some(log) = logs.next().await {
        if !pass_on(log.map_err(text)?, &entries).await {
            break;
        }
    }
    drop(logs);
    drop(entries);
    let replayed = replaying.await.map_err(|error| error.to_string())?;
    replayed.map_err(|why| format!("shard {}: {why}", wanted.shard))
}

/// Passes on the units of a checkpoint. Those that have not changed are read from the checkpoints that it is based on,
/// which follow it; all have their units in the same order.
async fn merge(mut parts: Vec<Records>, to: &mpsc::Sender<Unit>) -> Result<(), String> {
    // Their first records have no unit.
    for part in &mut parts[1..] {
        next_unit(part).await?;
    }
    while let Some(newest) = next_unit(&mut parts[0]).await? {
        let id = newest.unit;
        let mut unit = newest;
        for part in &mut parts[1..] {
            if !unit.is_unchanged {
                break;
            }
            unit = loop {
                let found = next_unit(part).await?;
                let found = found.filter(|found| found.unit <= id);
                let found = found.ok_or("a checkpoint lacks a unit that a later one needs")?;
                if found.unit == id {
                    break found;
                }
            };
        }
        if unit.is_unchanged {
            return Err("a checkpoint has a unit without data".into());
        }
        if to.send(Ok(unit)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

async fn next_unit(part: &mut Records) -> Result<Option<ArchivedUnit>, String> {
    let record = part.next().await.map_err(text)?;
    record.map(|record| ArchivedUnit::decode(record).map_err(|error| error.to_string())).transpose()
}

/// Returns whether more is wanted.
async fn pass_on(mut records: Records, to: &mpsc::Sender<Record>) -> bool {
    loop {
        let record = match records.next().await {
            Ok(Some(record)) => Ok(record),
            Ok(None) => return true,
            Err(error) => Err(error.to_string()),
        };
        let is_failed = record.is_err();
        if to.send(record).await.is_err() || is_failed {
            return false;
        }
    }
}

fn begin(wanted: Wanted, at: Position, mut read: mpsc::Receiver<Unit>) -> Result<Replay, String> {
    let level = read.blocking_recv().ok_or("the checkpoint is empty")??.level;
    let mut units = std::iter::from_fn(|| {
        let unit = read.blocking_recv()?;
        Some(unit.map(|unit| (unit.unit as UnitId, Vec::from(unit.data))))
    });
    let Wanted { is_clustered, at_ms, .. } = wanted;
    let begun = Replay::begin(is_clustered, DATABASES_MAX, at_ms, (at, level), &mut units);
    begun.map_err(|trouble| trouble.to_string())
}

fn apply(mut replay: Replay, mut records: mpsc::Receiver<Record>) -> Result<Replay, String> {
    while let Some(record) = records.blocking_recv() {
        let entry = ArchivedEntry::decode(record?).map_err(|error| error.to_string())?;
        let at = Position { index: entry.index, term: entry.term };
        // A part of the log can begin before the checkpoint.
        if at.index <= replay.at().index {
            continue;
        }
        let entry = raft::ArchivedEntry { at, payload: entry.payload };
        if !replay.apply(&entry).map_err(|trouble| trouble.to_string())? {
            break;
        }
    }
    Ok(replay)
}

fn write(replay: Replay, path: PathBuf) -> Result<Replayed, String> {
    let (slots, outgoing, at) = (replay.slots(), replay.outgoing(), replay.at());
    let mut file = File::create(&path).map_err(|error| cannot("create", &path, &error))?;
    let (mut rdb, mut buffer, mut more) = (replay.into_rdb(), Vec::new(), true);
    while more {
        more = rdb.write(&mut buffer)?;
        if buffer.len() >= WRITE_BYTES || !more {
            file.write_all(&buffer).map_err(|error| cannot("write", &path, &error))?;
            buffer.clear();
        }
    }
    Ok(Replayed { path, slots, outgoing, at })
}
