//! `ringfort admin backups`: lists the moments that an archive can restore, and verifies them.

use archive::{Archive, ArchiveError, Catalog, Span};
use futures::{StreamExt, TryFutureExt};

use super::replay::{expect_restorable, replay};
use super::{OpenBackup, shown_span};
use crate::args::{AdminArgs, BackupsArgs};
use crate::error::{Error, Result};
use crate::moment::shown;
use crate::progress::Bar;
use crate::table::aligned;

/// Concurrent reads. Most objects are so small that latency dominates.
const VERIFIED_AT_ONCE: usize = 8;
/// How often verifying begins again because a backup has deleted or joined objects meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// Runs the command.
pub(crate) async fn list(args: &AdminArgs, options: &BackupsArgs) -> Result<()> {
    let mut existing = OpenBackup::open(&options.address, options.key_file.as_deref()).await?;
    let mut faults = Vec::new();
    if options.verify {
        let _bar = Bar::new(args.json, "reading and replaying the backup");
        faults = verify(&mut existing).await?;
    }
    let catalog = &existing.listing.catalog;
    let moments: Vec<Span> =
        catalog.moments().values().flat_map(|times| times.spans().to_vec()).collect();
    faults.extend(existing.listing.damaged.iter().map(ToString::to_string));
    faults.extend(catalog.holes());
    let lost = catalog.lost().into_iter();
    faults.extend(lost.map(|span| {
        format!("the moments {} were stored, but objects are missing or damaged", shown_span(span))
    }));
    if args.json {
        print_json(&existing, &moments, options.verify.then_some(&faults));
    } else {
        let (cluster, bytes) = (&existing.cluster, catalog.bytes());
        if moments.is_empty() {
            println!("cluster {cluster}, {bytes} bytes; no moment can be restored");
        } else {
            println!(
                "cluster {cluster}, {bytes} bytes; any moment of these times can be restored:"
            );
            let rows = moments.iter().map(|span| vec![shown(span.from_ms), shown(span.until_ms)]);
            let header = vec!["from".into(), "until".into()];
            print!("{}", aligned(&Vec::from_iter([header].into_iter().chain(rows))));
        }
        faults.iter().for_each(|what| println!("{what}"));
    }
    match faults.len() {
        _ if !options.verify => Ok(()),
        0 if moments.is_empty() => {
            Err(Error::Damaged("the backup cannot restore any moment".into()))
        }
        0 => Ok(()),
        count => Err(Error::Damaged(format!(
            "{count} parts of the backup cannot be read: one `backup --checkpoint-every 1s` makes later moments \
             independent of them"
        ))),
    }
}

fn print_json(existing: &OpenBackup, moments: &[Span], faults: Option<&Vec<String>>) {
    let catalog = &existing.listing.catalog;
    let mut shards = Vec::new();
    for ((_, shard), times) in catalog.moments_of_shards() {
        let row = |span: &Span| {
            let (from, until) = (shown(span.from_ms), shown(span.until_ms));
            serde_json::json!({ "shard": shard, "from": from, "until": until })
        };
        shards.extend(times.spans().iter().map(row));
    }
    #[derive(serde::Serialize)]
    struct Listed<'a> {
        cluster: &'a str,
        bytes: u64,
        until_ms: u64,
        moments: &'a [Span],
        shards: Vec<serde_json::Value>,
        damaged: Option<&'a Vec<String>>,
    }
    let until_ms = moments.last().map_or(0, |last| last.until_ms);
    let (cluster, bytes) = (&*existing.cluster, catalog.bytes());
    crate::print_json(&Listed { cluster, bytes, until_ms, moments, shards, damaged: faults });
}

/// Reads every object and replays every checkpoint with its log. Removes what fails from the catalog, and returns why.
async fn verify(existing: &mut OpenBackup) -> Result<Vec<String>> {
    let (archive, is_clustered) = (existing.archive.clone(), existing.is_clustered());
    let (mut results, mut replayed) = (std::collections::BTreeMap::new(), Vec::new());
    for _ in 0..ATTEMPTS_MAX {
        let catalog = &mut existing.listing.catalog;
        let unread: Vec<String> =
            catalog.names().into_iter().filter(|name| !results.contains_key(name)).collect();
        let read = futures::stream::iter(unread)
            .map(async |name| (name.clone(), read(&archive, &name).await));
        results.extend(read.buffer_unordered(VERIFIED_AT_ONCE).collect::<Vec<_>>().await);
        let mut faults: Vec<ArchiveError> = Vec::new();
        for (name, error) in
            results.iter().filter_map(|(name, read)| Some((name, read.clone().err()?)))
        {
            if error.object().is_none() {
                return Err(error.into());
            }
            faults.extend(catalog.remove(name).then_some(error));
        }
        let is_missing = |error: &ArchiveError| matches!(error, ArchiveError::Missing(_));
        if !faults.iter().any(is_missing) {
            faults.extend(replay_all(&archive, is_clustered, catalog, &mut replayed).await?);
        }
        if !faults.iter().any(is_missing) {
            return Ok(faults.iter().map(ToString::to_string).collect());
        }
        existing.listing = archive.listing().await?;
    }
    Err(Error::Unavailable(
        "objects are deleted faster than they can be verified: try again".into(),
    ))
}

/// `done`: the checkpoints that earlier attempts have replayed, with the last entry after them.
async fn replay_all(
    archive: &Archive,
    is_clustered: bool,
    catalog: &mut Catalog,
    done: &mut Vec<(String, Option<u64>)>,
) -> Result<Vec<ArchiveError>> {
    let mut faults = Vec::new();
    let key = |plan: &archive::Plan| {
        (plan.timeline.checkpoint(&plan.checkpoints[0]), plan.logs.last().map(|log| log.last.index))
    };
    while let Some(plan) = catalog.all_plans().into_iter().find(|plan| !done.contains(&key(plan))) {
        match replay(archive, is_clustered, &plan, u64::MAX).and_then(expect_restorable).await {
            Ok(()) => done.push(key(&plan)),
            Err(error @ ArchiveError::Storage(_)) => return Err(error.into()),
            Err(error) => {
                // Another checkpoint may serve instead.
                catalog.remove(error.object().unwrap_or(&key(&plan).0));
                faults.push(error);
            }
        }
    }
    Ok(faults)
}

async fn read(archive: &Archive, name: &str) -> Result<(), ArchiveError> {
    let mut records = archive.read(name).await?;
    while records.next().await?.is_some() {}
    Ok(())
}
