//! The ledger: facts that object names do not contain, such as until when a shard had no further writes, and which
//! shards existed.
//!
//! Every fact in a ledger stays true, so ledgers merge by union. Each run writes its own ledger objects, so any number
//! of runs may be concurrent.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::names::{ConfigurationObject, Era, TimelineId};
use crate::{Owner, Span, SpanSet};

/// A timeline's watermark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    /// Its last entry.
    pub index: u64,
    /// The shard has no other entries until this time.
    pub until_ms: u64,
    /// Distinguishes the shard from one that was formed anew after losing its disks; `None`: its nodes do not report
    /// it.
    pub founding: Option<u64>,
    /// The shard's nodes. A later shard with the same number has others.
    pub nodes: BTreeSet<u64>,
}

/// A store's shards at a moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The era.
    pub era: Era,
    /// The moment.
    pub at_ms: u64,
    /// By their numbers.
    pub shards: BTreeMap<u32, Presence>,
    /// How many migrations have begun.
    pub migrations: u64,
    /// No node has had this id, or a higher one.
    pub next_node: u64,
}

/// A shard of an [`Observation`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The peer addresses of its nodes, by their ids.
    pub nodes: BTreeMap<u64, String>,
    /// Until this time it did not exist; `None`: that is not known. [`Ledger::observe`] sets it.
    pub absent_until_ms: Option<u64>,
}

/// The times in which only these shards owned slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Period {
    pub(crate) era: Era,
    pub(crate) shards: BTreeSet<u32>,
    pub(crate) times: SpanSet,
}

/// The retention horizon: older moments were pruned, as `--keep` asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Horizon {
    pub(crate) era: Era,
    pub(crate) from_ms: u64,
}

/// What the object names do not say about an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// A copy of the owner object, which a lifecycle rule would delete first, as the oldest.
    pub(crate) owner: Option<Owner>,
    /// By the timelines' folders.
    pub(crate) marks: BTreeMap<String, Watermark>,
    pub(crate) periods: Vec<Period>,
    /// The latest one.
    pub(crate) seen: Option<Observation>,
    /// The moments that a backup has reported as restorable.
    pub(crate) promised: BTreeMap<Era, SpanSet>,
    /// The users and settings that were stored.
    pub configurations: BTreeSet<ConfigurationObject>,
    pub(crate) horizon: Horizon,
}

impl Ledger {
    /// The latest era.
    pub fn era(&self) -> Era {
        self.seen.as_ref().map_or(0, |seen| seen.era)
    }

    /// The latest observation.
    pub fn seen(&self) -> Option<&Observation> {
        self.seen.as_ref()
    }

    /// A timeline's watermark.
    pub fn mark(&self, timeline: &TimelineId) -> Option<&Watermark> {
        self.marks.get(&timeline.folder())
    }

    /// Records that a timeline has come further. Its objects must be stored before.
    pub fn advance(&mut self, timeline: &TimelineId, mark: Watermark) {
        self.keep_later(timeline.folder(), mark);
    }

    /// Records a store's current shards, and infers those since the last observation. Returns the shards that were
    /// removed meanwhile.
    pub fn observe(&mut self, mut now: Observation) -> BTreeMap<u32, Presence> {
        let is_first = self.seen.is_none();
        let before = self.seen.take().filter(|before| before.era == now.era);
        // Tolerates clock skew between runs.
        now.at_ms = now.at_ms.max(before.as_ref().map_or(0, |before| before.at_ms));
        let mut left = BTreeMap::new();
        if let Some(before) = &before {
            let is_continuous = !now.may_have_missed_a_shard(before);
            for (id, shard) in &mut now.shards {
                shard.absent_until_ms = match before.shards.get(id) {
                    None => is_continuous.then_some(before.at_ms),
                    Some(known) => known.absent_until_ms.filter(|_| known.shares_a_node(shard)),
                };
            }
            left.clone_from(&before.shards);
            left.retain(|id, _| !now.shards.contains_key(id));
            if is_continuous {
                let shards = before.shards.keys().chain(now.shards.keys()).copied().collect();
                self.add_period(
                    now.era,
                    shards,
                    Span { from_ms: before.at_ms, until_ms: now.at_ms },
                );
            }
        }
        // Without a migration, the slots are where they have always been.
        let from_ms = if is_first && now.migrations == 0 { 0 } else { now.at_ms };
        let shards = now.shards.keys().copied().collect();
        self.add_period(now.era, shards, Span { from_ms, until_ms: now.at_ms });
        self.seen = Some(now);
        left
    }

    /// Adds what another ledger knows.
    pub fn merge(&mut self, other: Ledger) {
        self.owner = self.owner.take().or(other.owner);
        other.marks.into_iter().for_each(|(folder, mark)| self.keep_later(folder, mark));
        for Period { era, shards, times } in other.periods {
            times.spans().iter().for_each(|span| self.add_period(era, shards.clone(), *span));
        }
        let rank = |seen: &Option<Observation>| seen.as_ref().map(|seen| (seen.era, seen.at_ms));
        if rank(&other.seen) > rank(&self.seen) {
            self.seen = other.seen;
        }
        other.promised.iter().for_each(|(era, times)| self.promise(*era, times));
        self.configurations.extend(other.configurations);
        self.prune_before(other.horizon);
    }

    pub(crate) fn promise(&mut self, era: Era, times: &SpanSet) {
        let promised = self.promised.entry(era).or_default();
        *promised = promised.or(&times.since(self.horizon.from_ms));
    }

    /// Forgets what only older moments need.
    pub(crate) fn prune_before(&mut self, horizon: Horizon) {
        let era = horizon.era.max(self.horizon.era);
        let from_ms = horizon.from_ms.max(self.horizon.from_ms);
        self.horizon = Horizon { era, from_ms };
        self.marks.retain(|_, mark| mark.until_ms >= from_ms);
        self.periods.retain(|period| period.era >= era && period.times.last_ms() >= Some(from_ms));
        let first =
            self.configurations.iter().rfind(|one| one.era == era && one.at_ms <= from_ms).copied();
        self.configurations.retain(|one| one.era >= era && Some(*one) >= first);
        self.promised.retain(|known, _| *known >= era);
        self.promised.values_mut().for_each(|times| *times = times.since(from_ms));
    }

    pub(crate) fn add_period(&mut self, era: Era, shards: BTreeSet<u32>, span: Span) {
        let times = [span].into_iter().collect();
        match self.periods.iter_mut().find(|known| known.era == era && known.shards == shards) {
            Some(known) => known.times = known.times.or(&times),
            None => self.periods.push(Period { era, shards, times }),
        }
    }

    fn keep_later(&mut self, folder: String, mark: Watermark) {
        let known = self.marks.entry(folder).or_default();
        if (mark.until_ms, mark.index) >= (known.until_ms, known.index) {
            let nodes =
                if mark.nodes.is_empty() { std::mem::take(&mut known.nodes) } else { mark.nodes };
            *known = Watermark { founding: mark.founding.or(known.founding), nodes, ..mark };
        }
    }
}

impl Observation {
    /// Whether a shard may have come, had slots and gone since then. That takes two migrations, and nodes that are
    /// gone.
    fn may_have_missed_a_shard(&self, before: &Observation) -> bool {
        let nodes = self.shards.values().flat_map(|shard| shard.nodes.keys());
        let new_nodes = nodes.filter(|node| **node >= before.next_node).count() as u64;
        self.migrations.saturating_sub(before.migrations) > 1
            && new_nodes < self.next_node.saturating_sub(before.next_node)
    }
}

impl Presence {
    fn shares_a_node(&self, other: &Presence) -> bool {
        self.nodes.keys().any(|node| other.nodes.contains_key(node))
    }
}
