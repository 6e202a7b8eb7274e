//! The locks of a shard, and who waits for them.
//!
//! An ordinary command takes no lock: it only checks that no batch holds its keys. If one does, the command queues with
//! a claim of its own, so that the next batch cannot overtake it.
//!
//! Invariants: claims that conflict are never held together, except while a session hands its keys to its prepared
//! batch. Conflicting claims are granted in the order of their arrival. Nobody waits behind a batch in doubt, and no
//! batch behind a long script, so these hold up no other keys than their own.
//!
//! A claim costs what it covers: claims are found by key, and a waiter is looked at again only when the last claim
//! before it ends.

mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyspace::across::KeyId;

use self::scope::Index;
pub use self::scope::Scope;
use crate::message::{BatchId, Time};

/// A batch that has been prepared for this long is in doubt: its home or its coordinator has failed.
pub const IN_DOUBT_AFTER: Duration = Duration::from_millis(500);

/// Names a claim until it is released. A later claim has a higher number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimId(u64);

/// What a claim is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Reads within this shard.
    Read,
    /// Writes within this shard, which the log orders among themselves, or a move of slots.
    Write,
    /// A batch that reads.
    Shared,
    /// A batch that may write.
    Exclusive,
}

impl Mode {
    fn conflicts(self, other: Mode) -> bool {
        use Mode::{Exclusive, Shared, Write};
        matches!((self, other), (Exclusive, _) | (_, Exclusive) | (Shared, Write) | (Write, Shared))
    }

    fn is_of_batch(self) -> bool {
        matches!(self, Mode::Shared | Mode::Exclusive)
    }
}

/// Whom a claim waits for. Claims other than those of open sessions end without taking another lock, so waiting for
/// them cannot deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Patience {
    /// For anybody: its owner holds locks only in shards with lower numbers.
    Waits,
    /// Not for an open session, and not behind other waiters.
    Tries,
    /// Not for an open session. It overtakes waiters, which may be waiting for its owner.
    Extends,
}

/// Why a claim was not granted. The later reasons last longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refusal {
    /// Waiting could deadlock.
    Conflict,
    /// A batch with a long script has a key.
    Busy,
    /// A batch in doubt has a key.
    InDoubt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// For that claim; `None`: it has just arrived.
    Waiting(Patience, Option<ClaimId>),
    Refused,
    /// Held by a session that may take more locks.
    Open,
    /// The same, while its script takes long.
    Slow,
    /// Held by a command, or by a session whose record is on its way into the log.
    Ending,
    Prepared(Time),
    InDoubt,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claim {
    mode: Mode,
    scope: Scope,
    owner: Option<BatchId>,
    stage: Stage,
}

impl Claim {
    fn is_held(&self) -> bool {
        !matches!(self.stage, Stage::Waiting(..) | Stage::Refused)
    }
}

/// What has happened since the last [`Locks::take_news`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct News {
    /// The claims that were granted or refused.
    pub decided: Vec<(ClaimId, Result<(), Refusal>)>,
    /// A batch that may write has got a lock. A read that began before may have seen a part of it.
    pub has_granted_exclusive: bool,
}

/// See the module's documentation. Batches are few, and commands are bounded by the connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Locks {
    claims: BTreeMap<ClaimId, Claim>,
    of_batches: Index,
    of_commands: Index,
    /// Each waiter, after the claim that it waits for.
    waits: BTreeSet<(ClaimId, ClaimId)>,
    prepared: BTreeSet<ClaimId>,
    held_by_batches: usize,
    news: News,
}

/// Taking and releasing.
impl Locks {
    /// Asks for a lock. [`News`] tell the decision. Whatever that is, the claim has to be released.
    pub fn claim(
        &mut self,
        (mode, scope): (Mode, Scope),
        owner: Option<BatchId>,
        patience: Patience,
    ) -> ClaimId {
        assert_eq!(mode.is_of_batch(), owner.is_some(), "only batches own locks");
        let id = self.insert(Claim { mode, scope, owner, stage: Stage::Waiting(patience, None) });
        self.decide(vec![id]);
        id
    }

    /// Ends a claim.
    pub fn release(&mut self, id: ClaimId) {
        let held_by_batch = self.claims[&id].is_held() && self.claims[&id].mode.is_of_batch();
        self.held_by_batches -= usize::from(held_by_batch);
        self.prepared.remove(&id);
        let waiters = self.withdraw(id);
        self.claims.remove(&id);
        self.decide(waiters);
    }

    /// The decisions that the callers of [`Locks::claim`] have yet to learn.
    pub fn take_news(&mut self) -> News {
        std::mem::take(&mut self.news)
    }

    /// Locks the keys of a prepared batch. Its session has kept everybody else away from them.
    pub(crate) fn lock_prepared(&mut self, owner: BatchId, scope: Scope, now: Time) -> ClaimId {
        let (mode, stage) = (Mode::Exclusive, Stage::Prepared(now));
        let id = self.insert(Claim { mode, scope, owner: Some(owner), stage });
        self.prepared.insert(id);
        self.count_grant(mode);
        id
    }

    /// Notes that the claim's session takes no more locks.
    pub(crate) fn end_growth(&mut self, id: ClaimId) {
        let claim = self.claims.get_mut(&id).expect("its session has not released it");
        assert!(matches!(claim.stage, Stage::Open | Stage::Slow), "a session closes once");
        claim.stage = Stage::Ending;
    }

    pub(crate) fn set_slow(&mut self, ids: &[ClaimId], is_slow: bool) {
        let (from, to) =
            if is_slow { (Stage::Open, Stage::Slow) } else { (Stage::Slow, Stage::Open) };
        let mut has_changed = false;
        for id in ids {
            if let Some(claim) = self.claims.get_mut(id).filter(|claim| claim.stage == from) {
                (claim.stage, has_changed) = (to, true);
            }
        }
        if has_changed && is_slow {
            self.decide_all();
        }
    }

    /// Notices the batches that are in doubt by now.
    pub(crate) fn tick(&mut self, now: Time) {
        let mut has_changed = false;
        for id in &self.prepared {
            let stage = &mut self.claims.get_mut(id).expect("it is held").stage;
            if matches!(*stage, Stage::Prepared(since) if since + IN_DOUBT_AFTER <= now) {
                (*stage, has_changed) = (Stage::InDoubt, true);
            }
        }
        if has_changed {
            self.decide_all();
        }
    }
}

/// Looking.
impl Locks {
    /// How many claims batches hold.
    pub fn held_by_batches(&self) -> usize {
        self.held_by_batches
    }

    /// Whether a batch other than those `except` holds something that a command needs.
    pub fn blocks(&self, mode: Mode, scope: &Scope, except: &[BatchId]) -> bool {
        self.of_batches_on(scope).map(|id| &self.claims[&id]).any(|claim| {
            claim.is_held()
                && claim.mode.conflicts(mode)
                && claim.owner.is_some_and(|owner| !except.contains(&owner))
        })
    }

    /// Whether a prepared batch changes any of this.
    pub fn is_prepared(&self, scope: &Scope) -> bool {
        self.prepared.iter().any(|id| self.claims[id].scope.overlaps(scope))
    }

    /// Whether anybody waits, or much of the shard is locked: its coordinator then waits.
    pub fn is_contended(&self) -> bool {
        !(self.waits.is_empty() && self.of_batches.wide.is_empty())
    }

    /// Whether a batch holds a key or, with `None`, the whole shard.
    pub(crate) fn is_held_by(&self, owner: BatchId, key: Option<KeyId>) -> bool {
        let on_key = key.into_iter().flat_map(|key| self.of_batches.on(key));
        let covers = |id: &ClaimId| match (&self.claims[id].scope, key) {
            (scope, Some(key)) => scope.contains(key),
            (scope, None) => *scope == Scope::All,
        };
        let mut claims = on_key.chain(self.of_batches.wide.iter().copied().filter(covers));
        claims.any(|id| self.claims[&id].is_held() && self.claims[&id].owner == Some(owner))
    }

    /// The claims of batches that overlap with a scope; some of them several times.
    fn of_batches_on<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = ClaimId> {
        let (keys, others) = match scope.indexed_keys() {
            Some(keys) => (keys, &self.of_batches.wide),
            None => (&[][..], &self.of_batches.all),
        };
        let on_keys = keys.iter().flat_map(|key| self.of_batches.on(*key));
        on_keys.chain(others.iter().copied().filter(|id| self.claims[id].scope.overlaps(scope)))
    }
}

/// Deciding.
impl Locks {
    fn insert(&mut self, claim: Claim) -> ClaimId {
        let id = ClaimId(self.claims.last_key_value().map_or(1, |(last, _)| last.0 + 1));
        let index =
            if claim.mode.is_of_batch() { &mut self.of_batches } else { &mut self.of_commands };
        index.insert(id, &claim.scope);
        self.claims.insert(id, claim);
        id
    }

    /// Takes a claim out of everybody's way. Returns those that have waited for it.
    fn withdraw(&mut self, id: ClaimId) -> Vec<ClaimId> {
        if self.set_stage(id, Stage::Refused) == Stage::Refused {
            return Vec::new();
        }
        let claim = &self.claims[&id];
        let index =
            if claim.mode.is_of_batch() { &mut self.of_batches } else { &mut self.of_commands };
        index.remove(id, &claim.scope);
        let waits = self.waits.range((id, ClaimId(0))..=(id, ClaimId(u64::MAX)));
        waits.map(|(_, waiter)| *waiter).collect()
    }

    /// Returns the stage before.
    fn set_stage(&mut self, id: ClaimId, stage: Stage) -> Stage {
        let claim = self.claims.get_mut(&id).expect("it has not been released");
        let before = std::mem::replace(&mut claim.stage, stage);
        if let Stage::Waiting(_, Some(obstacle)) = before {
            self.waits.remove(&(obstacle, id));
        }
        if let Stage::Waiting(_, Some(obstacle)) = stage {
            self.waits.insert((obstacle, id));
        }
        before
    }

    fn count_grant(&mut self, mode: Mode) {
        self.held_by_batches += usize::from(mode.is_of_batch());
        self.news.has_granted_exclusive |= mode == Mode::Exclusive;
    }

    fn decide_all(&mut self) {
        self.decide(self.waits.iter().map(|(_, waiter)| *waiter).collect());
    }

    /// Decides waiting claims in the order of their arrival, and those behind the ones that it refuses.
    fn decide(&mut self, waiters: Vec<ClaimId>) {
        let mut waiters = BTreeSet::from_iter(waiters);
        while let Some(id) = waiters.pop_first() {
            let Claim { mode, stage, .. } = self.claims[&id];
            let Stage::Waiting(patience, _) = stage else {
                unreachable!("only waiters are decided")
            };
            match self.last_obstacle(id, patience) {
                Ok(Some(obstacle)) => {
                    _ = self.set_stage(id, Stage::Waiting(patience, Some(obstacle)))
                }
                Ok(None) => {
                    self.set_stage(
                        id,
                        if mode.is_of_batch() { Stage::Open } else { Stage::Ending },
                    );
                    self.count_grant(mode);
                    self.news.decided.push((id, Ok(())));
                }
                Err(refusal) => {
                    waiters.extend(self.withdraw(id));
                    self.news.decided.push((id, Err(refusal)));
                }
            }
        }
    }

    /// The latest claim that a waiter has to wait for.
    fn last_obstacle(&self, id: ClaimId, patience: Patience) -> Result<Option<ClaimId>, Refusal> {
        let claim = &self.claims[&id];
        let is_obstacle = |other_id: &ClaimId| {
            let other = &self.claims[other_id];
            (other.is_held() || (*other_id < id && patience != Patience::Extends))
                && (other.owner.is_none() || other.owner != claim.owner)
                && other.mode.conflicts(claim.mode)
        };
        // Commands do not conflict with each other. Of the thousands that may wait for a key, the last one will do.
        let (commands, none) = (&self.of_commands, BTreeSet::new());
        let (keys, others) = match claim.scope.indexed_keys() {
            _ if !claim.mode.is_of_batch() => (&[][..], &none),
            Some(keys) => (keys, &commands.wide),
            None => (&[][..], &commands.all),
        };
        let on_keys = keys.iter().filter_map(|key| commands.before(*key, id).rfind(is_obstacle));
        let others = others.iter().filter(|other| self.claims[*other].scope.overlaps(&claim.scope));
        let overlapping = self.of_batches_on(&claim.scope).chain(others.copied());
        let (mut last, mut refusal) = (None, None);
        for obstacle in overlapping.filter(is_obstacle).chain(on_keys) {
            last = last.max(Some(obstacle));
            refusal = refusal.max(match self.claims[&obstacle].stage {
                Stage::InDoubt => Some(Refusal::InDoubt),
                Stage::Slow if claim.mode.is_of_batch() => Some(Refusal::Busy),
                Stage::Open | Stage::Waiting(..) if patience != Patience::Waits => {
                    Some(Refusal::Conflict)
                }
                _ => None,
            });
        }
        refusal.map_or(Ok(last), Err)
    }
}

#[cfg(test)]
mod tests;
