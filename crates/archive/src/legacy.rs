//! Code that exists only for archives of version 0.2.0.
//!
//! That version has `progress.json` instead of ledgers. The first ledger of a run replaces it.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use object_store::path::Path;
use serde::Deserialize;

use crate::ledger::{Observation, Presence, Watermark};
use crate::names::TimelineId;
use crate::timeline::Coverage;
use crate::{Archive, ArchiveError, CLOCKS_DIFFER_MS, Catalog, Listing, Span, VERSION};

pub(crate) const PROGRESS: &str = "progress.json";

/// The shards of a cluster get their first timelines within this time.
const FIRST_ROUND_MS: u64 = 5_000;

/// How far each shard is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Progress {
    version: u32,
    /// The archive has all writes of the cluster until this time.
    until_ms: u64,
    /// By shard; those that were removed keep their last state.
    shards: BTreeMap<u32, ShardProgress>,
    /// Whether a ledger says the same, and more: 0.3.0 wrote both.
    #[serde(default)]
    has_ledger: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct ShardProgress {
    timeline: String,
    index: u64,
    until_ms: u64,
}

/// `progress.json` as it was read: `Ok(None)` if it is missing, an error if it is damaged.
type ReadProgress = Result<Option<Progress>, ArchiveError>;

impl Archive {
    /// Version 0.2.0 wrote to `a%7Eb` when it was told `a~b`. Such an archive stays where it is.
    pub(crate) async fn resolve_escaped_folder(self) -> Result<Archive, ArchiveError> {
        let escaped: Path = self.folder.parts().map(|part| part.as_ref().to_owned()).collect();
        if escaped == self.folder {
            return Ok(self);
        }
        let first = self.store.list(Some(&escaped)).try_next().await;
        let is_there = first.map_err(|error| self.failed(&error))?.is_some();
        Ok(if is_there { Archive { folder: escaped, ..self } } else { self })
    }

    /// Fails only if the archive cannot be used at all. A damaged file may not matter.
    pub(crate) async fn read_progress(&self) -> Result<ReadProgress, ArchiveError> {
        match self.read_json::<Progress>(PROGRESS).await {
            Ok(Some(progress)) if progress.version > VERSION => {
                Err(ArchiveError::Newer(self.address().into()))
            }
            Err(error @ ArchiveError::Storage(_)) => Err(error),
            progress => Ok(progress),
        }
    }
}

impl Listing {
    /// Uses `progress.json` if 0.2.0 wrote it last, or if there is no ledger.
    pub(crate) fn merge_progress(&mut self, progress: ReadProgress) {
        let has_ledger = self.catalog.ledger.seen().is_some();
        match progress {
            Ok(Some(progress)) if !progress.has_ledger || !has_ledger => {
                self.catalog.add_progress(&progress)
            }
            Err(error) if !has_ledger => self.damaged.push(error),
            _ => {}
        }
    }
}

impl Catalog {
    /// Messages about gaps in timelines. Without a ledger, they are the only sign of most lost objects.
    pub(crate) fn holes_without_ledger(&self) -> Vec<String> {
        let mut holes = Vec::new();
        for timeline in self.timelines.iter().filter(|_| self.ledger.owner.is_none()) {
            let (Coverage { chains, starts, .. }, folder) =
                (self.coverage(timeline), timeline.id.folder());
            if starts.len() < timeline.checkpoints.len() {
                holes.push(format!("{folder} lacks a checkpoint on which a later one is based"));
            }
            // A run of 0.2.0 continued after the last checkpoint, also if the log had not come as far.
            let is_checkpoint =
                |index: u64| timeline.checkpoints.iter().any(|one| one.at.index == index);
            let reach = starts.last().map_or(0, |start| start.reach);
            let reach = chains.last().map_or(reach, |chain| chain.reach().max(reach));
            let marked = self
                .ledger
                .mark(&timeline.id)
                .map(|mark| mark.index)
                .filter(|index| *index > reach);
            let begins = chains.iter().map(|chain| chain.logs[0].after.index);
            let first = timeline.checkpoints.last().map_or(u64::MAX, |one| one.at.index);
            let begins = begins.enumerate().filter(|(at, index)| *at > 0 || *index > first);
            for index in
                begins.map(|(_, index)| index).chain(marked).filter(|index| !is_checkpoint(*index))
            {
                holes.push(format!("{folder} lacks the log with entry {index}"));
            }
        }
        holes
    }

    /// Adds what 0.2.0 has stored since the last ledger. It did not record when shards came and went, so each counts as
    /// needed from its first timeline until its last time.
    pub(crate) fn add_progress(&mut self, progress: &Progress) {
        let era = self.ledger.era();
        let known_ms = self.ledger.seen.as_ref().map_or(0, |seen| seen.at_ms);
        let began_ms = |shard: Option<u32>| {
            let timelines =
                self.timelines.iter().filter(|one| shard.is_none_or(|shard| one.id.shard == shard));
            timelines.map(|one| one.id.began_ms()).min().unwrap_or(0)
        };
        let lives: Vec<(u32, Span)> = (progress.shards.iter())
            .map(|(&id, shard)| {
                let from_ms =
                    Some(began_ms(Some(id))).filter(|ms| *ms > began_ms(None) + FIRST_ROUND_MS);
                (id, Span { from_ms: from_ms.unwrap_or(0), until_ms: shard.until_ms })
            })
            .collect();
        for (&shard, known) in &progress.shards {
            let mark =
                Watermark { index: known.index, until_ms: known.until_ms, ..Watermark::default() };
            self.ledger.advance(&TimelineId { shard, name: known.timeline.clone() }, mark);
        }
        if progress.until_ms <= known_ms {
            return;
        }
        let changes =
            lives.iter().flat_map(|(_, life)| [life.from_ms, life.until_ms.saturating_add(1)]);
        let changes = changes.filter(|at_ms| (known_ms..=progress.until_ms).contains(at_ms));
        let changes = Vec::from_iter(
            changes.chain([known_ms, progress.until_ms + 1]).collect::<BTreeSet<_>>(),
        );
        let alive =
            |at_ms| lives.iter().filter(move |(_, life)| life.contains(at_ms)).map(|(id, _)| *id);
        for pair in changes.windows(2) {
            let span = Span { from_ms: pair[0], until_ms: pair[1] - 1 };
            self.ledger.add_period(era, alive(pair[0]).chain([0]).collect(), span);
        }
        let shards = alive(progress.until_ms).map(|id| (id, Presence::default())).collect();
        let at_ms = progress.until_ms;
        self.ledger.promise(era, &[Span { from_ms: at_ms, until_ms: at_ms }].into_iter().collect());
        self.ledger.seen =
            Some(Observation { era, at_ms, shards, migrations: u64::MAX, next_node: 0 });
    }
}

/// Corrects the `times` of earlier logs if the next log, at `last_ms`, shows that their clock was ahead.
pub(crate) fn correct_clock_jump(times: &mut [u64], last_ms: u64) {
    let before_ms = times.last().copied().unwrap_or(0);
    if last_ms > 0 && last_ms.saturating_add(CLOCKS_DIFFER_MS) < before_ms {
        // Version 0.2.0 took the times of a wrong clock. If it had skipped most of this step back, it was ahead.
        let ahead = times.partition_point(|time| *time <= last_ms);
        if ahead > 0 && times[ahead] - last_ms >= (before_ms - last_ms) / 2 {
            times[ahead..].fill(last_ms);
        }
    }
}
