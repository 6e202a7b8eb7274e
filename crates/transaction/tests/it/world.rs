//! The states of the model, and their invariants. Each key has a slot of its own, and its value is the set of batches
//! that wrote it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use keyspace::across::KeyId;
use transaction::{
    BatchId, Coordinator, Message, Mode, Participant, Request, Scope, Term, Time, Verdict,
};

pub(crate) const BATCHES: usize = 2;
pub(crate) const SHARDS: usize = 3;
/// At first, each shard has the key with its number.
pub(crate) const KEYS: usize = SHARDS;

pub(crate) const HALF: &str = "a read finds a part of a batch, or a batch that is not committed";
pub(crate) const WRONG_REPLY: &str = "a coordinator's verdict is not true";
pub(crate) const NOT_SERIAL: &str = "a batch saw values that no serial order gives";
pub(crate) const STUCK: &str = "a lock or an outcome stays without the coordinator";

/// A set of batches, with a bit for each.
pub(crate) type Batches = u8;

/// What is checked.
#[derive(Clone, Copy)]
pub(crate) struct Model {
    /// For each batch and key: `w` is written, `r` is read, and `-` is not used. `W` is written, and its shard is home.
    pub(crate) batches: [&'static [u8; KEYS]; BATCHES],
    /// A key that may move, and the shard to which.
    pub(crate) moves: Option<(usize, usize)>,
    /// In one run. Sessions that expire and coordinators that stop do not count.
    pub(crate) faults_max: u8,
    pub(crate) broken: Option<Broken>,
}

/// A rule that the callers do not keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// A shard drops a prepared batch after a timeout.
    ReleaseByTimeout,
    /// Home forgets an outcome before every shard has confirmed its Finish.
    ForgetBeforeFinish,
    /// Home logs Commit after the session has ended.
    CommitWithoutSession,
    /// A shard logs Prepare after the session has ended.
    PrepareWithoutSession,
    /// A shard confirms Release after the session has ended.
    ReleaseWithoutSession,
    /// A session ends while its entry is in flight.
    SessionEndsInFlight,
    /// A slot is frozen although its key is locked.
    FreezeDespiteLock,
    /// A former leader of home, which never heard of the batch, answers Inquire.
    FormerLeaderAnswers,
    /// A former leader of a prepared shard, which never heard of the batch, confirms Finish.
    FormerLeaderConfirms,
    /// A Commit without an answer counts as refused.
    SilenceMeansAborted,
    /// The coordinator's clock stands still while home's runs.
    AbortedBelievedForever,
    /// A prepared shard waits for Finish, and does not ask home.
    NobodyInquires,
}

#[derive(Clone, Default, Hash)]
pub(crate) struct State {
    pub(crate) batches: [Shared<Batch>; BATCHES],
    pub(crate) shards: [Shared<Shard>; SHARDS],
    /// The value of each key, at the shard that serves it.
    pub(crate) values: [Batches; KEYS],
    pub(crate) slot: Slot,
    /// Answers that did not arrive, leaders that were replaced, and sessions that nobody knows of.
    pub(crate) faults: u8,
}

/// Where the slot is that may move.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Slot {
    #[default]
    AtSource,
    Frozen,
    AtTarget,
}

/// A coordinator with its messages, and what is known about its batch.
#[derive(Clone, Default, Hash)]
pub(crate) struct Batch {
    pub(crate) coordinator: Coordinator,
    /// The coordinator's clock.
    pub(crate) now: Time,
    /// Whether it has begun to commit or abort.
    pub(crate) has_run: bool,
    /// Whether it looks for the moving slot at its target; `None`: it has not begun.
    pub(crate) knows_move: Option<bool>,
    /// The messages that have not arrived, each with whether the coordinator still waits for its answer.
    pub(crate) network: Vec<(Message, bool)>,
    /// Those whose records are in flight, and for whose answers it waits.
    pub(crate) logging: Vec<Message>,
    pub(crate) verdict: Option<Verdict>,
    /// The values that its commands found.
    pub(crate) seen: [Batches; KEYS],
    /// The batches that had all their locks before this one had. That is the serial order.
    pub(crate) earlier: Batches,
    /// It has had all its locks.
    pub(crate) has_voted: bool,
    /// Commit is in home's log.
    pub(crate) is_committed: bool,
}

#[derive(Clone, Default, Hash)]
pub(crate) struct Shard {
    pub(crate) participant: Participant,
    pub(crate) term: Term,
    /// The records that its leader has proposed, by batch.
    pub(crate) in_flight: [Vec<Request>; BATCHES],
}

/// A part of a state, which its successors share until one changes it.
#[derive(Clone)]
pub(crate) struct Shared<T>(Rc<T>, u64);

impl<T: Clone + Hash> Shared<T> {
    pub(crate) fn change<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(Rc::make_mut(&mut self.0));
        self.1 = fingerprint(&*self.0);
        result
    }
}

impl<T: Default + Hash> Default for Shared<T> {
    fn default() -> Shared<T> {
        Shared(Rc::default(), fingerprint(&T::default()))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.1.hash(hasher);
    }
}

/// Among a million states, two have the same with a probability below 10^-7.
pub(crate) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

pub(crate) fn id(batch: usize) -> BatchId {
    BatchId { boot: 1, number: batch as u64 }
}

pub(crate) fn scope(keys: impl IntoIterator<Item = usize>) -> Scope {
    Scope::Keys(keys.into_iter().map(|key| KeyId(key as u64)).collect())
}

pub(crate) fn set_of(contains: impl Fn(usize) -> bool) -> Batches {
    (0..BATCHES).filter(|batch| contains(*batch)).map(|batch| 1 << batch).sum()
}

impl State {
    pub(crate) fn fingerprint(&self) -> u64 {
        fingerprint(self)
    }

    /// Whether the shards keep nothing of any batch.
    pub(crate) fn is_free(&self) -> bool {
        self.shards.iter().all(|shard| {
            let Participant { locks, ledger, .. } = &shard.participant;
            locks.held_by_batches() == 0 && ledger.records().records.is_empty()
        })
    }
}

impl Model {
    /// The invariants of every state.
    pub(crate) fn check(&self, state: &State) -> Result<(), &'static str> {
        for (number, batch) in state.batches.iter().enumerate() {
            let has_happened = match batch.verdict {
                Some(Verdict::Committed) if self.only_reads(number) => true,
                Some(Verdict::Committed) if !batch.is_committed => return Err(WRONG_REPLY),
                Some(Verdict::Aborted(_)) if batch.is_committed => return Err(WRONG_REPLY),
                _ => batch.is_committed,
            };
            let is_serial = |key: usize| {
                !self.uses(number, key)
                    || batch.seen[key] == self.writers(state, key) & batch.earlier
            };
            if has_happened && !(0..KEYS).all(is_serial) {
                return Err(NOT_SERIAL);
            }
        }
        for key in 0..KEYS {
            let Some(shard) = self.owner(state, key) else { continue };
            let is_locked =
                state.shards[shard].participant.locks.blocks(Mode::Read, &scope([key]), &[]);
            if !is_locked && state.values[key] != self.writers(state, key) {
                return Err(HALF);
            }
        }
        Ok(())
    }

    /// Whether everything that the model is about has happened.
    pub(crate) fn is_complete(&self, state: &State) -> bool {
        state.batches.iter().all(|batch| batch.verdict == Some(Verdict::Committed))
            && (self.moves.is_none() || state.slot == Slot::AtTarget)
    }

    /// The committed batches that write a key.
    fn writers(&self, state: &State, key: usize) -> Batches {
        set_of(|batch| state.batches[batch].is_committed && self.writes(batch, key))
    }

    /// The shard that serves a key.
    pub(crate) fn owner(&self, state: &State, key: usize) -> Option<usize> {
        match (self.moves, state.slot) {
            (Some((moving, _)), Slot::Frozen) if moving == key => None,
            (Some((moving, target)), Slot::AtTarget) if moving == key => Some(target),
            _ => Some(key),
        }
    }

    /// The keys for which a batch asks a shard.
    pub(crate) fn keys_at(&self, state: &State, batch: usize, shard: usize) -> Vec<usize> {
        let asked = |key: usize| match self.moves {
            Some((moving, to))
                if moving == key && state.batches[batch].knows_move == Some(true) =>
            {
                to
            }
            _ => key,
        };
        (0..KEYS).filter(|key| self.uses(batch, *key) && asked(*key) == shard).collect()
    }

    pub(crate) fn home(&self, state: &State, batch: usize) -> usize {
        let is_home = |key: &usize| self.batches[batch][*key] == b'W';
        (0..SHARDS)
            .find(|shard| self.keys_at(state, batch, *shard).iter().any(is_home))
            .unwrap_or(0)
    }

    fn uses(&self, batch: usize, key: usize) -> bool {
        self.batches[batch][key] != b'-'
    }

    pub(crate) fn writes(&self, batch: usize, key: usize) -> bool {
        matches!(self.batches[batch][key], b'w' | b'W')
    }

    pub(crate) fn only_reads(&self, batch: usize) -> bool {
        !self.batches[batch].contains(&b'W')
    }

    pub(crate) fn breaks(&self, rule: Broken) -> bool {
        self.broken == Some(rule)
    }
}
