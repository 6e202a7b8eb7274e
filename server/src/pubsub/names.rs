//! Something for each channel and pattern that is subscribed to.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use proto::post::Kind;

use super::matching::Effort;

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

/// See the module's documentation.
pub(super) struct Names<T>([BTreeMap<Vec<u8>, T>; KINDS.len()]);

impl<T> Default for Names<T> {
    fn default() -> Names<T> {
        Names(Default::default())
    }
}

impl<T> Names<T> {
    pub(super) fn of(&self, kind: Kind) -> &BTreeMap<Vec<u8>, T> {
        &self.0[kind as usize]
    }

    pub(super) fn of_mut(&mut self, kind: Kind) -> &mut BTreeMap<Vec<u8>, T> {
        &mut self.0[kind as usize]
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeMap::is_empty)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Kind, &[u8], &T)> {
        let of_kind = |kind| self.of(kind).iter().map(move |(name, it)| (kind, &name[..], it));
        KINDS.into_iter().flat_map(of_kind)
    }

    /// Those that a message reaches: the channel's own, and then those with a pattern.
    pub(super) fn reached_by<'n>(
        &'n self,
        kind: Kind,
        channel: &[u8],
        effort: &Effort,
    ) -> impl Iterator<Item = (Match<'n>, &'n T)> {
        let patterns = self.of(Kind::Pattern);
        let (all, found) = match kind {
            Kind::Channel if patterns.len() <= TRIED_PATTERNS_MAX => (Some(patterns), Vec::new()),
            Kind::Channel => (None, candidates(patterns, channel)),
            _ => (None, Vec::new()),
        };
        let tried = all.into_iter().flatten().chain(found);
        let mut matches = effort.matcher();
        let matching = tried.filter_map(move |(pattern, it)| match matches(pattern, channel) {
            Some(is_match) => is_match.then_some((Match::Pattern(pattern), it)),
            None => Some((Match::Unknown, it)),
        });
        self.of(kind).get(channel).map(|it| (Match::Channel, it)).into_iter().chain(matching)
    }
}

/// The patterns whose plain beginning is one of the channel.
fn candidates<'n, T>(
    patterns: &'n BTreeMap<Vec<u8>, T>,
    channel: &[u8],
) -> Vec<(&'n Vec<u8>, &'n T)> {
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
        names.of_mut(Kind::Pattern).extend(patterns.into_iter().map(|it| (it, ())));
        for channel in &channels {
            let pattern = |(how, _)| if let Match::Pattern(it) = how { it } else { &b"none"[..] };
            let mut found: Vec<_> =
                names.reached_by(Kind::Channel, channel, &Effort::default()).map(pattern).collect();
            found.sort_unstable();
            let all = names.of(Kind::Pattern).keys().filter(|it| glob::matches(it, channel));
            assert_eq!(found, all.collect::<Vec<_>>(), "{}", channel.escape_ascii());
        }
        let rooms = (0..1000).map(|room| (format!("room:{room}:*").into_bytes(), ())).collect();
        assert_eq!(candidates(&rooms, b"room:5:news").len(), 1);
    }
}
