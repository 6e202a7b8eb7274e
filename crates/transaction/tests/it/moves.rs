//! What can happen in a state: messages that are lost or late, a leader that is replaced, sessions that expire,
//! coordinators that stop for ever, and a slot that moves.
//!
//! An answer arrives at once or never, since a late one is the same as a late next message. The entries that a leader
//! has in flight commit before its successor serves, or never do. Every time that a shard stores is zero, and a timer
//! fires when the shard is shown a later one.
//!
//! Left out: waiting for locks (`locks::tests`), and a batch's next attempt, which is another batch.

use std::time::Duration;

use proto::transaction::record::Kind;
use proto::transaction::{Committed, Effects, Finish, Forget, Prepared, Status};
use transaction::{
    Envelope, Heard, Message, Mode, Output, Participant, Patience, Proof, Reaction, Request,
    SESSION_IDLE_MAX, SessionId, Terms, Time, Verdict,
};

use crate::world::{
    BATCHES, Batch, Broken, Model, SHARDS, Shard, Slot, State, fingerprint, id, scope, set_of,
};

/// After a released outcome may be forgotten, and after any other.
const SOON: Time = Duration::from_secs(5);
const LATE: Time = Duration::from_secs(100);

/// The next states, each with whether the shards reach it by themselves, without a coordinator or a fault.
pub(crate) fn successors(model: &Model, from: &State) -> Vec<(State, bool)> {
    let mut next = Successors { model, from, states: Vec::new() };
    for batch in 0..BATCHES {
        next.coordinate(batch);
        next.carry_messages(batch);
    }
    for shard in 0..SHARDS {
        next.lead(shard);
        next.resolve(shard);
    }
    next.move_slot();
    next.states
}

struct Successors<'a> {
    model: &'a Model,
    from: &'a State,
    states: Vec<(State, bool)>,
}

/// A state while it changes.
struct World<'a> {
    model: &'a Model,
    state: State,
}

impl Successors<'_> {
    fn add(&mut self, change: impl FnOnce(&mut World<'_>)) {
        self.push(false, change);
    }

    fn add_fault(&mut self, change: impl FnOnce(&mut World<'_>)) {
        if self.from.faults < self.model.faults_max {
            self.add(|world| {
                world.state.faults += 1;
                change(world);
            });
        }
    }

    fn add_unaided(&mut self, change: impl FnOnce(&mut World<'_>)) {
        self.push(true, change);
    }

    fn push(&mut self, is_unaided: bool, change: impl FnOnce(&mut World<'_>)) {
        let mut world = World { model: self.model, state: self.from.clone() };
        change(&mut world);
        (0..BATCHES).for_each(|batch| world.drop_useless(batch));
        self.states.push((world.state, is_unaided));
    }

    /// The coordinator runs its commands, commits, or gives up.
    fn coordinate(&mut self, number: usize) {
        let (model, from, batch) = (self.model, self.from, &self.from.batches[number]);
        let shards = || (0..SHARDS).filter(|shard| !model.keys_at(from, number, *shard).is_empty());
        let unopened =
            || shards().filter(|shard| batch.coordinator.session(*shard as u32).is_none());
        if batch.knows_move.is_none() {
            let knows_move = Some(from.slot == Slot::AtTarget);
            return self
                .add(|world| world.state.batches[number].change(|it| it.knows_move = knows_move));
        }
        // A Run whose answer is lost, or that is late.
        let is_free = |shard: &usize| !from.shards[*shard].participant.is_open(id(number));
        shards()
            .filter(is_free)
            .for_each(|shard| self.add_fault(|world| _ = world.open(number, shard)));
        if let Some(due) = batch.coordinator.tick_at() {
            self.add(|world| {
                let now = batch.now;
                world.coordinator(number, |it| it.coordinator.tick(due.max(now)));
            });
        }
        if batch.has_run {
            return;
        }
        unopened().for_each(|shard| self.add(|world| world.run(number, shard)));
        self.add(|world| world.coordinator(number, |it| it.coordinator.abort()));
        if unopened().next().is_none() {
            let home = model.home(from, number) as u32;
            let terms = Terms {
                home,
                epoch: 0,
                patience: LATE * 2,
                is_awaited: false,
                may_keep_long: false,
            };
            self.add(|world| {
                world.coordinator(number, |it| {
                    (it.earlier, it.has_voted) =
                        (set_of(|other| from.batches[other].has_voted), true);
                    it.coordinator.commit(terms, it.now)
                });
            });
        }
    }

    /// A message arrives, or the coordinator stops waiting for its answer.
    fn carry_messages(&mut self, number: usize) {
        let batch = &self.from.batches[number];
        for (index, (message, is_awaited)) in batch.network.iter().enumerate() {
            self.add(|world| {
                world.state.batches[number].change(|it| it.network.remove(index));
                match world.deliver(number, message) {
                    _ if !is_awaited => {}
                    Some(status) => world.answer(number, message, status),
                    None => {
                        world.state.batches[number].change(|it| it.logging.push(message.clone()))
                    }
                }
            });
            if *is_awaited {
                self.add_fault(|world| {
                    world.state.batches[number].change(|it| it.network[index].1 = false);
                    world.answer(number, message, Status::Unknown);
                });
            }
        }
        for (index, message) in batch.logging.iter().enumerate() {
            self.add_fault(|world| {
                world.state.batches[number].change(|it| it.logging.remove(index));
                world.answer(number, message, Status::Unknown);
            });
        }
    }

    /// Entries commit, sessions expire, and the leader is replaced.
    fn lead(&mut self, shard: usize) {
        let (term, in_flight) = (self.from.shards[shard].term, &self.from.shards[shard].in_flight);
        for batch in (0..BATCHES).filter(|batch| !in_flight[*batch].is_empty()) {
            self.add_unaided(|world| world.commit_entry(batch, shard));
            if self.model.breaks(Broken::SessionEndsInFlight) {
                self.add(|world| world.participant(shard, |it| it.not_logged(id(batch))));
            }
        }
        if !(0..BATCHES).any(|batch| self.from.shards[shard].participant.is_open(id(batch)))
            && in_flight.iter().all(Vec::is_empty)
        {
            return;
        }
        self.add_unaided(|world| {
            world.participant(shard, |it| it.tick((term, term), SESSION_IDLE_MAX))
        });
        self.add_fault(|world| {
            world.state.shards[shard]
                .change(|it| (it.term, it.in_flight) = (term + 1, Default::default()));
            world.participant(shard, |it| it.tick((term + 1, term + 1), Time::ZERO));
        });
    }

    /// A leader finishes what coordinators have left, and forgets outcomes.
    fn resolve(&mut self, shard: usize) {
        let (model, ledger) = (self.model, &self.from.shards[shard].participant.ledger);
        for query in ledger.unresolved(SOON) {
            let batch = query.batch.number as usize;
            let to = |to: u32, request: Request| Message { to, session: None, request };
            if query.request == Request::Inquire && model.breaks(Broken::ReleaseByTimeout) {
                let abort = to(shard as u32, Request::Finish(Finish { is_committed: false }));
                self.add(|world| _ = world.take(batch, &abort));
            }
            if query.request == Request::Inquire && model.breaks(Broken::NobodyInquires) {
                continue;
            }
            self.add_unaided(|world| {
                let mut ask =
                    |shard: &u32| world.deliver(batch, &to(*shard, query.request.clone()));
                let heard =
                    query.to.iter().map(|to| Heard::Answer(ask(to).unwrap_or(Status::Unknown)));
                let heard: Vec<Heard> = heard.collect();
                let own =
                    world.participant(shard, |it| it.ledger.resolve(&query, &heard, Time::ZERO));
                own.map(|finish| world.take(batch, &to(shard as u32, finish)));
            });
        }
        for batch in ledger.committed() {
            let is_early =
                ledger.outdated(SOON).contains(&batch) || model.breaks(Broken::ForgetBeforeFinish);
            if !is_early && !ledger.outdated(LATE).contains(&batch) {
                continue;
            }
            self.add_unaided(|world| {
                world.apply(batch.number as usize, shard, Kind::Forgotten(Forget {}));
                if !is_early && !model.breaks(Broken::AbortedBelievedForever) {
                    world.state.batches[batch.number as usize].change(|it| it.now = LATE);
                }
            });
        }
    }

    fn move_slot(&mut self) {
        let Some((key, _)) = self.model.moves else { return };
        let is_locked =
            self.from.shards[key].participant.locks.blocks(Mode::Write, &scope([key]), &[]);
        match self.from.slot {
            Slot::AtSource if is_locked && !self.model.breaks(Broken::FreezeDespiteLock) => {}
            Slot::AtSource => self.add(|world| world.state.slot = Slot::Frozen),
            Slot::Frozen => self.add(|world| world.state.slot = Slot::AtTarget),
            Slot::AtTarget => {}
        }
    }
}

/// What the callers of the state machines do.
impl World<'_> {
    fn participant<R>(&mut self, shard: usize, change: impl FnOnce(&mut Participant) -> R) -> R {
        self.state.shards[shard].change(|shard| {
            let result = change(&mut shard.participant);
            shard.participant.locks.take_news();
            result
        })
    }

    fn envelope(&self, batch: usize, shard: usize, session: Option<SessionId>) -> Envelope {
        Envelope { batch: id(batch), session, term: self.state.shards[shard].term, now: Time::ZERO }
    }

    /// Loses the late messages for shards that keep nothing of their batch.
    fn drop_useless(&mut self, batch: usize) {
        let shards = &self.state.shards;
        let matters = |(message, is_awaited): &(Message, bool)| {
            let Shard { participant, in_flight, .. } = &*shards[message.to as usize];
            let has_batch = participant.is_open(id(batch))
                || participant.ledger.prepared(id(batch)).is_some()
                || !in_flight[batch].is_empty();
            *is_awaited || (has_batch && message.request != Request::Inquire)
        };
        if !self.state.batches[batch].network.iter().all(matters) {
            self.state.batches[batch].change(|it| it.network.retain(matters));
        }
    }

    /// A Run arrives at a shard.
    fn open(&mut self, batch: usize, shard: usize) -> Option<SessionId> {
        let keys = self.model.keys_at(&self.state, batch, shard);
        keys.iter().all(|key| self.model.owner(&self.state, *key) == Some(shard)).then_some(())?;
        let mode = if self.model.only_reads(batch) { Mode::Shared } else { Mode::Exclusive };
        let step = self.envelope(batch, shard, None);
        self.participant(shard, |it| {
            let claim = it.locks.claim((mode, scope(keys)), Some(step.batch), Patience::Tries);
            if it.locks.take_news().decided == [(claim, Ok(()))] {
                return it.adopt(step, claim);
            }
            it.locks.release(claim);
            None
        })
    }

    /// The same, and its answer arrives too.
    fn run(&mut self, batch: usize, shard: usize) {
        let Some(session) = self.open(batch, shard) else { return };
        let (keys, values) = (self.model.keys_at(&self.state, batch, shard), self.state.values);
        let has_effects = keys.iter().any(|key| self.model.writes(batch, *key));
        self.state.batches[batch].change(|it| {
            keys.into_iter().for_each(|key| it.seen[key] = values[key]);
            it.coordinator.ask(shard as u32);
            it.coordinator.ran(shard as u32, Some(session), has_effects);
        });
    }

    fn coordinator(&mut self, number: usize, input: impl FnOnce(&mut Batch) -> Output) {
        let forget_at = self.state.batches[number].change(|batch| {
            let Output { send, verdict, forget_at } = input(batch);
            batch.network.extend(send.into_iter().map(|message| (message, true)));
            batch.verdict = verdict.or(batch.verdict);
            batch.has_run = true;
            if !batch.has_voted || matches!(batch.verdict, Some(Verdict::Aborted(_))) {
                // No answer matters any more, nor which shard has failed, nor what the batch has read.
                batch.network.iter_mut().for_each(|(_, is_awaited)| *is_awaited = false);
                (batch.coordinator, batch.logging, batch.seen, batch.earlier) = Default::default();
                batch.verdict = Some(Verdict::Aborted(0));
            }
            batch.network.sort_by_cached_key(fingerprint);
            batch.network.dedup();
            forget_at
        });
        if let Some(home) = forget_at {
            self.participant(home as usize, |it| it.ledger.release(id(number), Time::ZERO));
        }
    }

    fn answer(&mut self, batch: usize, message: &Message, mut status: Status) {
        if status == Status::Unknown && self.model.breaks(Broken::SilenceMeansAborted) {
            status = Status::Unavailable;
        }
        self.coordinator(batch, |it| it.coordinator.answered(message, status, it.now));
    }

    /// A message arrives at the leader. `None`: it is answered when its record is applied.
    fn deliver(&mut self, batch: usize, message: &Message) -> Option<Status> {
        let step = self.envelope(batch, message.to as usize, message.session);
        match (&message.request, self.model.broken) {
            (Request::Inquire, Some(Broken::FormerLeaderAnswers))
            | (Request::Finish(_), Some(Broken::FormerLeaderConfirms)) => {
                match Participant::default().handle(&message.request, step, Proof::Quorum) {
                    Reaction::Answer(status) => Some(status),
                    _ => unreachable!("it has never heard of the batch"),
                }
            }
            _ => self.take(batch, message),
        }
    }

    /// The same, certainly at the current leader: so are the steps that it sends to itself.
    fn take(&mut self, batch: usize, message: &Message) -> Option<Status> {
        let (shard, request) = (message.to as usize, &message.request);
        let step = self.envelope(batch, shard, message.session);
        let reaction = self.participant(shard, |it| it.handle(request, step, Proof::Quorum));
        match (reaction, request, self.model.broken) {
            (Reaction::Log, ..)
            | (_, Request::Commit(_), Some(Broken::CommitWithoutSession))
            | (_, Request::Prepare(_), Some(Broken::PrepareWithoutSession)) => {
                self.state.shards[shard].change(|it| {
                    if !it.in_flight[batch].contains(request) {
                        it.in_flight[batch].push(request.clone());
                    }
                });
                None
            }
            (_, Request::Release, Some(Broken::ReleaseWithoutSession)) => Some(Status::Done),
            (Reaction::Answer(status), ..) => Some(status),
            (Reaction::Prove(_), ..) => unreachable!("no proof is better than a quorum's"),
        }
    }

    fn commit_entry(&mut self, batch: usize, shard: usize) {
        let request = self.state.shards[shard].change(|it| it.in_flight[batch].remove(0));
        let keys = self.model.keys_at(&self.state, batch, shard).into_iter();
        let written = keys.filter(|key| self.model.writes(batch, *key)).map(|key| key as u8);
        let effects = Some(Effects { now_ms: 0, commands: written.collect() });
        let record = match request.clone() {
            Request::Prepare(step) => Kind::Prepared(Prepared { step: Some(step), effects }),
            Request::Commit(step) => {
                self.state.batches[batch].change(|it| it.is_committed = true);
                Kind::Committed(Committed { step: Some(step), effects })
            }
            Request::Finish(step) => Kind::Finished(step),
            Request::Release | Request::Inquire => unreachable!("they have no record"),
        };
        self.apply(batch, shard, record);
        let is_it =
            |message: &Message| (message.to as usize, &message.request) == (shard, &request);
        if let Some(index) = self.state.batches[batch].logging.iter().position(is_it) {
            let message = self.state.batches[batch].change(|it| it.logging.remove(index));
            self.answer(batch, &message, Status::Done);
        }
    }

    /// Effects on a slot that was frozen are lost.
    fn apply(&mut self, batch: usize, shard: usize, record: Kind) {
        let keys =
            |effects: &Effects| Vec::from_iter(effects.commands.iter().map(|key| *key as usize));
        let due = self.participant(shard, |it| {
            let due = it.apply((id(batch), record), |effects| scope(keys(effects)), Time::ZERO);
            it.entry_applied();
            due
        });
        for key in due.iter().flat_map(keys) {
            if self.model.owner(&self.state, key) == Some(shard) {
                self.state.values[key] |= 1 << batch;
            }
        }
    }
}
