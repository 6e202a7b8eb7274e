//! Which moments an archive can restore, by the names of its objects and its ledger.
//!
//! [`Catalog::moments`] is the only definition of "stored". The progress of a backup, its metric, `backups`, `--verify`,
//! `--keep` and `restore` all ask it.
//!
//! A moment can be restored if the ledger knows which shards there were, and each of them has a timeline with an earlier
//! checkpoint, that checkpoint's bases, and the log from there to beyond the moment.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::{
    CheckpointObject, ConfigurationObject, Era, LogObject, Object, TimelineId, parse,
};
use crate::timeline::{Coverage, Plan, Timeline};
use crate::{Ledger, Span, Times};

/// What an archive contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// By shard, and then the oldest first.
    pub(crate) timelines: Vec<Timeline>,
    /// The oldest first.
    pub(crate) configurations: BTreeSet<ConfigurationObject>,
    /// What is not in the names.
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
    /// Adds an object by its name below the archive's folder. Others are ignored. Call [`Catalog::sort`] after the last.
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
    pub fn moments(&self) -> BTreeMap<Era, Times> {
        let of_shards = self.moments_of_shards();
        let mut moments: BTreeMap<Era, Times> = BTreeMap::new();
        for period in &self.ledger.periods {
            let times = period.shards.iter().fold(period.times.clone(), |times, shard| {
                of_shards
                    .get(&(period.era, *shard))
                    .map_or_else(Times::default, |own| own.and(&times))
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
    pub fn moments_of_shards(&self) -> BTreeMap<(Era, u32), Times> {
        let mut spans: BTreeMap<_, Vec<Span>> = BTreeMap::new();
        for timeline in &self.timelines {
            let starts = self.coverage(timeline).starts.into_iter().map(|start| start.span);
            spans.entry((timeline.era, timeline.id.shard)).or_default().extend(starts);
        }
        spans.into_iter().map(|(shard, spans)| (shard, spans.into_iter().collect())).collect()
    }

    /// Records that the moments are called stored, so that their loss is noticed.
    pub fn promise(&mut self) {
        self.moments().iter().for_each(|(era, times)| self.ledger.promise(*era, times));
    }

    /// The moments that were called stored, are not given up, and cannot be restored.
    pub fn lost(&self) -> Vec<Span> {
        let (moments, none) = (self.moments(), Times::default());
        let lost = |(era, promised): (&Era, &Times)| {
            promised.without(moments.get(era).unwrap_or(&none)).spans().to_vec()
        };
        self.ledger.promised.iter().flat_map(lost).collect()
    }

    /// Sentences about objects that must have been there. They are the only sign of most losses in the archives of
    /// 0.2.0, which have no ledger.
    pub fn holes(&self) -> Vec<String> {
        let gone = self.ledger.configurations.difference(&self.configurations);
        let mut holes: Vec<String> =
            gone.map(|one| format!("{} is missing or damaged", one.name())).collect();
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

    /// The timeline of a shard that has come furthest, where a backup continues.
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
