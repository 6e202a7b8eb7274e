//! Plans compaction: which objects only pruned moments need, and which short logs a longer one can replace.
//!
//! Invariant: a restorable moment after the horizon stays restorable, even if several compactions run concurrently and
//! crash. Each timeline is judged by its own objects, and a log is deleted only once a longer one contains it.

use std::ops::Range;

use crate::ledger::Horizon;
use crate::names::{LogObject, TimelineId};
use crate::timeline::{Chain, Timeline};
use crate::{Catalog, Span};

/// The logs of this much time are joined. A shard that stores one every ten seconds has 2,160 in 90 days, not 777,600.
const JOINED_MS: u64 = 3_600_000;

/// Stored size of the logs that are joined at once. They are in memory, and uncompressed.
const JOINED_BYTES_MAX: u64 = 4 << 20;

/// Logs that one can replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// Their timeline.
    pub timeline: TimelineId,
    /// What to read, in order, with the time in which each was written. They may overlap.
    pub parts: Vec<(LogObject, Span)>,
    /// What to store, unless it is the only part.
    pub joined: LogObject,
    /// The names to delete after that.
    pub replaced: Vec<String>,
}

impl Catalog {
    /// Prunes the moments before this one, but never the last. Removes the objects that only they need, and returns
    /// those.
    pub fn prune_before(&mut self, before_ms: u64) -> Catalog {
        let moments = self.moments();
        let Some(last_ms) = moments.last_key_value().and_then(|(_, times)| times.last_ms()) else {
            return Catalog::default();
        };
        let from_ms = before_ms.min(last_ms);
        // An earlier history may have later times, from a clock that was ahead.
        let begun = moments.iter().rfind(|(_, times)| times.spans()[0].from_ms <= from_ms);
        let era = begun.map_or(0, |(era, _)| *era);
        let mut old = Catalog::default();
        for mut timeline in std::mem::take(&mut self.timelines) {
            if timeline.era < era || self.end_ms(&timeline) < from_ms {
                old.timelines.push(timeline);
            } else {
                old.timelines.push(self.split_off_old(&mut timeline, from_ms));
                self.timelines.push(timeline);
            }
        }
        let kept = self
            .ledger
            .configurations
            .iter()
            .rfind(|one| one.era == era && one.at_ms <= from_ms)
            .copied();
        let is_old = |one: &crate::ConfigurationObject| one.era < era || Some(*one) < kept;
        old.configurations = self.configurations.extract_if(.., is_old).collect();
        self.ledger.prune_before(Horizon { era, from_ms });
        old
    }

    /// Keeps only the objects that the last moment needs, so that a running backup's queries stay fast.
    pub fn retain_latest(&mut self) {
        let ledger = self.ledger.clone();
        self.prune_before(u64::MAX);
        self.ledger = ledger;
    }

    /// The names of all objects.
    pub fn names(&self) -> Vec<String> {
        let configurations = self.configurations.iter().map(crate::ConfigurationObject::name);
        self.timelines.iter().flat_map(Timeline::names).chain(configurations).collect()
    }

    /// The logs that are worth joining, of the hours that were over an hour ago.
    pub fn joins(&self, now_ms: u64) -> Vec<Join> {
        let mut joins = Vec::new();
        for timeline in &self.timelines {
            for chain in self.coverage(timeline).chains {
                let groups = groups(&chain, (now_ms / JOINED_MS).saturating_sub(1));
                joins.extend(groups.into_iter().filter_map(|group| join(timeline, &chain, group)));
            }
        }
        joins
    }

    fn split_off_old(&self, timeline: &mut Timeline, from_ms: u64) -> Timeline {
        let coverage = self.coverage(timeline);
        let is_needed = |span: Span| span.until_ms >= from_ms.max(span.from_ms);
        // Without a start, keep everything: a checkpoint upload may be in progress.
        let first = coverage
            .start_for(from_ms)
            .or_else(|| coverage.starts.iter().find(|start| is_needed(start.span)));
        let Some(first) = first.map(|start| start.parts[0].clone()) else {
            return Timeline::default();
        };
        let is_later =
            |one: &crate::CheckpointObject| (one.at, one.at_ms) >= (first.at, first.at_ms);
        let later = coverage.starts.iter().filter(|start| is_later(start.parts[0]));
        let bases: Vec<_> = later.flat_map(|start| &start.parts[1..]).copied().cloned().collect();
        Timeline {
            id: timeline.id.clone(),
            era: timeline.era,
            checkpoints: timeline
                .checkpoints
                .extract_if(.., |one| !is_later(one) && !bases.contains(one))
                .collect(),
            logs: timeline.logs.extract_if(.., |log| log.last.index <= first.at.index).collect(),
        }
    }
}

/// The chain's logs by hours before this one.
fn groups(chain: &Chain<'_>, hour: u64) -> Vec<Range<usize>> {
    let (mut groups, mut bytes) = (Vec::<Range<usize>>::new(), 0);
    let hour_of = |at: usize| chain.times[at] / JOINED_MS;
    for at in (0..chain.logs.len()).take_while(|at| hour_of(*at) < hour) {
        bytes += chain.logs[at].bytes;
        match groups
            .last_mut()
            .filter(|group| hour_of(group.start) == hour_of(at) && bytes <= JOINED_BYTES_MAX)
        {
            Some(group) => group.end += 1,
            None => {
                groups.push(at..at + 1);
                bytes = chain.logs[at].bytes;
            }
        }
    }
    groups
}

fn join(timeline: &Timeline, chain: &Chain<'_>, group: Range<usize>) -> Option<Join> {
    let (after, last) = (chain.logs[group.start].after, chain.logs[group.end - 1]);
    let joined = match group.len() {
        1 => last.clone(),
        _ => LogObject { after, last_ms: chain.times[group.end - 1], ..*last },
    };
    let logs = &timeline.logs[timeline.logs.partition_point(|log| log.after.index < after.index)..];
    let within = logs.iter().take_while(|log| log.after.index < last.last.index);
    let shorter = within.filter(|log| {
        log.last.index <= last.last.index && (log.after, log.last) != (after, last.last)
    });
    let replaced: Vec<String> = shorter.map(|log| timeline.id.log(log)).collect();
    let part = |at: usize| {
        let from_ms = at.checked_sub(1).map_or(0, |before| chain.times[before]);
        (chain.logs[at].clone(), Span { from_ms, until_ms: chain.times[at] })
    };
    let timeline = timeline.id.clone();
    (!replaced.is_empty()).then(|| Join {
        timeline,
        parts: group.map(part).collect(),
        joined,
        replaced,
    })
}
