//! Compares the digests of a shard's replicas. Pure: no clock, no network.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use keyspace::UnitId;
use raft::NodeId;

use super::digester::{Digests, OWNERS_UNIT, UNITS};

/// Slots that a message names. The first ones are enough to start an investigation.
const NAMED_MAX: usize = 10;

/// The result of a comparison at one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The entry.
    pub(super) index: u64,
    /// Number of the shard's voters, including those that did not answer.
    pub(super) voters: usize,
    /// Replicas whose digests were compared.
    pub(super) compared: BTreeSet<NodeId>,
    /// Units in which a replica differs from a majority of all voters.
    pub(super) wrong: BTreeMap<NodeId, BTreeSet<UnitId>>,
    /// Units that differ without a majority for any digest.
    pub(super) disputed: BTreeSet<UnitId>,
}

/// How to repair a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    /// Do nothing, or wait for another comparison.
    None,
    /// The leader's own data are wrong. This replica has to take over leadership, and then replaces
    /// them.
    HandOver(NodeId),
    /// This replica has to be refilled from the leader's data.
    StartOver(NodeId),
}

impl Comparison {
    /// Compares the digests of replicas at the entry `index`.
    pub(super) fn of(index: u64, voters: usize, digests: &BTreeMap<NodeId, Digests>) -> Comparison {
        let compared = digests.keys().copied().collect();
        let mut found = Comparison { index, voters, compared, ..Comparison::default() };
        for unit in 0..UNITS {
            let known = || digests.iter().filter_map(|(node, all)| Some((*node, all[unit]?)));
            let Some((_, first)) = known().next() else { continue };
            if known().all(|(_, digest)| digest == first) {
                continue;
            }
            let supporters = |wanted| known().filter(|(_, digest)| *digest == wanted).count();
            let right = known().find(|(_, digest)| supporters(*digest) * 2 > voters);
            let Some((_, right)) = right else {
                found.disputed.insert(unit as UnitId);
                continue;
            };
            for (node, _) in known().filter(|(_, digest)| *digest != right) {
                found.wrong.entry(node).or_default().insert(unit as UnitId);
            }
        }
        found
    }

    /// Whether all compared replicas have the same data.
    pub(super) fn is_equal(&self) -> bool {
        self.wrong.is_empty() && self.disputed.is_empty()
    }

    /// All differences, for the log.
    pub(super) fn summary(&self) -> String {
        let wrong = self.wrong.keys().filter_map(|node| {
            let difference = self.difference(*node)?;
            Some(format!("node {node} {difference}"))
        });
        let mut parts: Vec<String> = wrong.collect();
        if !self.disputed.is_empty() {
            parts.push(self.dispute());
        }
        parts.join("; ")
    }

    fn dispute(&self) -> String {
        let (units, index) = (Named(&self.disputed), self.index);
        format!("no majority agrees on {units} as of log entry {index}")
    }

    /// How a replica differs, as the end of a sentence; `None`: it does not.
    pub(super) fn difference(&self, node: NodeId) -> Option<String> {
        if let Some(units) = self.wrong.get(&node) {
            let (units, index) = (Named(units), self.index);
            return Some(format!("differs from the majority in {units} as of log entry {index}"));
        }
        (!self.disputed.is_empty()).then(|| self.dispute())
    }

    /// What the leader `own` should do, given an earlier comparison. A replica's data are replaced
    /// only if both comparisons found the same unit wrong, and only from a leader without wrong
    /// units. Only one replica at a time is replaced, and only while all others answer, since a
    /// replica does not vote until it is refilled.
    pub(super) fn repair(&self, before: Option<&Comparison>, own: NodeId) -> Repair {
        let Some(before) = before.filter(|before| before.index < self.index) else {
            return Repair::None;
        };
        let is_right = |node: &&NodeId| !self.wrong.contains_key(node);
        let right: Vec<NodeId> = self.compared.iter().filter(is_right).copied().collect();
        let have_all_answered = self.compared.len() == self.voters;
        if !have_all_answered || !self.disputed.is_empty() || right.len() * 2 <= self.voters {
            return Repair::None;
        }
        let is_confirmed = |node: &NodeId| {
            let units = self.wrong.get(node).zip(before.wrong.get(node));
            units.is_some_and(|(now, before)| !now.is_disjoint(before))
        };
        if self.wrong.contains_key(&own) {
            return if is_confirmed(&own) { Repair::HandOver(right[0]) } else { Repair::None };
        }
        let wrong = self.wrong.keys().copied().find(is_confirmed);
        wrong.map_or(Repair::None, Repair::StartOver)
    }
}

/// Displays units in terms that operators know.
struct Named<'a>(&'a BTreeSet<UnitId>);

impl fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_slot = |unit: &&UnitId| (1..OWNERS_UNIT).contains(*unit);
        let slots: Vec<String> =
            self.0.iter().filter(is_slot).map(|u| (u - 1).to_string()).collect();
        let mut parts = Vec::new();
        if !slots.is_empty() {
            let more = if slots.len() > NAMED_MAX { ", ..." } else { "" };
            let first = slots[..slots.len().min(NAMED_MAX)].join(", ");
            let noun = if slots.len() == 1 { "slot" } else { "slots" };
            parts.push(format!("{} {noun} ({first}{more})", slots.len()));
        }
        if self.0.contains(&0) {
            parts.push("the scripts, limits or time of the shard".into());
        }
        if self.0.contains(&OWNERS_UNIT) {
            parts.push("which slots the shard owns".into());
        }
        f.write_str(&parts.join(" and "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Digests of replicas 1, 2 and so on that are equal except for these units.
    fn compare<const N: usize>(
        index: u64,
        voters: usize,
        others: [&[(usize, Option<u64>)]; N],
    ) -> Comparison {
        let digests = (1..).zip(others).map(|(node, others)| {
            let mut digests = vec![Some(7); UNITS];
            others.iter().for_each(|(unit, digest)| digests[*unit] = *digest);
            (node, digests)
        });
        Comparison::of(index, voters, &digests.collect())
    }

    #[test]
    fn a_majority_of_all_voters_is_right() {
        let one_of_three = compare(5, 3, [&[], &[(4, Some(1))], &[]]);
        assert_eq!(one_of_three.wrong, [(2, [4].into())].into());
        assert_eq!(
            one_of_three.difference(2).unwrap(),
            "differs from the majority in 1 slot (3) as of log entry 5"
        );
        assert_eq!(one_of_three.difference(1), None);
        // Two of three replicas answered. The data of the third are not known.
        let two = compare(5, 3, [&[], &[(4, Some(1)), (0, Some(1))]]);
        assert_eq!((two.wrong.len(), &two.disputed), (0, &[0, 4].into()));
        assert_eq!(
            two.difference(1).unwrap(),
            "no majority agrees on 1 slot (3) and the scripts, limits or time of the shard as of \
             log entry 5"
        );
        // A unit that was not digested in time is not a difference.
        assert!(compare(5, 3, [&[], &[(4, None)], &[]]).is_equal());
        assert!(compare(5, 3, [&[(4, None)], &[(4, None)], &[(4, Some(1))]]).is_equal());
    }

    #[test]
    fn data_are_replaced_only_after_a_second_comparison_and_from_a_correct_leader() {
        let first = compare(5, 3, [&[], &[(4, Some(1))], &[]]);
        let second = compare(9, 3, [&[], &[(4, Some(2))], &[]]);
        assert_eq!(first.repair(None, 1), Repair::None);
        assert_eq!(
            first.repair(Some(&first), 1),
            Repair::None,
            "the same entry proves nothing more"
        );
        assert_eq!(second.repair(Some(&first), 1), Repair::StartOver(2));
        assert_eq!(second.repair(Some(&first), 2), Repair::HandOver(1));
        let elsewhere = compare(9, 3, [&[], &[(5, Some(1))], &[]]);
        assert_eq!(elsewhere.repair(Some(&first), 1), Repair::None);
    }

    #[test]
    fn without_a_majority_nothing_is_replaced() {
        let two = |index| compare(index, 2, [&[], &[(4, Some(1))]]);
        assert_eq!(two(9).repair(Some(&two(5)), 1), Repair::None);
        // One replica is wrong in one slot, and in another slot no two replicas agree.
        let mixed =
            |index| compare(index, 3, [&[(6, Some(1))], &[(4, Some(1)), (6, Some(2))], &[]]);
        assert_eq!(mixed(9).repair(Some(&mixed(5)), 1), Repair::None);
        // A replica that does not answer may already be refilling.
        let four_of_five = |index| compare(index, 5, [&[], &[(4, Some(1))], &[], &[]]);
        assert_eq!(four_of_five(5).wrong.len(), 1);
        assert_eq!(four_of_five(9).repair(Some(&four_of_five(5)), 1), Repair::None);
        // Every replica is wrong somewhere, so copying the leader's data would spread its errors.
        let all = |index| compare(index, 3, [&[(4, Some(1))], &[(5, Some(1))], &[(6, Some(1))]]);
        assert_eq!(all(9).repair(Some(&all(5)), 1), Repair::None);
    }
}
