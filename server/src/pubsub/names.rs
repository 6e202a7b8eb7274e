//! Something for each channel and pattern that is subscribed to.

use std::collections::BTreeMap;

use keyspace::glob;
use proto::post::Kind;

const KINDS: [Kind; 5] = [Kind::Channel, Kind::Pattern, Kind::Shard, Kind::Monitor, Kind::Redirect];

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
    ) -> impl Iterator<Item = (Option<&'n [u8]>, &'n T)> {
        let patterns =
            (kind == Kind::Channel).then(|| self.of(Kind::Pattern)).into_iter().flatten();
        let matching = patterns.filter(move |(pattern, _)| glob::matches(pattern, channel));
        let own = self.of(kind).get(channel).map(|it| (None, it));
        own.into_iter().chain(matching.map(|(pattern, it)| (Some(&pattern[..]), it)))
    }
}
