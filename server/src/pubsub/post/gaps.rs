//! Notices that this process has missed messages, and passes on that others have.
//!
//! There are two ways to miss one. A sender has given this process up and dropped it, and says so to all that it
//! reaches. Or a shard's new leader no longer has the messages from where its predecessor had come to.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::post::{Gap, Position, Source, Withheld};
use shard::Flaw;

use crate::pubsub::letter::Origin;

/// Gaps that are remembered, and logs that are followed. Each start of a process may add one for each other process.
const REMEMBERED_MAX: usize = 4096;

/// A shard and its founding.
pub(super) type Log = (u32, u64);

/// What to do with a message of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    New,
    /// It has been delivered.
    Repeated,
    /// It cannot be told which of the two, or whether it is older than the subscriptions.
    Unknown,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Gaps {
    /// This process' own: by the sender's link, how many letters it is known to have dropped.
    own: VecDeque<(u64, u64)>,
    /// Those of others, after a number that grows.
    relayed: VecDeque<(u64, Gap)>,
    last_number: u64,
    /// The last message that was delivered, or that was not wanted here.
    cursors: BTreeMap<Log, Position>,
    /// Later messages that a leader has kept back, in ascending order, and when it said so.
    withheld: BTreeMap<Log, VecDeque<(Position, Duration)>>,
}

fn rank(position: Position) -> (u64, u64, u32) {
    (position.term, position.index, position.ordinal)
}

impl Gaps {
    /// Whether a gap of this process is news.
    pub(super) fn is_new(&mut self, gap: &Gap) -> bool {
        if self.own.iter().any(|(by, dropped)| *by == gap.by && *dropped >= gap.dropped) {
            return false;
        }
        self.own.retain(|(by, _)| *by != gap.by);
        self.own.push_front((gap.by, gap.dropped));
        self.own.truncate(REMEMBERED_MAX);
        true
    }

    /// Keeps another process' gap until that asks.
    pub(super) fn relay(&mut self, gap: Gap) {
        self.relayed.retain(|(_, known)| known.by != gap.by);
        self.last_number += 1;
        self.relayed.push_front((self.last_number, gap));
        self.relayed.truncate(REMEMBERED_MAX);
    }

    /// The gaps of a process since `told`, which is updated.
    pub(super) fn relayed_to(&self, name: &str, told: &mut u64) -> Vec<Gap> {
        let since = std::mem::replace(told, self.last_number);
        let new = self.relayed.iter().take_while(|(number, _)| *number > since);
        new.filter(|(_, gap)| gap.at == name).map(|(_, gap)| gap.clone()).collect()
    }

    /// Notes what a leader says of its log. Returns whether messages of it are missing.
    pub(super) fn has_missed(&mut self, source: &Source) -> bool {
        let log = (source.shard, source.founding);
        let mut has_missed = false;
        if let Some(cursor) = self.cursors.get_mut(&log) {
            has_missed = cursor.index < source.lost_index;
            if has_missed {
                (cursor.index, cursor.ordinal) = (source.lost_index, u32::MAX);
            }
        }
        source.settled.map(|settled| self.advance(log, settled));
        has_missed
    }

    /// For a message that is delivered next if it is new.
    pub(super) fn judge(&mut self, origin: &Origin) -> Verdict {
        let log = (origin.source.shard, origin.source.founding);
        if origin.is_repeated && !self.cursors.contains_key(&log) {
            return Verdict::Unknown;
        }
        match self.advance(log, origin.position) || Flaw::RepeatsDelivered.is_planted() {
            true if origin.is_repeated && origin.age_ms.is_none() => Verdict::Unknown,
            true => Verdict::New,
            false => Verdict::Repeated,
        }
    }

    /// Notes that the messages of a log up to this one were published before `now`.
    pub(super) fn note_withheld(&mut self, withheld: &Withheld, now: Duration) {
        let (log, Some(position)) = ((withheld.shard, withheld.founding), withheld.position) else {
            return;
        };
        if self.withheld.len() > REMEMBERED_MAX {
            self.withheld.clear();
        }
        let cursor = rank(self.cursors.get(&log).copied().unwrap_or_default());
        let known = self.withheld.entry(log).or_default();
        let passed = known.partition_point(|(it, _)| rank(*it) <= cursor);
        known.drain(..passed.max(known.len().saturating_sub(REMEMBERED_MAX)));
        if known.back().is_none_or(|(last, _)| rank(*last) < rank(position)) {
            known.push_back((position, now));
        }
    }

    /// The earliest time by which a message is known to have been published.
    pub(super) fn published_by(&self, origin: &Origin) -> Option<Duration> {
        let known = self.withheld.get(&(origin.source.shard, origin.source.founding))?;
        let earlier = known.partition_point(|(it, _)| rank(*it) < rank(origin.position));
        known.get(earlier).map(|(_, time)| *time)
    }

    /// Leaders have not been asked for a while.
    pub(super) fn forget_logs(&mut self) {
        self.cursors.clear();
        self.withheld.clear();
    }

    fn advance(&mut self, log: Log, to: Position) -> bool {
        if self.cursors.len() > REMEMBERED_MAX {
            self.forget_logs();
        }
        let cursor = self.cursors.entry(log).or_default();
        let is_later = rank(to) > rank(*cursor);
        if is_later {
            *cursor = to;
        }
        is_later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(lost_index: u64, settled: Option<u64>) -> Source {
        let settled = settled.map(|index| Position { term: 1, index, ordinal: u32::MAX });
        Source { shard: 1, founding: 5, lost_index, settled }
    }

    #[test]
    fn a_new_leader_goes_on_where_the_last_one_had_come_to() {
        let mut gaps = Gaps::default();
        let mut judge = |(term, index, ordinal), is_repeated| {
            let position = Position { term, index, ordinal };
            gaps.judge(&Origin { source: source(0, None), position, is_repeated, age_ms: Some(0) })
        };
        assert_eq!(judge((1, 7, 0), true), Verdict::Unknown);
        assert_eq!(judge((1, 8, 0), false), Verdict::New);
        assert_eq!(judge((1, 8, 0), true), Verdict::Repeated);
        assert_eq!(judge((1, 8, 2), true), Verdict::New, "the rest of the same entry");
        assert_eq!(judge((65_537, 3, 0), false), Verdict::New, "after a recovery");
    }

    #[test]
    fn a_message_was_published_when_it_or_a_later_one_was_kept_back() {
        let (mut gaps, at) = (Gaps::default(), |index| Position { term: 1, index, ordinal: 0 });
        for (index, seconds) in [(7, 1), (9, 2), (8, 3)] {
            let withheld = Withheld { shard: 1, founding: 5, position: Some(at(index)) };
            gaps.note_withheld(&withheld, Duration::from_secs(seconds));
        }
        let published_by = |index| {
            let (source, position) = (source(0, None), at(index));
            let origin = Origin { source, position, is_repeated: true, age_ms: Some(0) };
            gaps.published_by(&origin).map(|time| time.as_secs())
        };
        assert_eq!([6, 7, 8, 9, 10].map(published_by), [Some(1), Some(1), Some(2), Some(2), None]);
    }

    #[test]
    fn a_leader_that_lacks_what_has_not_arrived_is_one_gap() {
        let mut gaps = Gaps::default();
        assert!(!gaps.has_missed(&source(5, Some(10))));
        assert!(!gaps.has_missed(&source(10, None)));
        assert!(gaps.has_missed(&source(11, Some(30))));
        assert!(!gaps.has_missed(&source(11, Some(30))));
    }

    #[test]
    fn a_gap_counts_once_however_it_arrives() {
        let gap = |dropped| Gap { at: "node 3".into(), by: 9, dropped };
        let (mut witness, mut own, mut told) = (Gaps::default(), Gaps::default(), 0);
        witness.relay(gap(1));
        witness.relay(gap(2));
        assert_eq!(witness.relayed_to("node 4", &mut 0), []);
        assert_eq!(witness.relayed_to("node 3", &mut told), [gap(2)]);
        assert_eq!(witness.relayed_to("node 3", &mut told), []);
        assert_eq!(
            [3, 2, 3, 4].map(|dropped| own.is_new(&gap(dropped))),
            [true, false, false, true]
        );
    }
}
