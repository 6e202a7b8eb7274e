//! Something for each channel and pattern that is subscribed to.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use proto::post::Kind;

use super::matching::{Costly, Effort, Name};

const KINDS: [Kind; 5] = [Kind::Channel, Kind::Pattern, Kind::Shard, Kind::Monitor, Kind::Redirect];

/// So many patterns are tried faster than they are searched.
const TRIED_PATTERNS_MAX: usize = 64;
/// The bytes of a channel by which patterns are searched.
const SEARCHED_BYTES_MAX: usize = 64;
/// What ends the beginning of a pattern that matches only itself.
const SPECIAL: &[u8] = b"*?[\\";

/// How a message reaches a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Match<'n> {
    Channel,
    Pattern(&'n [u8]),
    /// It takes too long to find out whether its pattern matches.
    Unknown,
}

/// What is known of the subscribers of one name.
pub(super) trait Subscribers {
    /// Divides 1 among patterns with these subscribers, so that one client's patterns cannot take another's steps.
    fn shares(patterns: &[&Self]) -> Vec<f64>;
}

/// Of another process' subscribers, only the number is known.
impl Subscribers for u64 {
    fn shares(patterns: &[&u64]) -> Vec<f64> {
        let all: f64 = patterns.iter().map(|clients| **clients as f64).sum();
        patterns.iter().map(|clients| **clients as f64 / all).collect()
    }
}

/// See the module's documentation.
pub(super) struct Names<T>([BTreeMap<Name, T>; KINDS.len()]);

impl<T> Default for Names<T> {
    fn default() -> Names<T> {
        Names(Default::default())
    }
}

impl<T> Names<T> {
    pub(super) fn of(&self, kind: Kind) -> &BTreeMap<Name, T> {
        &self.0[kind as usize]
    }

    pub(super) fn of_mut(&mut self, kind: Kind) -> &mut BTreeMap<Name, T> {
        &mut self.0[kind as usize]
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeMap::is_empty)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Kind, &[u8], &T)> {
        let of_kind = |kind| self.of(kind).iter().map(move |(name, it)| (kind, &name[..], it));
        KINDS.into_iter().flat_map(of_kind)
    }
}

impl<T: Subscribers> Names<T> {
    /// Those that a message reaches: the channel's own, and then those with a pattern.
    pub(super) fn reached_by<'n>(
        &'n self,
        kind: Kind,
        channel: &[u8],
        effort: &Effort,
    ) -> impl Iterator<Item = (Match<'n>, &'n T)> {
        let (mut reached, mut costly) = (Vec::new(), Vec::new());
        for (pattern, it) in self.tried_patterns(kind, channel) {
            match effort.compare_briefly(pattern, channel) {
                Some(true) => reached.push((Match::Pattern(pattern), it)),
                Some(false) => {}
                None => costly.push((pattern, it)),
            }
        }
        if !costly.is_empty() {
            effort.decide(costly.iter().map(|(pattern, _)| *pattern), channel, || shares(&costly));
            let decided = |(pattern, it): (&'n Name, _)| match effort.verdict(pattern) {
                Some(is_match) => is_match.then_some((Match::Pattern(pattern), it)),
                None => Some((Match::Unknown, it)),
            };
            reached.extend(costly.into_iter().filter_map(decided));
        }
        self.of(kind).get(channel).map(|it| (Match::Channel, it)).into_iter().chain(reached)
    }

    /// The patterns for which [`Names::reached_by`] would take long.
    pub(super) fn costly(&self, kind: Kind, channel: &[u8], effort: &Effort) -> Vec<Costly> {
        let is_costly = |(it, _): &(&Name, _)| effort.compare_briefly(it, channel).is_none();
        let costly = Vec::from_iter(self.tried_patterns(kind, channel).filter(is_costly));
        costly.iter().map(|(pattern, _)| Name::clone(pattern)).zip(shares(&costly)).collect()
    }

    fn tried_patterns(&self, kind: Kind, channel: &[u8]) -> impl Iterator<Item = (&Name, &T)> {
        let patterns = self.of(Kind::Pattern);
        let (all, found) = match kind {
            Kind::Channel if patterns.len() <= TRIED_PATTERNS_MAX => (Some(patterns), Vec::new()),
            Kind::Channel => (None, candidates(patterns, channel)),
            _ => (None, Vec::new()),
        };
        all.into_iter().flatten().chain(found)
    }
}

fn shares<T: Subscribers>(patterns: &[(&Name, &T)]) -> Vec<f64> {
    T::shares(&Vec::from_iter(patterns.iter().map(|(_, subscribers)| *subscribers)))
}

/// The patterns whose plain beginning is one of the channel.
fn candidates<'n, T>(patterns: &'n BTreeMap<Name, T>, channel: &[u8]) -> Vec<(&'n Name, &'n T)> {
    let beginning_with = |start: Vec<u8>| {
        let from = patterns.range::<[u8], _>((Included(&start[..]), Unbounded));
        from.take_while(move |(pattern, _)| pattern.starts_with(&start))
    };
    let plain =
        channel.iter().take(SEARCHED_BYTES_MAX).take_while(|it| !SPECIAL.contains(it)).count();
    let mut found = Vec::new();
    for start in (0..plain).map(|length| &channel[..length]) {
        if beginning_with(start.to_vec()).next().is_none() {
            return found;
        }
        found.extend(SPECIAL.iter().flat_map(|it| beginning_with([start, &[*it]].concat())));
    }
    found.extend(beginning_with(channel[..plain].to_vec()));
    found
}

#[cfg(test)]
mod tests {
    use keyspace::glob;

    use super::*;

    #[test]
    fn a_search_among_many_patterns_finds_those_that_match_and_few_others() {
        let longer = |all: Vec<Vec<u8>>| {
            let extended =
                all.iter().flat_map(|it| b"ab*?[]\\".map(|last| [it, &[last][..]].concat()));
            extended.chain([Vec::new()]).collect::<Vec<_>>()
        };
        let (channels, mut names) = (longer(longer(longer(Vec::new()))), Names::default());
        let patterns = longer(longer(channels.clone()));
        names.of_mut(Kind::Pattern).extend(patterns.into_iter().map(|it| (it.into(), 1_u64)));
        for channel in &channels {
            let pattern = |(how, _)| if let Match::Pattern(it) = how { it } else { &b"none"[..] };
            let mut found: Vec<_> =
                names.reached_by(Kind::Channel, channel, &Effort::default()).map(pattern).collect();
            found.sort_unstable();
            let all = names.of(Kind::Pattern).keys().filter(|it| glob::matches(it, channel));
            assert_eq!(
                found,
                all.map(|it| &it[..]).collect::<Vec<_>>(),
                "{}",
                channel.escape_ascii()
            );
        }
        let rooms =
            (0..1000).map(|room| (format!("room:{room}:*").as_bytes().into(), ())).collect();
        assert_eq!(candidates(&rooms, b"room:5:news").len(), 1);
    }
}
