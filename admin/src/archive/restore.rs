//! `ringfort admin restore s3://... --at TIME`: brings a cluster's keys back as they were at any moment.
//!
//! Every shard of the former cluster is replayed up to the moment into an RDB file. The files are then restored like any
//! others, into a cluster with any number of shards.
//!
//! A slot that was moving at that moment is in two files. It belongs to the shard that served it then.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use archive::{Archive, Plan};
use futures::{StreamExt, TryStreamExt};
use keyspace::slot::SLOTS;
use shard::migration::SlotState;

use super::super::rdb_file::cannot;
use super::super::restore::{self as files, How, Part};
use super::super::survey;
use super::replay::{Replayed, Wanted, replay};
use super::{open, shown, text};
use crate::args::{AdminArgs, RestoreArgs};
use cluster::STANDALONE_CLUSTER_ID;

/// Runs the command.
pub(crate) async fn restore(
    args: &AdminArgs,
    address: &str,
    how: &RestoreArgs,
) -> Result<(), String> {
    let archive = open(address, how.key_file.as_deref())?;
    let owner = archive.owner().await.map_err(text)?;
    let owner = owner.ok_or_else(|| format!("{address} has no backup"))?;
    let is_clustered = owner.cluster != STANDALONE_CLUSTER_ID;
    let spool = Spool::create(&how.spool)?;
    let (at_ms, plans) = plans(&archive, how.at).await?;
    // Fails now rather than after an hour of replaying.
    survey(args).await?;
    let replays = plans.iter().map(async |(&shard, plan)| {
        let wanted = Wanted { shard, is_clustered, at_ms };
        let path = spool.0.join(format!("shard-{shard}.rdb"));
        Ok::<_, String>((shard, replay(&archive, wanted, plan, &path).await?))
    });
    let replays = futures::stream::iter(replays).buffer_unordered(how.parallel.into());
    let replayed = replays.inspect_ok(|(shard, one)| {
        if !args.json {
            println!("shard {shard}: replayed up to entry {}", one.at.index);
        }
    });
    let replayed: BTreeMap<u32, Replayed> = replayed.try_collect().await?;
    let parts = parts(replayed)?;
    files::restore(args, &parts, How { replace: how.replace, partial: false }).await?;
    if !args.json {
        println!("restored as of {}", shown(at_ms));
    }
    Ok(())
}

/// The folder for the files, which goes away with this.
struct Spool(PathBuf);

impl Spool {
    fn create(parent: &Path) -> Result<Spool, String> {
        let path = parent.join(format!("ringfort-restore-{}", std::process::id()));
        let created = std::fs::create_dir_all(&path);
        created.map_err(|error| cannot("create", &path, &error))?;
        Ok(Spool(path))
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        // Nothing more can be done about a folder that stays.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The moment, and what to read of each shard. Without a moment, the last one that all shards have.
async fn plans(
    archive: &Archive,
    at_ms: Option<u64>,
) -> Result<(u64, BTreeMap<u32, Plan>), String> {
    let catalog = archive.catalog().await.map_err(text)?;
    let last_ms = archive.progress().await.map_err(text)?.until_ms;
    let at_ms = at_ms.unwrap_or(last_ms);
    if at_ms > last_ms {
        return Err(format!("the backup ends at {}: choose an earlier moment", shown(last_ms)));
    }
    let planned = catalog.shards.keys().filter_map(|id| Some((*id, catalog.plan(*id, at_ms)?)));
    let plans: BTreeMap<u32, Plan> = planned.collect();
    if plans.is_empty() {
        let spans = catalog.shards.keys().flat_map(|id| catalog.spans(*id));
        return Err(match spans.map(|span| span.from_ms).min() {
            Some(first) => format!("the backup begins at {}: choose a later moment", shown(first)),
            None => "the backup has no complete checkpoint yet".to_owned(),
        });
    }
    // What a shard wrote after the end of its part is missing. It may be a shard that had no slots any more.
    let complete = plans.into_iter().filter(|(_, plan)| plan.until_ms >= at_ms).collect();
    Ok((at_ms, complete))
}

/// Gives each slot to the file of the shard that had it.
fn parts(replayed: BTreeMap<u32, Replayed>) -> Result<Vec<Part>, String> {
    let owners = owners(replayed.iter().map(|(shard, one)| (*shard, one)));
    let missing = owners.iter().filter(|owner| owner.is_none()).count();
    if missing > 0 {
        return Err(format!(
            "the backup has no complete data of {missing} slots for that moment, and nothing was restored: \
             choose another one (`ringfort admin backups` lists them)"
        ));
    }
    let part = |(shard, one): (u32, Replayed)| {
        let slots = owners.iter().map(|owner| *owner == Some(shard)).collect();
        Part { path: one.path, slots }
    };
    Ok(replayed.into_iter().map(part).collect())
}

/// The shard whose data of a slot count: one that served it and was not giving it away, else one that served it, else
/// the one that had frozen it to give it away.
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
    use raft::Position;

    use super::*;

    #[test]
    fn a_slot_that_was_moving_is_restored_from_one_shard() {
        let one = |states: [SlotState; 4], outgoing: &[u16]| {
            let mut slots = vec![SlotState::Foreign; usize::from(SLOTS)];
            slots[..4].copy_from_slice(&states);
            let outgoing = outgoing.iter().copied().collect();
            Replayed { path: PathBuf::new(), slots, outgoing, at: Position::default() }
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
