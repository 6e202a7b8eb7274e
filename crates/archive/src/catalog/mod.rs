//! Which moments an archive can restore, by the names of its objects and its ledger.
//!
//! [`Catalog::moments`] is the only definition of "stored". The progress of a backup, its metric, `backups`,
//! `--verify`, `--keep` and `restore` all ask it.
//!
//! A moment can be restored if the ledger knows which shards there were, and each of them has a timeline with an
//! earlier checkpoint, that checkpoint's bases, and the log from there to beyond the moment.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::{
    CheckpointObject, ConfigurationObject, Era, LogObject, Object, TimelineId, parse,
};
use crate::timeline::{Coverage, Plan, Timeline};
use crate::{Ledger, Span, SpanSet};

/// What an archive contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// By shard, and then the oldest first.
    pub(crate) timelines: Vec<Timeline>,
    /// The oldest first.
    pub(crate) configurations: BTreeSet<ConfigurationObject>,
    /// The facts that the object names do not contain.
    pub ledger: Ledger,
}

/// What to read to restore a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// For each shard that may have had slots.
    pub shards: Vec<Plan>,
    /// Its users and settings, if the archive has them.
    pub configuration: Option<ConfigurationObject>,
}

impl Catalog {
    /// Adds an object by its name below the archive's folder. Others are ignored. Call [`Catalog::sort`] after the
    /// last.
    pub fn add(&mut self, name: &str, bytes: u64) {
        match parse(name, bytes) {
            Some(Object::Checkpoint(id, checkpoint)) => {
                self.timeline_mut(id).checkpoints.push(checkpoint)
            }
            Some(Object::Log(id, log)) => self.timeline_mut(id).logs.push(log),
            Some(Object::Configuration(one)) => drop(self.configurations.insert(one)),
            None => {}
        }
    }

    /// Puts objects in order.
    pub fn sort(&mut self) {
        let begun: BTreeMap<u64, Era> = self
            .timelines
            .iter()
            .filter_map(|one| Some((one.id.began_ms(), one.id.era()?)))
            .collect();
        for Timeline { id, era, checkpoints, logs } in &mut self.timelines {
            let before = || begun.range(..=id.began_ms()).next_back().map_or(0, |(_, era)| *era);
            *era = id.era().unwrap_or_else(before);
            checkpoints.sort_by_key(|one| (one.at, one.at_ms, one.base));
            checkpoints.dedup_by_key(|one| (one.at, one.at_ms, one.base, one.checksum));
            logs.sort_by_key(|log| (log.after.index, log.last.index, log.last_ms));
            logs.dedup_by_key(|log| (log.after, log.last, log.last_ms, log.checksum));
        }
    }

    /// Forgets an object that is missing or damaged. Returns whether it was known.
    pub fn remove(&mut self, name: &str) -> bool {
        fn remove<T>(all: &mut Vec<T>, is_it: impl Fn(&T) -> bool) -> bool {
            all.iter().position(is_it).map(|at| all.remove(at)).is_some()
        }
        match parse(name, 0) {
            Some(Object::Checkpoint(id, gone)) => {
                remove(&mut self.timeline_mut(id).checkpoints, |one| {
                    CheckpointObject { bytes: 0, ..*one } == gone
                })
            }
            Some(Object::Log(id, gone)) => remove(&mut self.timeline_mut(id).logs, |one| {
                LogObject { bytes: 0, ..*one } == gone
            }),
            Some(Object::Configuration(one)) => self.configurations.remove(&one),
            None => false,
        }
    }

    /// All timelines.
    pub fn timelines(&self) -> &[Timeline] {
        &self.timelines
    }

    /// The shards that have objects.
    pub fn shards(&self) -> BTreeSet<u32> {
        self.timelines.iter().map(|one| one.id.shard).collect()
    }

    /// The size of all checkpoints and logs.
    pub fn bytes(&self) -> u64 {
        self.timelines.iter().map(Timeline::bytes).sum()
    }

    /// The moments that can be restored, for each history that has any.
    pub fn moments(&self) -> BTreeMap<Era, SpanSet> {
        let of_shards = self.moments_of_shards();
        let mut moments: BTreeMap<Era, SpanSet> = BTreeMap::new();
        for period in &self.ledger.periods {
            let times = period.shards.iter().fold(period.times.clone(), |times, shard| {
                of_shards
                    .get(&(period.era, *shard))
                    .map_or_else(SpanSet::default, |own| own.and(&times))
            });
            let known = moments.entry(period.era).or_default();
            *known = known.or(&times);
        }
        moments.retain(|_, times| times.last_ms().is_some());
        moments
    }

    /// The last moment of a history that can be restored.
    pub fn last_ms(&self, era: Era) -> Option<u64> {
        self.moments().get(&era)?.last_ms()
    }

    /// The moments to which each shard alone can be brought.
    pub fn moments_of_shards(&self) -> BTreeMap<(Era, u32), SpanSet> {
        let mut spans: BTreeMap<_, Vec<Span>> = BTreeMap::new();
        for timeline in &self.timelines {
            let starts = self.coverage(timeline).starts.into_iter().map(|start| start.span);
            spans.entry((timeline.era, timeline.id.shard)).or_default().extend(starts);
        }
        spans.into_iter().map(|(shard, spans)| (shard, spans.into_iter().collect())).collect()
    }

    /// Records the restorable moments as promised, so that a later loss is detected.
    pub fn promise(&mut self) {
        self.moments().iter().for_each(|(era, times)| self.ledger.promise(*era, times));
    }

    /// The moments that were promised and not pruned, but cannot be restored.
    pub fn lost(&self) -> Vec<Span> {
        let (moments, none) = (self.moments(), SpanSet::default());
        let lost = |(era, promised): (&Era, &SpanSet)| {
            promised.without(moments.get(era).unwrap_or(&none)).spans().to_vec()
        };
        self.ledger.promised.iter().flat_map(lost).collect()
    }

    /// Messages about objects that must have existed, but are missing.
    pub fn holes(&self) -> Vec<String> {
        let gone = self.ledger.configurations.difference(&self.configurations);
        let gone = gone.map(|one| format!("{} is missing or damaged", one.name()));
        gone.chain(self.holes_without_ledger()).collect()
    }

    /// What to read to restore a moment; `None`: it is not among the [`Catalog::moments`].
    pub fn plan(&self, at_ms: u64) -> Option<RestorePlan> {
        let (era, _) = self.moments().into_iter().rfind(|(_, times)| times.contains(at_ms))?;
        let mut shards: Vec<Plan> = Vec::new();
        // Timelines differ only after a shard has lost writes. The older one has what the shard had then.
        for timeline in self.timelines.iter().filter(|one| one.era == era) {
            if shards.last().is_none_or(|last| last.timeline.shard != timeline.id.shard) {
                let coverage = self.coverage(timeline);
                shards.extend(coverage.start_for(at_ms).map(|start| coverage.plan(start, at_ms)));
            }
        }
        let mut of_era = self.ledger.configurations.iter().filter(|one| one.era == era);
        let configuration =
            of_era.clone().rfind(|one| one.at_ms <= at_ms).or_else(|| of_era.next());
        Some(RestorePlan { shards, configuration: configuration.copied() })
    }

    /// Plans that together apply every checkpoint and entry that some restore would.
    pub fn all_plans(&self) -> Vec<Plan> {
        let mut plans = Vec::new();
        for timeline in &self.timelines {
            let coverage = self.coverage(timeline);
            let usable: Vec<_> = coverage
                .starts
                .iter()
                .filter(|start| start.span.contains(start.span.from_ms))
                .collect();
            for (at, start) in usable.iter().enumerate() {
                let next_ms = usable.get(at + 1).map_or(u64::MAX, |next| next.span.from_ms);
                plans.push(coverage.plan(start, start.span.until_ms.min(next_ms)));
            }
        }
        plans
    }

    /// The shard's most recent timeline, where a backup resumes.
    pub fn furthest(&self, era: Era, shard: u32) -> Option<&Timeline> {
        let timelines = self.timelines.iter().filter(|one| one.era == era && one.id.shard == shard);
        timelines.max_by_key(|timeline| self.end_ms(timeline))
    }

    /// The checkpoint from which a timeline reaches this entry, and then its bases.
    pub fn start_that_reaches(&self, id: &TimelineId, index: u64) -> Option<Vec<CheckpointObject>> {
        let timeline = self.timelines.iter().find(|one| one.id == *id)?;
        let start =
            self.coverage(timeline).starts.into_iter().rfind(|start| start.reach >= index)?;
        Some(start.parts.into_iter().cloned().collect())
    }

    /// The last time at which a timeline was written.
    pub(crate) fn end_ms(&self, timeline: &Timeline) -> u64 {
        let marked_ms = self.ledger.mark(&timeline.id).map(|mark| mark.until_ms);
        let stored_ms = timeline.logs.last().map(|log| log.last_ms);
        marked_ms.max(stored_ms).unwrap_or(0).max(timeline.id.began_ms())
    }

    pub(crate) fn coverage<'t>(&self, timeline: &'t Timeline) -> Coverage<'t> {
        timeline.coverage(self.ledger.mark(&timeline.id))
    }

    fn timeline_mut(&mut self, (shard, name): (u32, &str)) -> &mut Timeline {
        let at = self
            .timelines
            .binary_search_by(|one| (one.id.shard, &*one.id.name).cmp(&(shard, name)));
        let at = at.unwrap_or_else(|at| {
            let id = TimelineId { shard, name: name.into() };
            self.timelines.insert(at, Timeline { id, ..Timeline::default() });
            at
        });
        &mut self.timelines[at]
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
