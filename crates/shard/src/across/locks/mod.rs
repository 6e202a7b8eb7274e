//! The locks of transactions across shards, and the commands that wait for them.
//!
//! An ordinary command takes no lock: it only checks that no transaction holds its keys. If one does, the command
//! queues with a claim of its own, so that the next transaction cannot overtake it.
//!
//! Invariants: claims that conflict are never held together, except while a session hands its keys to its prepared
//! batch. Conflicting claims are granted in the order of their arrival. Nobody waits for long behind a batch in doubt,
//! so it holds up no other keys than its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster::migration::SlotSet;
use keyspace::across::{KeyId, Reach};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

use super::{BatchId, Flaw};

/// A batch that has been prepared for this long is in doubt: its home or its coordinator has failed.
pub(super) const IN_DOUBT_AFTER: Duration = Duration::from_millis(500);

/// Interval of a waiter's check whether it waits for such a batch.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The longest wait. After it the caller looks for a lost leadership or a client that left, and may queue again.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The bits of [`Locks::state`] that count held claims.
const HELD_BITS: u32 = 32;

/// What a claim is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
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

/// What a claim covers.
#[derive(Clone, Debug)]
pub(crate) enum Scope {
    /// In ascending order.
    Keys(Vec<KeyId>),
    /// Never that of a batch.
    Slots(SlotSet),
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
    pub(crate) fn contains(&self, key: KeyId) -> bool {
        match self {
            Scope::Keys(keys) => keys.binary_search(&key).is_ok(),
            Scope::Slots(slots) => slots.contains(key.slot()),
            Scope::All => true,
        }
    }

    pub(super) fn overlaps(&self, other: &Scope) -> bool {
        match (self, other) {
            (Scope::All, _) | (_, Scope::All) => true,
            (Scope::Keys(more), Scope::Keys(fewer)) if fewer.len() < more.len() => {
                other.overlaps(self)
            }
            (Scope::Keys(keys), other) | (other, Scope::Keys(keys)) => {
                keys.iter().any(|key| other.contains(*key))
            }
            (Scope::Slots(one), Scope::Slots(other)) => one.overlaps(other),
        }
    }
}

/// Whom a claim waits for. Claims other than those of open sessions end without taking another lock, so waiting for
/// them cannot deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Patience {
    /// For anybody: its owner holds locks only in shards with lower numbers.
    Waits,
    /// Not for an open session, and not behind other waiters.
    Tries,
    /// Not for an open session. It overtakes waiters, which may be waiting for its owner.
    Extends,
}

/// Why a claim was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Conflict,
    InDoubt,
}

enum Stage {
    Waiting(Patience, oneshot::Sender<Result<(), Refusal>>),
    /// Held by a session that may take more locks.
    Open,
    /// Held by a command, or by a session whose record is on its way into the log.
    Ending,
    Prepared(Instant),
}

struct Entry {
    mode: Mode,
    scope: Scope,
    owner: Option<BatchId>,
    stage: Stage,
}

impl Entry {
    fn is_held(&self) -> bool {
        !matches!(self.stage, Stage::Waiting(..))
    }

    fn blocks(&self, mode: Mode, scope: &Scope) -> bool {
        self.is_held() && self.mode.conflicts(mode) && self.scope.overlaps(scope)
    }
}

/// By arrival. Batches are few, and commands are bounded by the connections.
#[derive(Default)]
struct Table {
    last_number: u64,
    of_batches: BTreeMap<u64, Entry>,
    of_commands: BTreeMap<u64, Entry>,
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Locks {
    /// The number of exclusive grants so far, and below it that of the claims which batches hold.
    state: AtomicU64,
    table: Mutex<Table>,
    waiter_arrived: Notify,
}

/// The state of the locks before a read.
#[derive(Clone, Copy)]
pub(crate) struct Glance(u64);

impl Glance {
    /// Whether any batch holds a lock.
    #[inline]
    pub(crate) fn any(self) -> bool {
        self.0 as u32 > 0
    }
}

/// A claim that is held, or waits, until this is dropped.
pub(crate) struct Claim {
    locks: Arc<Locks>,
    number: u64,
    mode: Mode,
}

impl Locks {
    #[inline]
    pub(crate) fn glance(&self) -> Glance {
        Glance(self.state.load(Ordering::SeqCst))
    }

    /// Whether a batch that writes has taken a lock since then. A read may then have seen a part of it.
    #[inline]
    pub(crate) fn has_granted_since(&self, glance: Glance) -> bool {
        self.glance().0 >> HELD_BITS != glance.0 >> HELD_BITS
    }

    /// Whether a batch holds something that a command needs. `scope` is called only if any holds a lock.
    #[inline]
    pub(crate) fn blocks(&self, mode: Mode, scope: impl FnOnce() -> Scope) -> bool {
        self.glance().any()
            && !(mode == Mode::Read && Flaw::ReadPastLock.is_planted())
            && self.blocks_except(mode, &scope(), &[])
    }

    /// Whether a batch other than the `ending` ones keeps writes away from a key.
    pub(crate) fn blocks_write(&self, key: &[u8], ending: &[BatchId]) -> bool {
        self.glance().any()
            && self.blocks_except(Mode::Write, &Scope::Keys(vec![KeyId::of(key)]), ending)
    }

    fn blocks_except(&self, mode: Mode, scope: &Scope, ending: &[BatchId]) -> bool {
        let stays = |entry: &&Entry| entry.owner.is_none_or(|owner| !ending.contains(&owner));
        self.table.lock().of_batches.values().filter(stays).any(|entry| entry.blocks(mode, scope))
    }

    /// Waits for a claim, and says whether it had to.
    pub(crate) async fn claim(
        self: &Arc<Locks>,
        (mode, scope): (Mode, Scope),
        owner: Option<BatchId>,
        patience: Patience,
    ) -> (Result<Claim, Refusal>, bool) {
        let (sender, mut decided) = oneshot::channel();
        let claim =
            self.insert(Entry { mode, scope, owner, stage: Stage::Waiting(patience, sender) });
        self.decide(&mut self.table.lock(), mode, claim.number);
        if let Ok(decision) = decided.try_recv() {
            return (decision.map(|()| claim), false);
        }
        self.waiter_arrived.notify_waiters();
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            if let Ok(decision) = timeout(CHECK_INTERVAL, &mut decided).await {
                return (decision.unwrap_or(Err(Refusal::Conflict)).map(|()| claim), true);
            }
            self.decide_all(&mut self.table.lock(), true);
        }
        (Err(Refusal::Conflict), true)
    }

    /// Locks the keys of a prepared batch. Its session has kept everybody else away from them.
    pub(super) fn lock_prepared(self: &Arc<Locks>, owner: BatchId, scope: Scope) -> Claim {
        let (mode, stage) = (Mode::Exclusive, Stage::Prepared(Instant::now()));
        let claim = self.insert(Entry { mode, scope, owner: Some(owner), stage });
        self.count_grant(mode);
        claim
    }

    /// Notes that a session takes no more locks.
    pub(crate) fn end_growth(&self, owner: BatchId) {
        for entry in self.table.lock().of_batches.values_mut() {
            if entry.owner == Some(owner) && matches!(entry.stage, Stage::Open) {
                entry.stage = Stage::Ending;
            }
        }
    }

    /// Resolves when anybody waits, or if the whole shard is locked: the coordinator then waits.
    pub(crate) async fn contended(&self) {
        let arrived = self.waiter_arrived.notified();
        let has_waiters = {
            let table = self.table.lock();
            let mut entries = table.of_batches.values().chain(table.of_commands.values());
            entries.any(|entry| !entry.is_held() || matches!(entry.scope, Scope::All))
        };
        if !has_waiters {
            arrived.await;
        }
    }

    fn insert(self: &Arc<Locks>, entry: Entry) -> Claim {
        let (mut table, mode) = (self.table.lock(), entry.mode);
        table.last_number += 1;
        let number = table.last_number;
        table.of(mode).insert(number, entry);
        Claim { locks: self.clone(), number, mode }
    }

    fn count_grant(&self, mode: Mode) {
        let grant = u64::from(mode == Mode::Exclusive) << HELD_BITS;
        self.state.fetch_add(grant + u64::from(mode.is_of_batch()), Ordering::SeqCst);
    }

    /// Decides the waiting claims of batches, and with `of_commands` the others, in the order of their arrival.
    fn decide_all(&self, table: &mut Table, of_commands: bool) {
        let commands = table.of_commands.iter().take(if of_commands { usize::MAX } else { 0 });
        let waiting = table.of_batches.iter().chain(commands).filter(|(_, entry)| !entry.is_held());
        let mut waiting: Vec<(u64, Mode)> =
            waiting.map(|(number, entry)| (*number, entry.mode)).collect();
        waiting.sort_unstable_by_key(|(number, _)| *number);
        waiting.into_iter().for_each(|(number, mode)| self.decide(table, mode, number));
    }

    fn decide(&self, table: &mut Table, mode: Mode, number: u64) {
        let Some(decision) = table.decision(mode, number) else { return };
        let mut entry = table.of(mode).remove(&number).expect("it has just been decided");
        let held = if mode.is_of_batch() { Stage::Open } else { Stage::Ending };
        let Stage::Waiting(_, waiter) = std::mem::replace(&mut entry.stage, held) else {
            unreachable!("only a waiting claim is decided")
        };
        if decision.is_ok() {
            table.of(mode).insert(number, entry);
            self.count_grant(mode);
        }
        // An error means that the waiter has left, and is about to drop its claim.
        let _ = waiter.send(decision);
    }
}

impl Table {
    fn of(&mut self, mode: Mode) -> &mut BTreeMap<u64, Entry> {
        if mode.is_of_batch() { &mut self.of_batches } else { &mut self.of_commands }
    }

    /// `None`: the claim keeps waiting, or does not wait.
    fn decision(&self, mode: Mode, number: u64) -> Option<Result<(), Refusal>> {
        let entry = self.of_batches.get(&number).or_else(|| self.of_commands.get(&number))?;
        let Stage::Waiting(patience, _) = entry.stage else { return None };
        let commands =
            self.of_commands.iter().take(if mode.is_of_batch() { usize::MAX } else { 0 });
        let mut waits = false;
        for (other_number, other) in self.of_batches.iter().chain(commands) {
            let is_before =
                other.is_held() || (*other_number < number && patience != Patience::Extends);
            let is_own = other.owner.is_some() && other.owner == entry.owner;
            if !is_before
                || is_own
                || !other.mode.conflicts(mode)
                || !other.scope.overlaps(&entry.scope)
            {
                continue;
            }
            match other.stage {
                Stage::Prepared(since) if since.elapsed() >= IN_DOUBT_AFTER => {
                    return Some(Err(Refusal::InDoubt));
                }
                Stage::Open | Stage::Waiting(..) if patience != Patience::Waits => {
                    return Some(Err(Refusal::Conflict));
                }
                _ => waits = true,
            }
        }
        (!waits).then_some(Ok(()))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut table = self.locks.table.lock();
        let removed = table.of(self.mode).remove(&self.number);
        if removed.is_some_and(|entry| entry.is_held()) && self.mode.is_of_batch() {
            self.locks.state.fetch_sub(1, Ordering::SeqCst);
        }
        self.locks.decide_all(&mut table, self.mode.is_of_batch());
    }
}

#[cfg(test)]
mod tests;
