//! An exhaustive model check of the protocol for transactions across shards (decision 0040), with two batches on up to
//! three shards: messages that are lost, late and repeated, leaders that are replaced, sessions that expire,
//! coordinators that die, and a slot that moves. The rules are written here a second time, apart from the server's
//! code.
//!
//! A message that was sent can be delivered at any later time, any number of times, or never; so can an answer. A
//! coordinator that is dead takes no more steps. A new leader has no sessions, and the entries that were in flight have
//! committed before it serves, or never do. Each key has a slot of its own, and its value is the set of batches that
//! wrote it.
//!
//! Left out: the order in which waiters get a lock, and a batch's next attempt, which is another batch.

use std::collections::HashMap;

const BATCHES: usize = 2;
const SHARDS: usize = 3;
/// At first, each shard has the key with its number.
const KEYS: usize = SHARDS;

/// A set of batches, with a bit for each.
type Batches = u8;

/// What is checked: the batches, and the rules.
#[derive(Clone, Copy)]
struct Model {
    /// For each batch and key: `w` is written, `r` is read, and `-` is not used. `W` is written, and its shard is home.
    batches: [&'static [u8; KEYS]; BATCHES],
    /// A key that may move, and the shard to which.
    moves: Option<(usize, usize)>,
    broken: Option<Broken>,
}

/// A rule that is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Broken {
    /// A shard drops a prepared batch after a timeout.
    ReleaseByTimeout,
    /// Home forgets an outcome before every shard has confirmed its Finish.
    ForgetBeforeFinish,
    /// Home accepts Commit after the session has ended.
    CommitWithoutSession,
    /// A shard accepts Prepare after the session has ended.
    PrepareWithoutSession,
    /// A shard confirms Release after the session has ended.
    ReleaseWithoutSession,
    /// A session expires while its entry is in flight.
    SessionExpiresInFlight,
    /// A later session of the same batch is taken for the one that the coordinator opened.
    SessionNumberReused,
    /// A slot is frozen although its key is locked.
    FreezeDespiteLock,
    /// A plain read does not wait for a prepared key.
    ReadPastLock,
    /// A former leader of home, which never heard of the batch, answers Inquire.
    FormerLeaderAnswers,
    /// A former leader of a prepared shard, which never heard of the batch, confirms Finish.
    FormerLeaderConfirms,
    /// The coordinator takes the refusal of a repeated Commit for "aborted".
    RefusalMeansAborted,
    /// The coordinator believes "aborted" for longer than home keeps an outcome.
    AbortedBelievedForever,
    /// A prepared shard waits for Finish, and does not ask home.
    NobodyInquires,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    batches: [Batch; BATCHES],
    /// The value of each key, at the shard that serves it.
    values: [Batches; KEYS],
    slot: Slot,
    /// A Run has opened a session whose number its coordinator never gets. Once is enough, and keeps the model small.
    had_stray: bool,
}

/// Where the slot is that may move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Slot {
    #[default]
    AtSource,
    Frozen,
    AtTarget,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Batch {
    /// The last step that the coordinator has sent.
    sent: Sent,
    /// What the coordinator has told its clients.
    reply: Option<Reply>,
    /// Whether the coordinator looks for the moving slot at its target.
    knows_move: bool,
    parts: [Part; SHARDS],
    /// The values that its commands found.
    seen: [Batches; KEYS],
    /// The batches that had all their locks before this one had. That is the serial order.
    earlier: Batches,
    /// Commit is in home's log.
    is_committed: bool,
    /// Home has not forgotten that.
    has_outcome: bool,
    /// Home has answered ABORTED to a shard.
    is_called_aborted: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sent {
    #[default]
    Nothing,
    Run,
    /// Prepare to the other shards with effects, and Release to those without.
    Votes,
    Commit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Reply {
    Committed,
    NotExecuted,
    Unknown,
}

/// A batch at one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Part {
    session: Session,
    /// Prepare or Commit is proposed.
    is_in_flight: bool,
    is_prepared: bool,
    /// The last step that the shard has answered with DONE.
    answered: Sent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Session {
    #[default]
    None,
    Open,
    /// Opened by a late or repeated Run, or the answer was lost.
    Stray,
}

/// The successors of a state.
struct Successors {
    from: State,
    /// Each with whether the shards reach it by themselves, without a coordinator or a fault.
    states: Vec<(State, bool)>,
}

impl Successors {
    fn add(&mut self, change: impl FnOnce(&mut State)) {
        self.push(false, change);
    }

    fn add_unaided(&mut self, change: impl FnOnce(&mut State)) {
        self.push(true, change);
    }

    fn push(&mut self, is_unaided: bool, change: impl FnOnce(&mut State)) {
        let mut state = self.from;
        change(&mut state);
        self.states.push((state, is_unaided));
    }
}

impl Model {
    /// Visits every reachable state, and returns their number, or the first violation.
    fn explore(&self) -> Result<usize, &'static str> {
        let mut states = vec![State::default()];
        let mut indexes = HashMap::from([(states[0], 0)]);
        let mut unaided_from: Vec<Vec<usize>> = vec![Vec::new()];
        let mut index = 0;
        while let Some(state) = states.get(index).copied() {
            self.check(&state)?;
            for (next, is_unaided) in self.successors(&state) {
                let at = *indexes.entry(next).or_insert_with(|| {
                    states.push(next);
                    unaided_from.push(Vec::new());
                    states.len() - 1
                });
                unaided_from[at].extend(is_unaided.then_some(index));
            }
            index += 1;
        }
        let mut ends: Vec<usize> = (0..states.len()).filter(|at| is_free(&states[*at])).collect();
        let mut can_end = vec![false; states.len()];
        while let Some(end) = ends.pop() {
            if !std::mem::replace(&mut can_end[end], true) {
                ends.extend(&unaided_from[end]);
            }
        }
        if can_end.contains(&false) {
            return Err(STUCK);
        }
        let is_complete = |state: &State| {
            state.batches.iter().all(|batch| batch.reply == Some(Reply::Committed))
                && (self.moves.is_none() || state.slot == Slot::AtTarget)
        };
        assert!(states.iter().any(is_complete), "the batches never commit");
        Ok(states.len())
    }

    /// The invariants of every state.
    fn check(&self, state: &State) -> Result<(), &'static str> {
        for key in 0..KEYS {
            let Some(shard) = self.owner(state, key) else { continue };
            let keeps_readers_out = |batch: usize| {
                let part = state.batches[batch].parts[shard];
                let is_ignored = part.is_prepared && self.breaks(Broken::ReadPastLock);
                self.locks(state, batch, shard, key) && !self.only_reads(batch) && !is_ignored
            };
            let can_be_read = !(0..BATCHES).any(keeps_readers_out);
            if can_be_read && state.values[key] != self.writers(state, key) {
                return Err(HALF);
            }
        }
        for (number, batch) in state.batches.iter().enumerate() {
            let has_happened = match batch.reply {
                Some(Reply::Committed) if self.only_reads(number) => true,
                Some(Reply::Committed) if !batch.is_committed => return Err(WRONG_REPLY),
                Some(Reply::NotExecuted) if batch.is_committed => return Err(WRONG_REPLY),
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
        Ok(())
    }

    fn successors(&self, state: &State) -> Vec<(State, bool)> {
        let mut next = Successors { from: *state, states: Vec::new() };
        for batch in 0..BATCHES {
            self.coordinate(state, batch, &mut next);
            if state.batches[batch].sent == Sent::Nothing {
                continue;
            }
            for shard in (0..SHARDS).filter(|shard| self.is_at(state, batch, *shard)) {
                self.run(state, batch, shard, &mut next);
                self.vote(state, batch, shard, &mut next);
                self.finish(state, batch, shard, &mut next);
            }
            self.forget(state, batch, &mut next);
        }
        for shard in 0..SHARDS {
            // A new leader.
            next.add(|state| {
                for part in state.batches.iter_mut().map(|batch| &mut batch.parts[shard]) {
                    (part.session, part.is_in_flight) = (Session::None, false);
                }
            });
        }
        self.move_slot(state, &mut next);
        next.states.retain(|(successor, _)| successor != state);
        next.states
    }

    /// The coordinator's steps.
    fn coordinate(&self, state: &State, number: usize, next: &mut Successors) {
        let batch = &state.batches[number];
        let home = self.home(state, number);
        let have_answered = |step: Sent, except: Option<usize>| {
            let mut asked = (0..SHARDS).filter(|shard| self.is_at(state, number, *shard));
            asked.all(|shard| Some(shard) == except || batch.parts[shard].answered == step)
        };
        let reply = |reply| move |state: &mut State| state.batches[number].reply = Some(reply);
        match batch.sent {
            _ if batch.reply.is_some() => {}
            Sent::Nothing => next.add(|state| {
                state.batches[number].sent = Sent::Run;
                state.batches[number].knows_move = state.slot == Slot::AtTarget;
            }),
            Sent::Run if have_answered(Sent::Run, None) => next.add(|state| {
                let have_locked = set_of(|other| state.batches[other].sent >= Sent::Votes);
                state.batches[number].earlier = have_locked;
                state.batches[number].sent = Sent::Votes;
            }),
            Sent::Votes if have_answered(Sent::Votes, home) => match home {
                Some(_) => next.add(|state| state.batches[number].sent = Sent::Commit),
                None => next.add(reply(Reply::Committed)),
            },
            Sent::Run | Sent::Votes => {}
            Sent::Commit => {
                if batch.is_committed {
                    next.add(reply(Reply::Committed));
                }
                let has_ended = home.is_some_and(|home| batch.parts[home].session == Session::None);
                if self.is_aborted_at_home(state, number)
                    || has_ended && self.breaks(Broken::RefusalMeansAborted)
                {
                    next.add(reply(Reply::NotExecuted));
                }
                // Half a minute passes, which needs no coordinator.
                next.add_unaided(reply(Reply::Unknown));
            }
        }
        // A refusal or a timeout.
        if batch.reply.is_none() && matches!(batch.sent, Sent::Run | Sent::Votes) {
            next.add(reply(Reply::NotExecuted));
        }
    }

    /// A shard gets Run, or its session expires.
    fn run(&self, state: &State, number: usize, shard: usize, next: &mut Successors) {
        let batch = &state.batches[number];
        let part = batch.parts[shard];
        if part.session != Session::None {
            if !part.is_in_flight || self.breaks(Broken::SessionExpiresInFlight) {
                next.add_unaided(|state| {
                    state.batches[number].parts[shard].session = Session::None
                });
            }
            return;
        }
        let keys = (0..KEYS).filter(|key| self.shard_of(state, number, *key) == Some(shard));
        let is_available = |key: usize| {
            let conflicts = |other: usize| {
                self.locks(state, other, shard, key)
                    && !(self.only_reads(number) && self.only_reads(other))
            };
            self.owner(state, key) == Some(shard) && !(0..BATCHES).any(conflicts)
        };
        if !keys.clone().all(is_available) {
            return;
        }
        if part.answered == Sent::Nothing && batch.reply.is_none() {
            next.add(|state| {
                keys.for_each(|key| state.batches[number].seen[key] = state.values[key]);
                let part = &mut state.batches[number].parts[shard];
                (part.session, part.answered) = (Session::Open, Sent::Run);
            });
        }
        if !state.had_stray {
            let is_mistaken = self.breaks(Broken::SessionNumberReused);
            let session = if is_mistaken { Session::Open } else { Session::Stray };
            next.add(|state| {
                (state.batches[number].parts[shard].session, state.had_stray) = (session, true);
            });
        }
    }

    /// A shard gets Prepare, Release or Commit, or the entry of one commits.
    fn vote(&self, state: &State, number: usize, shard: usize, next: &mut Successors) {
        let batch = &state.batches[number];
        let part = batch.parts[shard];
        let is_home = self.home(state, number) == Some(shard);
        let has_effects = (0..KEYS).any(|key| self.writes_at(state, number, shard, key));
        let (step, unchecked) = match (is_home, has_effects) {
            (true, _) => (Sent::Commit, Broken::CommitWithoutSession),
            (false, true) => (Sent::Votes, Broken::PrepareWithoutSession),
            (false, false) => (Sent::Votes, Broken::ReleaseWithoutSession),
        };
        let is_accepted = part.session == Session::Open || self.breaks(unchecked);
        let answer = |state: &mut State| {
            let is_prepared = has_effects && !is_home;
            state.batches[number].parts[shard] =
                Part { is_prepared, answered: step, ..Part::default() };
            if is_home {
                self.apply(state, number, shard);
                let batch = &mut state.batches[number];
                (batch.is_committed, batch.has_outcome) = (true, true);
            }
        };
        if part.is_in_flight {
            next.add_unaided(answer);
        } else if batch.sent >= step && is_accepted && has_effects {
            next.add(|state| state.batches[number].parts[shard].is_in_flight = true);
        } else if batch.sent >= step && is_accepted {
            next.add(answer);
        }
    }

    /// A prepared shard asks home, or learns the outcome.
    fn finish(&self, state: &State, number: usize, shard: usize, next: &mut Successors) {
        let batch = &state.batches[number];
        if !batch.parts[shard].is_prepared {
            return;
        }
        let unlock = |state: &mut State| state.batches[number].parts[shard].is_prepared = false;
        let commit = |state: &mut State| {
            self.apply(state, number, shard);
            unlock(state);
        };
        if self.is_aborted_at_home(state, number) && !self.breaks(Broken::NobodyInquires) {
            next.add_unaided(|state| state.batches[number].is_called_aborted = true);
        }
        // Home sends Finish for as long as it has the outcome. Other messages that say so may still be on their way.
        if batch.has_outcome {
            next.add_unaided(commit);
        } else if batch.is_committed {
            next.add(commit);
        }
        if batch.is_called_aborted || self.breaks(Broken::ReleaseByTimeout) {
            next.add_unaided(unlock);
        } else if batch.reply == Some(Reply::NotExecuted) {
            next.add(unlock);
        }
    }

    /// Home drops the outcome.
    fn forget(&self, state: &State, number: usize, next: &mut Successors) {
        let batch = &state.batches[number];
        let all_confirmed = batch.parts.iter().all(|part| !part.is_prepared)
            || self.breaks(Broken::ForgetBeforeFinish)
            || self.breaks(Broken::FormerLeaderConfirms);
        // The coordinator has released it, or has stopped asking half a minute ago.
        let is_released = batch.reply.is_some() || self.breaks(Broken::AbortedBelievedForever);
        if batch.has_outcome && all_confirmed && is_released {
            next.add_unaided(|state| state.batches[number].has_outcome = false);
        }
    }

    fn move_slot(&self, state: &State, next: &mut Successors) {
        let Some((key, _)) = self.moves else { return };
        let is_locked = (0..BATCHES).any(|batch| self.locks(state, batch, key, key));
        match state.slot {
            Slot::AtSource if is_locked && !self.breaks(Broken::FreezeDespiteLock) => {}
            Slot::AtSource => next.add(|state| state.slot = Slot::Frozen),
            Slot::Frozen => next.add(|state| state.slot = Slot::AtTarget),
            Slot::AtTarget => {}
        }
    }

    /// Applies a batch's effects at a shard. Those on a slot that was frozen are lost.
    fn apply(&self, state: &mut State, batch: usize, shard: usize) {
        for key in 0..KEYS {
            if self.writes_at(state, batch, shard, key) && self.owner(state, key) == Some(shard) {
                state.values[key] |= 1 << batch;
            }
        }
    }

    /// Whether home would answer Inquire with ABORTED.
    fn is_aborted_at_home(&self, state: &State, number: usize) -> bool {
        let batch = &state.batches[number];
        let has_session = |home: usize| batch.parts[home].session != Session::None;
        !batch.has_outcome && !self.home(state, number).is_some_and(has_session)
            || self.breaks(Broken::FormerLeaderAnswers)
    }

    /// A session locks all its keys, and a prepared batch those that it changes.
    fn locks(&self, state: &State, batch: usize, shard: usize, key: usize) -> bool {
        let part = state.batches[batch].parts[shard];
        part.session != Session::None && self.shard_of(state, batch, key) == Some(shard)
            || part.is_prepared && self.writes_at(state, batch, shard, key)
    }

    /// The committed batches that write a key.
    fn writers(&self, state: &State, key: usize) -> Batches {
        set_of(|batch| state.batches[batch].is_committed && self.writes(batch, key))
    }

    /// The shard that serves a key.
    fn owner(&self, state: &State, key: usize) -> Option<usize> {
        match (self.moves, state.slot) {
            (Some((moving, _)), Slot::Frozen) if moving == key => None,
            (Some((moving, target)), Slot::AtTarget) if moving == key => Some(target),
            _ => Some(key),
        }
    }

    /// The shard that a batch asks for a key, if it uses the key.
    fn shard_of(&self, state: &State, batch: usize, key: usize) -> Option<usize> {
        match self.moves {
            _ if !self.uses(batch, key) => None,
            Some((moving, to)) if moving == key && state.batches[batch].knows_move => Some(to),
            _ => Some(key),
        }
    }

    /// `None`: the batch only reads.
    fn home(&self, state: &State, batch: usize) -> Option<usize> {
        let key = self.batches[batch].iter().position(|access| *access == b'W')?;
        self.shard_of(state, batch, key)
    }

    fn is_at(&self, state: &State, batch: usize, shard: usize) -> bool {
        (0..KEYS).any(|key| self.shard_of(state, batch, key) == Some(shard))
    }

    fn writes_at(&self, state: &State, batch: usize, shard: usize, key: usize) -> bool {
        self.writes(batch, key) && self.shard_of(state, batch, key) == Some(shard)
    }

    fn uses(&self, batch: usize, key: usize) -> bool {
        self.batches[batch][key] != b'-'
    }

    fn writes(&self, batch: usize, key: usize) -> bool {
        matches!(self.batches[batch][key], b'w' | b'W')
    }

    fn only_reads(&self, batch: usize) -> bool {
        !self.batches[batch].contains(&b'W')
    }

    fn breaks(&self, rule: Broken) -> bool {
        self.broken == Some(rule)
    }
}

fn set_of(contains: impl Fn(usize) -> bool) -> Batches {
    (0..BATCHES).filter(|batch| contains(*batch)).map(|batch| 1 << batch).sum()
}

/// Whether the shards keep nothing of any batch.
fn is_free(state: &State) -> bool {
    let is_idle = |part: &Part| Part { answered: Sent::Nothing, ..*part } == Part::default();
    state.batches.iter().all(|batch| !batch.has_outcome && batch.parts.iter().all(is_idle))
}

const HALF: &str = "a read finds a part of a batch, or a batch that is not committed";
const WRONG_REPLY: &str = "a coordinator's reply is not true";
const NOT_SERIAL: &str = "a batch saw values that no serial order gives";
const STUCK: &str = "a lock or an outcome stays without the coordinator";

/// Each is home for the other's prepared key.
const WRITERS: Model = Model { batches: [b"Ww-", b"wW-"], moves: None, broken: None };
/// Each reads what the other writes.
const SKEW: Model = Model { batches: [b"Wr-", b"rW-"], ..WRITERS };
const READER: Model = Model { batches: [b"Www", b"-rr"], ..WRITERS };
/// The prepared key moves to a third shard.
const MOVE: Model = Model { batches: [b"Ww-", b"rr-"], moves: Some((1, 2)), broken: None };
/// Home's key moves to the shard that the first batch prepares.
const HOME_MOVES: Model = Model { batches: [b"Ww-", b"W--"], moves: Some((0, 1)), broken: None };

fn expect_correct(models: &[Model]) {
    for model in models {
        println!("{} states", model.explore().unwrap());
    }
}

#[test]
fn batches_that_write_are_whole_and_serial_and_their_locks_become_free() {
    expect_correct(&[WRITERS, SKEW]);
}

#[test]
fn no_reader_sees_half_of_a_batch_on_three_shards() {
    expect_correct(&[READER]);
}

#[test]
fn batches_stay_whole_while_a_slot_moves() {
    expect_correct(&[MOVE, HOME_MOVES]);
}

#[test]
fn every_rule_is_needed() {
    let cases = [
        (Broken::ReleaseByTimeout, WRITERS, HALF),
        (Broken::ForgetBeforeFinish, WRITERS, HALF),
        (Broken::CommitWithoutSession, WRITERS, WRONG_REPLY),
        (Broken::PrepareWithoutSession, WRITERS, NOT_SERIAL),
        (Broken::ReleaseWithoutSession, SKEW, NOT_SERIAL),
        (Broken::SessionExpiresInFlight, WRITERS, WRONG_REPLY),
        (Broken::SessionNumberReused, WRITERS, WRONG_REPLY),
        (Broken::FreezeDespiteLock, MOVE, HALF),
        (Broken::ReadPastLock, WRITERS, HALF),
        (Broken::FormerLeaderAnswers, WRITERS, WRONG_REPLY),
        (Broken::FormerLeaderConfirms, WRITERS, HALF),
        (Broken::RefusalMeansAborted, WRITERS, WRONG_REPLY),
        (Broken::AbortedBelievedForever, WRITERS, WRONG_REPLY),
        (Broken::NobodyInquires, WRITERS, STUCK),
    ];
    for (broken, model, violation) in cases {
        let found = Model { broken: Some(broken), ..model }.explore();
        assert_eq!(found, Err(violation), "{broken:?}");
    }
}
