//! `ringfort admin backups`: from which moments an archive can restore, and whether it is whole.

use archive::{Archive, Catalog, CheckpointObject, LogObject, Records, Span, Timeline};
use cluster::admin::proto::{ArchivedEntry, ArchivedUnit};
use futures::StreamExt;
use prost::Message;
use serde::Serialize;

use super::super::table::aligned;
use super::{open, shown, size, text};
use crate::args::{AdminArgs, BackupsArgs};

/// Objects that are read at the same time: most are so small that a request takes longer than its answer.
const VERIFIED_AT_ONCE: usize = 8;

/// A time from which any moment of a shard can be restored.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Row {
    shard: u32,
    from: String,
    until: String,
}

fn rows(catalog: &Catalog) -> Vec<Row> {
    let of_shard = |shard: u32| {
        let row = move |Span { from_ms, until_ms }| Row {
            shard,
            from: shown(from_ms),
            until: shown(until_ms),
        };
        catalog.spans(shard).into_iter().map(row)
    };
    catalog.shards.keys().flat_map(|shard| of_shard(*shard)).collect()
}

/// Runs the command.
pub(crate) async fn list(args: &AdminArgs, how: &BackupsArgs) -> Result<(), String> {
    let archive = open(&how.address, how.key_file.as_deref())?;
    let owner = archive.owner().await.map_err(text)?;
    let owner = owner.ok_or_else(|| format!("{} has no backup", how.address))?;
    let catalog = archive.catalog().await.map_err(text)?;
    let damaged = if how.verify { verify(&archive, &catalog).await } else { Vec::new() };
    let until_ms = archive.progress().await.map_err(text)?.until_ms;
    let bytes = size(&catalog);
    let rows = rows(&catalog);
    if args.json {
        let verified = how.verify.then_some(&damaged);
        super::super::print_json(&serde_json::json!({
            "cluster": owner.cluster, "bytes": bytes, "until_ms": until_ms, "shards": rows,
            "damaged": verified,
        }));
    } else {
        println!(
            "cluster {}, {bytes} bytes; any moment of these times can be restored:",
            owner.cluster
        );
        let heading = ["shard", "from", "until"].map(String::from).to_vec();
        let cells = rows.into_iter().map(|row| vec![row.shard.to_string(), row.from, row.until]);
        print!("{}", aligned(&[heading].into_iter().chain(cells).collect::<Vec<_>>()));
        damaged.iter().for_each(|what| println!("{what}"));
    }
    match damaged.len() {
        0 => Ok(()),
        count => Err(format!("{count} parts of the backup cannot be read")),
    }
}

/// Reads everything, and returns what cannot be read.
async fn verify(archive: &Archive, catalog: &Catalog) -> Vec<String> {
    let mut damaged = Vec::new();
    for (&shard, timelines) in &catalog.shards {
        for Timeline { name, checkpoints, logs, .. } in timelines {
            let checkpoints =
                checkpoints.iter().map(|one| verify_checkpoint(archive, (shard, name), one));
            let checked = futures::stream::iter(checkpoints).buffered(VERIFIED_AT_ONCE);
            damaged.extend(checked.filter_map(async |read| read.err()).collect::<Vec<_>>().await);
            let logs = logs.iter().map(|one| verify_log(archive, (shard, name), one));
            let checked = futures::stream::iter(logs).buffered(VERIFIED_AT_ONCE);
            damaged.extend(checked.filter_map(async |read| read.err()).collect::<Vec<_>>().await);
        }
    }
    damaged
}

async fn verify_checkpoint(
    archive: &Archive,
    (shard, timeline): (u32, &str),
    checkpoint: &CheckpointObject,
) -> Result<(), String> {
    let records = archive.read_checkpoint(shard, timeline, checkpoint).await;
    let mut records = records.map_err(text)?;
    while let Some(record) = records.next().await.map_err(text)? {
        ArchivedUnit::decode(record).map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn verify_log(
    archive: &Archive,
    (shard, timeline): (u32, &str),
    log: &LogObject,
) -> Result<(), String> {
    let records = archive.read_log(shard, timeline, log).await.map_err(text)?;
    let (first, last) = ends(records).await?;
    if (first, last) == (log.after.index + 1, log.last.index) {
        return Ok(());
    }
    Err(format!("shard {shard}: a part of the log has entries {first} to {last}"))
}

/// The first and the last entry of a part of a log, which must have all in between.
async fn ends(mut records: Records) -> Result<(u64, u64), String> {
    let mut ends = None;
    while let Some(record) = records.next().await.map_err(text)? {
        let entry = ArchivedEntry::decode(record).map_err(|error| error.to_string())?;
        ends = match ends {
            None => Some((entry.index, entry.index)),
            Some((first, last)) if entry.index == last + 1 => Some((first, entry.index)),
            Some((_, last)) => {
                return Err(format!("entry {} follows entry {last}", entry.index));
            }
        };
    }
    ends.ok_or_else(|| "a part of the log is empty".to_owned())
}
