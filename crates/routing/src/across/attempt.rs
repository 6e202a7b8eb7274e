//! A batch's sessions at the shards: opens them, locks keys as they are met, and carries parts there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use keyspace::Shortage;
use keyspace::across::{KeyId, Reach, ShardsState, decode_replies};
use keyspace::command::Flags;
use keyspace::entry::EntryWriter;
use keyspace::slot::SLOTS;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Mode, Run, Status, Step};
use raft::Level;
use resp::Reply;
use shard::{Flaw, WatchFlag, copying};
use transaction::{BatchId, Coordinator, SessionId};

use super::predictor::{Predicted, Predictor};
use super::pulse::Pulse;
use super::room::ReplyLimits;
use super::steps::{answer_with, step};
use super::trouble::Trouble;
use crate::router::Router;

/// What a shard has locked for the batch.
#[derive(Default)]
pub(super) struct Session {
    pub(super) effects_bytes: usize,
    pub(super) has_messages: bool,
    pub(super) level: Level,
    /// As when the session was opened, so that nothing is refused in the middle of a transaction.
    pub(super) shortage: Option<Shortage>,
    /// No mirror can have the state of its draft.
    pub(super) is_unmirrored: bool,
    keeps_no_replies: bool,
    tokens_lost_ms: u64,
    pub(super) keys: BTreeSet<KeyId>,
    /// How many slots it has locked as a whole.
    pub(super) slots: Option<u32>,
}

/// What a shard is asked to do next.
#[derive(Default)]
pub(super) struct Order {
    pub(super) run: Run,
    pub(super) flags: Vec<Arc<WatchFlag>>,
    pub(super) commands: EntryWriter,
    /// Their replies are used.
    has_parts: bool,
    /// They may change the session's draft, which its mirror would miss.
    may_write: bool,
}

/// Where the replies to some parts come from; `None`: from every shard.
pub(super) type Routes = Vec<Option<u32>>;

/// What an order has asked for.
struct Asked {
    shard: u32,
    keys: Vec<u64>,
    locks_all: bool,
    has_parts: bool,
    may_write: bool,
    predicted: Option<Predicted>,
}

/// See the module's documentation.
pub(super) struct Attempt<'r> {
    pub(super) router: &'r Router,
    pub(super) id: BatchId,
    pub(super) home: u32,
    mode: Mode,
    pub(super) coordinator: Coordinator,
    pub(super) sessions: BTreeMap<u32, Session>,
    /// The latest time that a shard has told.
    pub(super) now_ms: u64,
    pub(super) pulse: Arc<Pulse>,
    pub(super) reply_limits: ReplyLimits,
    /// By shard: the room that the replies to a step would have needed.
    pub(super) wanted: BTreeMap<u32, usize>,
    pub(super) predictor: Option<Arc<Predictor>>,
    /// The member whose prediction was wrong.
    pub(super) mispredicted: Option<usize>,
    /// Keys that others held when it asked for them.
    pub(super) refused: Vec<KeyId>,
}

/// Orders.
impl<'r> Attempt<'r> {
    pub(super) fn new(router: &'r Router, home: u32, writes: bool) -> Attempt<'r> {
        Attempt {
            router,
            id: router.next_batch_id(),
            home,
            mode: if writes { Mode::Exclusive } else { Mode::Shared },
            coordinator: Coordinator::default(),
            sessions: BTreeMap::new(),
            now_ms: 0,
            pulse: Arc::default(),
            reply_limits: ReplyLimits::default(),
            wanted: BTreeMap::new(),
            predictor: None,
            mispredicted: None,
            refused: Vec::new(),
        }
    }

    /// Orders the locks that are missing for `reach`.
    pub(super) fn order_locks(&self, reach: &Reach, orders: &mut BTreeMap<u32, Order>) {
        if reach.is_all {
            for shard in self.router.shards_with_slots() {
                let is_locked = self.sessions.get(&shard).is_some_and(|it| it.slots.is_some());
                orders.entry(shard).or_default().run.locks_all |= !is_locked;
            }
        }
        for key in &reach.keys {
            let shard = self.router.owner(key.slot());
            if !self.has_locked(shard, *key) {
                orders.entry(shard).or_default().run.keys.push(key.0);
            }
        }
    }

    fn has_locked(&self, shard: u32, key: KeyId) -> bool {
        let has = |session: &Session| session.keys.contains(&key) || session.slots > Some(0);
        self.sessions.get(&shard).is_some_and(has)
    }

    /// Orders parts, each from its shard. With `are_declared`, their locks have been ordered.
    pub(super) fn order_parts(
        &self,
        parts: &[&EntryWriter],
        are_declared: bool,
        orders: &mut BTreeMap<u32, Order>,
    ) -> Routes {
        let mut routes = Vec::with_capacity(parts.iter().map(|parts| parts.records()).sum());
        for parts in parts {
            copying(parts.bytes(), || self.route_parts(parts, are_declared, orders, &mut routes));
        }
        routes
    }

    fn route_parts(
        &self,
        parts: &EntryWriter,
        are_declared: bool,
        orders: &mut BTreeMap<u32, Order>,
        routes: &mut Routes,
    ) {
        let (mut records, mut args) = (parts.reader(), resp::ArgVec::new());
        let mut reach = Reach::default();
        while let Some(db) = records.next_command(&mut args) {
            reach.keys.clear();
            reach.is_all = false;
            reach.add_command(&args);
            if !are_declared {
                self.order_locks(&reach, orders);
            }
            let route = (!reach.is_all)
                .then(|| reach.keys.first().map_or(self.home, |key| self.router.owner(key.slot())));
            let only_reads =
                keyspace::lookup(&args).is_some_and(|it| it.spec.flags.has(Flags::READONLY));
            let mut order = |shard| {
                let order = orders.entry(shard).or_default();
                order.commands.command(db, &args);
                (order.has_parts, order.may_write) = (true, order.may_write || !only_reads);
            };
            match route {
                Some(shard) => order(shard),
                None => self.router.shards_with_slots().into_iter().for_each(order),
            }
            routes.push(route);
        }
    }
}

/// Steps.
impl<'r> Attempt<'r> {
    /// Carries orders out: all at once or, if the batch `waits` for locks, in the order of the shards. Each shard first
    /// runs what was predicted for it.
    pub(super) async fn send(
        &mut self,
        orders: BTreeMap<u32, Order>,
        waits: bool,
    ) -> Result<BTreeMap<u32, Answer>, Trouble> {
        let needs_all = orders.values().any(|order| order.run.locks_all && !order.run.is_partial);
        let (mut orders, mut answers) = (orders.into_iter().peekable(), BTreeMap::new());
        while orders.peek().is_some() {
            let round = orders.by_ref().take(if waits { 1 } else { usize::MAX });
            let sent: Vec<_> = round.map(|(shard, order)| self.ask(shard, order, waits)).collect();
            let mut trouble: Option<Trouble> = None;
            for (asked, mut answer) in join_all(sent).await {
                let shard = asked.shard;
                match self.note(asked, &mut answer) {
                    Status::Done => _ = answers.insert(shard, answer),
                    status if trouble.is_none_or(|trouble| trouble.status == Status::Conflict) => {
                        trouble = Some(Trouble { shard, status });
                    }
                    _ => {}
                }
            }
            trouble.map_or(Ok(()), Err)?;
        }
        match needs_all && !self.has_all_slots() {
            true => Err(Trouble { shard: self.home, status: Status::Moved }),
            false => Ok(answers),
        }
    }

    /// Carries out an order without commands.
    pub(super) async fn send_one(&mut self, shard: u32, order: Order) -> Answer {
        let (asked, mut answer) = self.ask(shard, order, false).await;
        self.note(asked, &mut answer);
        answer
    }

    /// Whether it has locked whole shards that have every slot between them.
    pub(super) fn has_all_slots(&self) -> bool {
        self.sessions.values().filter_map(|session| session.slots).sum::<u32>() == u32::from(SLOTS)
    }

    fn ask(
        &mut self,
        shard: u32,
        Order { mut run, flags, commands, has_parts, may_write }: Order,
        waits: bool,
    ) -> impl Future<Output = (Asked, Answer)> + use<'r> {
        let predicted = self.predictor.as_ref().and_then(|predictor| predictor.take(shard));
        let earlier = predicted.as_ref().map_or(&[][..], |predicted| predicted.commands.raw());
        let used = predicted.iter().flat_map(|predicted| &predicted.keys);
        run.keys.extend(used.filter(|key| !self.has_locked(shard, **key)).map(|key| key.0));
        run.keys.sort_unstable();
        run.keys.dedup();
        run.commands = match earlier.len() {
            0 => commands.into_raw(),
            len => copying(len + commands.bytes(), || [earlier, commands.raw()].concat()).into(),
        };
        (run.mode, run.waits, run.replies_bytes_max) =
            (self.mode.into(), waits, self.reply_limits.at(shard) as u64);
        run.is_predicted &= !may_write;
        let asked = Asked {
            shard,
            keys: run.keys.clone(),
            locks_all: run.locks_all,
            has_parts,
            may_write,
            predicted,
        };
        let (router, pulse, session) =
            (self.router, self.pulse.clone(), self.coordinator.ask(shard));
        // A shard without slots has no session, and nothing to do.
        let is_idle = session.is_none()
            && self.sessions.contains_key(&shard)
            && run.keys.is_empty()
            && !run.is_partial;
        let is_whole = has_parts
            && (run.locks_all || self.sessions.get(&shard).is_some_and(|it| it.slots.is_some()));
        let step = Step { session: SessionId::encode(session), ..step(self.id, Action::Run(run)) };
        pulse.sessions.lock().insert(shard, session);
        async move {
            if is_idle {
                return (asked, answer_with(Status::Done));
            }
            let answer = router.send_step_of((shard, is_whole), step, flags).await;
            pulse.sessions.lock().insert(shard, session.or(SessionId::decode(answer.session)));
            (asked, answer)
        }
    }

    /// Takes the predicted replies out of an answer, and returns its status: `CONFLICT` if they differ.
    fn note(&mut self, asked: Asked, answer: &mut Answer) -> Status {
        let Asked { shard, keys, locks_all, has_parts, may_write, predicted } = asked;
        if answer.status() != Status::Done {
            if answer.status() != Status::Moved {
                self.refused.extend(answer.unserved.iter().copied().map(KeyId));
            }
            if answer.wanted_bytes > 0 {
                self.wanted
                    .insert(shard, usize::try_from(answer.wanted_bytes).unwrap_or(usize::MAX));
            }
            return answer.status();
        }
        match predicted.map_or(Ok(0), |predicted| predicted.verify(&answer.replies)) {
            Ok(verified) => answer.replies = answer.replies.slice(verified..),
            Err(_) if Flaw::PredictionTrusted.is_planted() && !has_parts => {}
            Err(member) => {
                self.mispredicted =
                    Some(self.mispredicted.map_or(member, |other| other.min(member)));
                return Status::Conflict;
            }
        }
        let session = self.sessions.entry(shard).or_default();
        if self.coordinator.session(shard).is_none() {
            let shortage = match (answer.has_no_reserve, answer.is_disk_full) {
                (true, _) => Shortage::Reserve,
                (false, true) => Shortage::Disk,
                (false, false) => Shortage::Memory,
            };
            session.shortage = answer.is_full.then_some(shortage);
            session.level = answer.level.max(session.level);
        }
        self.coordinator.ran(shard, SessionId::decode(answer.session), answer.effects_bytes > 0);
        let is_served = |key: &u64| answer.unserved.binary_search(key).is_err();
        session.keys.extend(keys.into_iter().filter(is_served).map(KeyId));
        if locks_all {
            session.slots = Some(answer.slots);
        }
        session.effects_bytes = usize::try_from(answer.effects_bytes).unwrap_or(usize::MAX);
        session.has_messages |= answer.has_messages;
        (session.keeps_no_replies, session.tokens_lost_ms) =
            (answer.keeps_no_replies, answer.tokens_lost_ms);
        self.now_ms = self.now_ms.max(answer.now_ms);
        if may_write {
            self.stop_mirroring(shard);
        }
        Status::Done
    }

    /// Only while nothing that was predicted for the shard is unverified.
    pub(super) fn stop_mirroring(&mut self, shard: u32) {
        self.sessions.entry(shard).and_modify(|session| session.is_unmirrored = true);
        self.predictor.iter().for_each(|predictor| drop(predictor.mirrors.lock().remove(&shard)));
    }
}

/// What the shards have answered.
impl Attempt<'_> {
    /// The size of the effects at all shards.
    pub(super) fn effects_bytes(&self) -> usize {
        self.sessions.values().map(|session| session.effects_bytes).fold(0, usize::saturating_add)
    }

    /// The limits of the shards that have these keys. The batch's other shards concern other members.
    pub(super) fn state_of(&self, reach: &Reach) -> ShardsState {
        let mut state =
            ShardsState { effects_bytes: self.effects_bytes(), ..ShardsState::default() };
        for key in &reach.keys {
            let Some(session) = self.sessions.get(&self.router.owner(key.slot())) else { continue };
            state.shortage = state.shortage.max(session.shortage);
            state.keeps_no_replies |= session.keeps_no_replies;
            state.tokens_lost_ms = state.tokens_lost_ms.max(session.tokens_lost_ms);
        }
        if Flaw::FullForAll.is_planted() {
            state.shortage = self.sessions.values().find_map(|session| session.shortage);
        }
        state
    }
}

/// The replies to parts, in their order.
pub(super) fn replies(
    routes: &Routes,
    answers: &BTreeMap<u32, Answer>,
) -> Result<Vec<Reply<'static>>, Trouble> {
    let malformed = |shard| Trouble { shard, status: Status::Unavailable };
    let mut by_shard = BTreeMap::new();
    for (shard, answer) in answers.iter().filter(|(_, answer)| answer.session > 0) {
        let replies = copying(answer.replies.len(), || decode_replies(&answer.replies));
        let replies = replies.ok_or(malformed(*shard))?;
        by_shard.insert(*shard, replies.into_iter());
    }
    let reply = |route: &Option<u32>| match route {
        Some(shard) => by_shard.get_mut(shard).and_then(Iterator::next).ok_or(malformed(*shard)),
        None => {
            let all =
                by_shard.iter_mut().map(|(shard, replies)| replies.next().ok_or(malformed(*shard)));
            all.collect::<Result<_, _>>().map(Reply::Array)
        }
    };
    routes.iter().map(reply).collect()
}
