//! `ringfort admin restore s3://... --at TIME`: brings a cluster's keys back as they were at any moment.
//!
//! Every shard of the former cluster is replayed up to the moment into an RDB file. The files are then restored like
//! any others, into a cluster with any number of shards.
//!
//! A slot that was moving at that moment is in two files. It belongs to the shard that served it then. A shard
//! that had only prepared a committed transaction is replayed twice, so that no replay has to stay in memory.

use std::collections::BTreeMap;
use std::path::Path;

use archive::{ArchiveError, CLOCKS_DIFFER_MS, Catalog, Plan, RestorePlan};
use cluster::admin::proto::Configuration;
use futures::StreamExt;
use keyspace::slot::SLOTS;
use shard::BatchId;

use super::replay::{next, replay};
use super::replayed::{Replayed, Spool, owners, remove_unfinished};
use super::{OpenBackup, lost_shards, shown_span};
use crate::args::{AdminArgs, RestoreArgs};
use crate::error::{Error, Result};
use crate::moment::shown;
use crate::progress::Bar;
use crate::restore::{self as files, Part, RestoreOptions};
use crate::{configuration, survey};

/// How many damaged or missing objects a restore skips before it gives up.
const SKIPPED_OBJECTS_MAX: usize = 50;

/// Runs the command.
pub(crate) async fn restore(args: &AdminArgs, address: &str, options: &RestoreArgs) -> Result<()> {
    let existing = OpenBackup::open(address, options.key_file.as_deref()).await?;
    let at_ms = match &options.at {
        Some(at) if args.json => at.ms,
        Some(at) => {
            println!("{at}");
            at.ms
        }
        None => last_moment(&existing.listing.catalog)?,
    };
    let plan = plan(&existing.listing.catalog, at_ms)?;
    let wanted = read_configuration(&existing, &plan, options).await?;
    // Fails now rather than after an hour of replaying.
    let target = survey(args).await?;
    let lost = if options.lost_shards { lost_shards::nodes(&target)? } else { Vec::new() };
    let spool = Spool::create(&options.spool)?;
    let mut restoring = Restore {
        existing,
        spool: &spool.0,
        parallel: options.parallel.into(),
        is_json: args.json,
        bad: Vec::new(),
    };
    let parts = restoring.parts(at_ms).await?;
    let how = RestoreOptions { replace: options.replace || options.lost_shards, partial: false };
    if !options.lost_shards {
        files::restore(args, &parts, how, None, configuration::restore(args, wanted, options))
            .await?;
    }
    for node in &lost {
        let parts = lost_shards::parts_of(&parts, &target.topology, node.shard);
        files::restore(args, &parts, how, Some(node.node_id), async { Ok(()) }).await?;
    }
    if target.topology.cluster_id == restoring.existing.cluster {
        for founding in target
            .nodes
            .iter()
            .filter(|node| node.leads())
            .filter_map(|node| node.answer.as_ref().ok()?.founding)
        {
            if let Err(why) = restoring.existing.archive.record_restore(founding).await {
                tracing::debug!("a backup into this archive will need --take-over: {why}");
            }
        }
    }
    // Last, since the operator ends this command once they serve.
    for node in lost {
        target.connect(node).await?.accept_data().await?;
    }
    if !args.json {
        println!("restored as of {}", shown(at_ms));
    }
    Ok(())
}

/// The last moment, unless later ones were stored and are lost.
fn last_moment(catalog: &Catalog) -> Result<u64> {
    let moments = catalog.moments();
    let last_ms = moments.last_key_value().and_then(|(_, times)| times.last_ms());
    match (last_ms, catalog.lost().last()) {
        (None, None) => Err(Error::Refused("the backup has no complete checkpoint yet".into())),
        (None, Some(_)) => {
            Err(Error::Damaged("the backup has lost objects, and cannot restore any moment".into()))
        }
        (Some(last_ms), Some(lost)) if lost.until_ms > last_ms => Err(Error::Damaged(format!(
            "the backup had writes until {}, but has lost objects: the last moment that it can restore is --at {}",
            shown(lost.until_ms),
            shown(last_ms)
        ))),
        (Some(last_ms), _) => Ok(last_ms),
    }
}

/// The restore plan for a moment. The error suggests moments that can be restored.
fn plan(catalog: &Catalog, at_ms: u64) -> Result<RestorePlan> {
    catalog.plan(at_ms).ok_or_else(|| {
        let spans: Vec<_> =
            catalog.moments().values().flat_map(|times| times.spans().to_vec()).collect();
        let before =
            spans.iter().filter(|span| span.until_ms < at_ms).max_by_key(|span| span.until_ms);
        let after = spans.iter().filter(|span| span.from_ms > at_ms).min();
        let at = shown(at_ms);
        Error::Refused(match (before, after) {
            (None, None) => "the backup has no complete checkpoint yet".to_owned(),
            (None, Some(first)) => format!(
                "the backup begins at {}: choose a later moment than {at}",
                shown(first.from_ms)
            ),
            (Some(last), None) => format!(
                "the backup ends at {}: choose an earlier moment than {at}",
                shown(last.until_ms)
            ),
            (Some(before), Some(after)) => {
                format!(
                    "the backup has a gap at {at}: choose a moment {}, or {}",
                    shown_span(*before),
                    shown_span(*after)
                )
            }
        })
    })
}

/// The users and settings of the moment, if they are wanted.
async fn read_configuration(
    existing: &OpenBackup,
    plan: &RestorePlan,
    options: &RestoreArgs,
) -> Result<Option<Configuration>> {
    if !options.users && !options.settings {
        return Ok(None);
    }
    let name = plan.configuration.ok_or_else(configuration::missing)?.name();
    let mut records = existing.archive.read(&name).await?;
    Ok(next(&mut records).await?)
}

/// The replay of all shards into RDB files.
struct Restore<'a> {
    existing: OpenBackup,
    spool: &'a Path,
    parallel: usize,
    is_json: bool,
    /// Objects that cannot be used.
    bad: Vec<String>,
}

impl Restore<'_> {
    /// Replays the shards, and assigns each slot to the file of the shard that owned it.
    async fn parts(&mut self, at_ms: u64) -> Result<Vec<Part>> {
        let (mut parts, mut missing) = (Vec::new(), vec![true; usize::from(SLOTS)]);
        // With clock skew, a slot may appear to have left one shard before it reached the next. It had no writes in
        // between, so a second pass looks slightly later.
        let last_ms = self
            .existing
            .listing
            .catalog
            .moments()
            .values()
            .flat_map(|times| times.spans().to_vec())
            .find(|span| span.contains(at_ms));
        let later_ms = last_ms.map_or(at_ms, |span| span.until_ms.min(at_ms + CLOCKS_DIFFER_MS));
        for at_ms in [at_ms, later_ms] {
            let mut replayed = BTreeMap::new();
            self.replay_missing(&mut replayed, (at_ms, parts.len()), &[]).await?;
            let committed = remove_unfinished(&mut replayed);
            self.replay_missing(&mut replayed, (at_ms, parts.len()), &committed).await?;
            let owners = owners(replayed.iter().map(|(shard, one)| (*shard, one)));
            for (shard, one) in replayed {
                let takes = |(owner, is_missing): (&Option<u32>, &mut bool)| {
                    *owner == Some(shard) && std::mem::take(is_missing)
                };
                parts.push(Part {
                    path: one.path,
                    slots: owners.iter().zip(&mut missing).map(takes).collect(),
                });
            }
            if !missing.contains(&true) {
                return Ok(parts);
            }
        }
        Err(Error::Damaged(format!(
            "the backup has no complete data of {} slots for that moment, and nothing was restored: choose another one",
            missing.iter().filter(|is_missing| **is_missing).count()
        )))
    }

    /// Skips unusable objects while others can replace them. `earlier`: the number of files from the first pass.
    /// Prepared transactions are applied if they are among the `committed` ones.
    async fn replay_missing(
        &mut self,
        replayed: &mut BTreeMap<u32, Replayed>,
        (at_ms, earlier): (u64, usize),
        committed: &[BatchId],
    ) -> Result<()> {
        let mut plans = plan(&self.existing.listing.catalog, at_ms)?.shards;
        loop {
            plans.retain(|plan| !replayed.contains_key(&plan.timeline.shard));
            let bar = Bar::new(self.is_json, "replaying the backup");
            let replays = plans.iter().map(async |plan| {
                (
                    plan.timeline.shard,
                    self.replay_one(plan, (at_ms, earlier), committed, &bar).await,
                )
            });
            let results: Vec<_> =
                futures::stream::iter(replays).buffer_unordered(self.parallel).collect().await;
            drop(bar);
            let mut failed = None;
            for (shard, result) in results {
                match result {
                    Ok(one) => drop(replayed.insert(shard, one)),
                    Err(error) => {
                        let name = error.object().filter(|_| self.bad.len() < SKIPPED_OBJECTS_MAX);
                        self.bad.push(name.ok_or_else(|| error.clone())?.to_owned());
                        eprintln!("{error}: looking for another way to that moment");
                        failed = Some(error);
                    }
                }
            }
            let Some(error) = failed else { return Ok(()) };
            // A backup may have joined logs meanwhile.
            let mut catalog = self.existing.archive.listing().await?.catalog;
            for name in &self.bad {
                catalog.remove(name);
            }
            plans = plan(&catalog, at_ms)
                .map_err(|why| {
                    Error::Damaged(format!("{error}, and nothing was restored. Without it {why}"))
                })?
                .shards;
            self.existing.listing.catalog = catalog;
        }
    }

    async fn replay_one(
        &self,
        plan: &Plan,
        (at_ms, earlier): (u64, usize),
        to_finish: &[BatchId],
        bar: &Bar,
    ) -> Result<Replayed, ArchiveError> {
        let shard = plan.timeline.shard;
        let replay =
            replay(&self.existing.archive, self.existing.is_clustered(), plan, at_ms).await?;
        let path = self
            .spool
            .join(format!("shard-{shard}{}.rdb", if earlier > 0 { "-arriving" } else { "" }));
        let index = replay.at().index;
        let replayed = Replayed::write(replay, to_finish, path).await;
        let replayed = replayed.map_err(|error| ArchiveError::Refused(error.to_string()))?;
        if !self.is_json {
            bar.suspend(|| println!("shard {shard}: replayed up to entry {index}"));
        }
        Ok(replayed)
    }
}
