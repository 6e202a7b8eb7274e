//! `ringfort admin restore s3://... --at TIME`: brings a cluster's keys back as they were at any moment.
//!
//! Every shard of the former cluster is replayed up to the moment into an RDB file. The files are then restored like
//! any others, into a cluster with any number of shards.
//!
//! A slot that was moving at that moment is in two files. It belongs to the shard that served it then. A shard
//! that had only prepared a committed transaction is replayed twice, so that no replay has to stay in memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use archive::{ArchiveError, CLOCKS_DIFFER_MS, Catalog, Plan, RestorePlan};
use cluster::admin::proto::Configuration;
use cluster::migration::SlotSet;
use futures::StreamExt;
use keyspace::slot::SLOTS;
use shard::{BatchId, SlotState};

use super::replay::{next, replay, write};
use super::{OpenBackup, lost_shards, shown_span};
use crate::args::{AdminArgs, RestoreArgs};
use crate::error::{Error, Result};
use crate::moment::shown;
use crate::progress::Bar;
use crate::restore::{self as files, Part, RestoreOptions};
use crate::{configuration, survey};

/// How many damaged or missing objects a restore skips before it gives up.
const SKIPPED_OBJECTS_MAX: usize = 50;

/// A shard's data as of a moment.
struct Replayed {
    /// The file with its keys.
    path: PathBuf,
    /// The state of each slot.
    slots: Vec<SlotState>,
    /// The slots that were being given to other shards.
    outgoing: SlotSet,
    /// The transactions across shards that it had committed as their home.
    committed: Vec<BatchId>,
    /// Those that it had prepared, each with its home.
    prepared: Vec<(BatchId, u32)>,
}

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
        let mut replay =
            replay(&self.existing.archive, self.existing.is_clustered(), plan, at_ms).await?;
        let path = self
            .spool
            .join(format!("shard-{shard}{}.rdb", if earlier > 0 { "-arriving" } else { "" }));
        let (slots, outgoing, index) = (replay.slots(), replay.outgoing(), replay.at().index);
        let (committed, prepared) = (replay.committed(), replay.prepared());
        for (id, _) in prepared.iter().filter(|(id, _)| to_finish.contains(id)) {
            replay.finish(*id).map_err(|why| ArchiveError::Refused(why.to_string()))?;
        }
        let file = path.clone();
        let written = tokio::task::spawn_blocking(move || write(replay, &file)).await;
        written
            .expect("writing a file does not panic")
            .map_err(|error| ArchiveError::Refused(error.to_string()))?;
        if !self.is_json {
            bar.suspend(|| println!("shard {shard}: replayed up to entry {index}"));
        }
        Ok(Replayed { path, slots, outgoing, committed, prepared })
    }
}

/// Removes the shards whose files lack a transaction that its home had committed. Returns those transactions.
fn remove_unfinished(replayed: &mut BTreeMap<u32, Replayed>) -> Vec<BatchId> {
    let prepared = replayed.values().flat_map(|one| &one.prepared);
    let is_committed = |(id, home): &&(BatchId, u32)| {
        replayed.get(home).is_some_and(|home| home.committed.contains(id))
    };
    let committed: Vec<BatchId> = prepared.filter(is_committed).map(|(id, _)| *id).collect();
    replayed.retain(|_, one| !one.prepared.iter().any(|(id, _)| committed.contains(id)));
    committed
}

/// The temporary folder for the RDB files. Dropping it deletes the folder.
struct Spool(PathBuf);

impl Spool {
    fn create(parent: &Path) -> Result<Spool> {
        let path = parent.join(format!("ringfort-restore-{}", std::process::id()));
        let created = std::fs::create_dir_all(&path);
        created.map_err(|error| Error::file("create", &path, error))?;
        Ok(Spool(path))
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        // Best effort.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// For each slot, the shard to restore it from. In order of preference: one that served it and was not migrating it,
/// one that served it, one that had frozen it for a migration.
fn owners<'a>(replayed: impl Iterator<Item = (u32, &'a Replayed)>) -> Vec<Option<u32>> {
    let mut best = vec![None; usize::from(SLOTS)];
    for (shard, one) in replayed {
        for slot in 0..SLOTS {
            let rank = match one.slots[usize::from(slot)] {
                SlotState::Foreign => continue,
                SlotState::Frozen => 1,
                SlotState::Served if one.outgoing.contains(slot) => 2,
                SlotState::Served => 3,
            };
            let known = &mut best[usize::from(slot)];
            if known.is_none_or(|(known, _)| rank > known) {
                *known = Some((rank, shard));
            }
        }
    }
    best.into_iter().map(|owner| owner.map(|(_, shard)| shard)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_was_moving_is_restored_from_one_shard() {
        let one = |states: [SlotState; 4], outgoing: &[u16]| {
            let mut slots = vec![SlotState::Foreign; usize::from(SLOTS)];
            slots[..4].copy_from_slice(&states);
            let outgoing = outgoing.iter().copied().collect();
            Replayed {
                path: PathBuf::new(),
                slots,
                outgoing,
                committed: Vec::new(),
                prepared: Vec::new(),
            }
        };
        use SlotState::{Foreign, Frozen, Served};
        // Slot 0 was frozen at its source, and 1 was served by its target already. The source of slot 2 had a clock
        // that was late. Slot 3 had not moved.
        let source = one([Frozen, Frozen, Served, Served], &[0, 1, 2]);
        let target = one([Foreign, Served, Served, Foreign], &[]);
        for pair in [[(4, &source), (5, &target)], [(4, &source), (5, &target)]] {
            assert_eq!(owners(pair.into_iter())[..5], [Some(4), Some(5), Some(5), Some(4), None]);
        }
    }
}
