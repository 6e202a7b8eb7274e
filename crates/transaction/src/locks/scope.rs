//! What a claim covers, and the index that finds the claims on the same keys.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use cluster::migration::SlotSet;
use keyspace::across::{KeyId, Reach};

use super::ClaimId;

/// A claim on more keys is searched instead of being indexed, which would hold up all other commands meanwhile.
const INDEXED_KEYS_MAX: usize = 1024;

/// What a claim covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// In ascending order.
    Keys(Vec<KeyId>),
    /// For a move; never that of a batch.
    Slots(SlotSet),
    /// The whole shard.
    All,
}

impl From<Reach> for Scope {
    fn from(reach: Reach) -> Scope {
        if reach.is_all || reach.has_patterns {
            Scope::All
        } else {
            Scope::Keys(reach.sorted().keys)
        }
    }
}

impl Scope {
    /// Whether it covers a key.
    pub fn contains(&self, key: KeyId) -> bool {
        match self {
            Scope::Keys(keys) => keys.binary_search(&key).is_ok(),
            Scope::Slots(slots) => slots.contains(key.slot()),
            Scope::All => true,
        }
    }

    /// Its keys, if an [`Index`] has each of them.
    pub(super) fn indexed_keys(&self) -> Option<&[KeyId]> {
        match self {
            Scope::Keys(keys) if keys.len() <= INDEXED_KEYS_MAX => Some(keys),
            _ => None,
        }
    }

    pub(super) fn overlaps(&self, other: &Scope) -> bool {
        match (self, other) {
            (Scope::All, _) | (_, Scope::All) => true,
            (Scope::Keys(many), Scope::Keys(few)) if many.len() > few.len() => other.overlaps(self),
            (Scope::Keys(keys), other) | (other, Scope::Keys(keys)) => {
                keys.iter().any(|key| other.contains(*key))
            }
            (Scope::Slots(one), Scope::Slots(other)) => one.overlaps(other),
        }
    }
}

/// Some claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Index {
    pub(super) all: BTreeSet<ClaimId>,
    /// Those on very many keys, on slots, or on the whole shard.
    pub(super) wide: BTreeSet<ClaimId>,
    by_key: BTreeSet<(KeyId, ClaimId)>,
}

impl Index {
    pub(super) fn insert(&mut self, claim: ClaimId, scope: &Scope) {
        self.all.insert(claim);
        match scope.indexed_keys() {
            Some(keys) => self.by_key.extend(keys.iter().map(|key| (*key, claim))),
            None => _ = self.wide.insert(claim),
        }
    }

    pub(super) fn remove(&mut self, claim: ClaimId, scope: &Scope) {
        self.all.remove(&claim);
        match scope.indexed_keys() {
            _ if self.all.is_empty() => *self = Index::default(),
            Some(keys) => keys.iter().for_each(|key| _ = self.by_key.remove(&(*key, claim))),
            None => _ = self.wide.remove(&claim),
        }
    }

    /// The claims that name a key, by arrival.
    pub(super) fn on(&self, key: KeyId) -> impl DoubleEndedIterator<Item = ClaimId> {
        self.within((key, ClaimId(0))..=(key, ClaimId(u64::MAX)))
    }

    /// Those that arrived before `claim`.
    pub(super) fn before(
        &self,
        key: KeyId,
        claim: ClaimId,
    ) -> impl DoubleEndedIterator<Item = ClaimId> {
        self.within((key, ClaimId(0))..(key, claim))
    }

    fn within(
        &self,
        range: impl RangeBounds<(KeyId, ClaimId)>,
    ) -> impl DoubleEndedIterator<Item = ClaimId> {
        self.by_key.range(range).map(|(_, claim)| *claim)
    }
}
