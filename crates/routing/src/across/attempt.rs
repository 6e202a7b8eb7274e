//! A batch's sessions at the shards: opens them, locks keys as they are met, and carries parts there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use keyspace::across::{KeyId, Reach, ShardsState, decode_replies};
use keyspace::entry::EntryWriter;
use keyspace::slot::SLOTS;
use parking_lot::Mutex;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Finish, Id, KeepAlive, Mode, Run, Status, Step};
use raft::Level;
use resp::Reply;
use shard::{Flaw, WatchFlag};

use super::steps::step;
use crate::router::Router;

/// A session ends after five of these without a step.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(200);

/// Why an attempt cannot go on.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) shard: u32,
    pub(super) status: Status,
}

/// What a shard has locked for the batch.
#[derive(Default)]
pub(super) struct Session {
    /// 0: the shard has no slots.
    pub(super) number: u64,
    pub(super) effects_bytes: usize,
    pub(super) level: Level,
    /// As when the session was opened, so that nothing is refused in the middle of a transaction.
    is_full: bool,
    keeps_no_replies: bool,
    tokens_lost_ms: u64,
    keys: BTreeSet<KeyId>,
    /// How many slots it has locked as a whole.
    slots: Option<u32>,
}

/// What a shard is asked to do next.
#[derive(Default)]
pub(super) struct Order {
    pub(super) run: Run,
    pub(super) flags: Vec<Arc<WatchFlag>>,
    commands: EntryWriter,
}

/// Where the replies to some parts come from; `None`: from every shard.
pub(super) type Routes = Vec<Option<u32>>;

/// What the task that keeps the sessions alive shares with the attempt.
#[derive(Default)]
pub(super) struct Pulse {
    /// The sessions' numbers, by shard.
    sessions: Mutex<BTreeMap<u32, u64>>,
    /// Whether a function runs rather than a script; `None`: neither does.
    pub(super) runs_function: Mutex<Option<bool>>,
    /// Set when a shard has ended its session, or a client has killed the script.
    pub(super) failure: Mutex<Option<Failure>>,
}

/// See the module's documentation.
pub(super) struct Attempt<'r> {
    pub(super) router: &'r Router,
    pub(super) id: Id,
    pub(super) home: u32,
    mode: Mode,
    pub(super) sessions: BTreeMap<u32, Session>,
    /// Every shard that was sent a step, and so may have a session.
    pub(super) asked: BTreeSet<u32>,
    /// The latest time that a shard has told.
    pub(super) now_ms: u64,
    pub(super) pulse: Arc<Pulse>,
}

impl<'r> Attempt<'r> {
    pub(super) fn new(router: &'r Router, home: u32, writes: bool) -> Attempt<'r> {
        Attempt {
            router,
            id: router.next_batch_id(),
            home,
            mode: if writes { Mode::Exclusive } else { Mode::Shared },
            sessions: BTreeMap::new(),
            asked: BTreeSet::new(),
            now_ms: 0,
            pulse: Arc::default(),
        }
    }

    /// Orders the locks that are missing for `reach`.
    pub(super) fn order_locks(&self, reach: &Reach, orders: &mut BTreeMap<u32, Order>) {
        if reach.is_all {
            for shard in self.router.shards_with_slots() {
                let is_locked =
                    self.sessions.get(&shard).is_some_and(|session| session.slots.is_some());
                orders.entry(shard).or_default().run.locks_all |= !is_locked;
            }
        }
        for key in &reach.keys {
            let shard = self.router.owner(key.slot());
            let has = |session: &Session| {
                session.keys.contains(key) || (session.slots.is_some() && session.number > 0)
            };
            if !self.sessions.get(&shard).is_some_and(has) {
                orders.entry(shard).or_default().run.keys.push(key.0);
            }
        }
    }

    /// Orders parts, each from its shard. With `are_declared`, their locks have been ordered.
    pub(super) fn order_parts(
        &self,
        parts: &EntryWriter,
        are_declared: bool,
        orders: &mut BTreeMap<u32, Order>,
    ) -> Routes {
        let (mut records, mut args) = (parts.reader(), resp::ArgVec::new());
        let (mut routes, mut reach) = (Vec::with_capacity(parts.records()), Reach::default());
        while let Some(db) = records.next_command(&mut args) {
            reach.keys.clear();
            reach.is_all = false;
            reach.add_command(&args);
            if !are_declared {
                self.order_locks(&reach, orders);
            }
            let route = (!reach.is_all)
                .then(|| reach.keys.first().map_or(self.home, |key| self.router.owner(key.slot())));
            match route {
                Some(shard) => orders.entry(shard).or_default().commands.command(db, &args),
                None => {
                    for shard in self.router.shards_with_slots() {
                        orders.entry(shard).or_default().commands.command(db, &args);
                    }
                }
            }
            routes.push(route);
        }
        routes
    }

    /// Carries orders out: all at once or, if the batch `waits` for locks, in the order of the shards.
    pub(super) async fn send(
        &mut self,
        orders: BTreeMap<u32, Order>,
        waits: bool,
    ) -> Result<BTreeMap<u32, Answer>, Failure> {
        let locks_all = orders.values().any(|order| order.run.locks_all);
        let (mut orders, mut answers) = (orders.into_iter().peekable(), BTreeMap::new());
        while orders.peek().is_some() {
            let round: Vec<_> = orders.by_ref().take(if waits { 1 } else { usize::MAX }).collect();
            self.asked.extend(round.iter().map(|(shard, _)| *shard));
            let sent = round.into_iter().map(|(shard, order)| self.send_order(shard, order, waits));
            let mut failure: Option<Failure> = None;
            for (shard, run, answer) in join_all(sent).await {
                if answer.status() == Status::Done {
                    self.note(shard, run, &answer);
                    answers.insert(shard, answer);
                } else if failure.as_ref().is_none_or(|failure| failure.status == Status::Conflict)
                {
                    failure = Some(Failure { shard, status: answer.status() });
                }
            }
            failure.map_or(Ok(()), Err)?;
        }
        let slots: u32 = self.sessions.values().filter_map(|session| session.slots).sum();
        match locks_all && slots != u32::from(SLOTS) {
            true => Err(Failure { shard: self.home, status: Status::Moved }),
            false => Ok(answers),
        }
    }

    /// Returns what it asked to lock, with the answer.
    async fn send_order(
        &self,
        shard: u32,
        order: Order,
        waits: bool,
    ) -> (u32, (Vec<u64>, bool), Answer) {
        let locks = (order.run.keys.clone(), order.run.locks_all);
        let number = self.sessions.get(&shard).map(|session| session.number);
        if number == Some(0) && locks.0.is_empty() {
            return (
                shard,
                (Vec::new(), false),
                Answer { status: Status::Done.into(), ..Answer::default() },
            );
        }
        let run = Run {
            mode: self.mode.into(),
            waits,
            commands: order.commands.raw().to_vec().into(),
            ..order.run
        };
        let step = Step { session: number.unwrap_or(0), ..step(self.id, Action::Run(run)) };
        let answer = self.router.send_step(shard, step, order.flags).await;
        if answer.session > 0 {
            self.pulse.sessions.lock().insert(shard, answer.session);
        }
        (shard, locks, answer)
    }

    fn note(&mut self, shard: u32, (keys, locks_all): (Vec<u64>, bool), answer: &Answer) {
        let session = self.sessions.entry(shard).or_default();
        if session.number == 0 {
            (session.is_full, session.level) = (answer.is_full, answer.level);
        }
        session.number = answer.session;
        session.keys.extend(keys.into_iter().map(KeyId));
        if locks_all {
            session.slots = Some(answer.slots);
        }
        session.effects_bytes = usize::try_from(answer.effects_bytes).unwrap_or(usize::MAX);
        session.keeps_no_replies = answer.keeps_no_replies;
        session.tokens_lost_ms = answer.tokens_lost_ms;
        self.now_ms = self.now_ms.max(answer.now_ms);
    }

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
            state.is_full |= session.is_full;
            state.keeps_no_replies |= session.keeps_no_replies;
            state.tokens_lost_ms = state.tokens_lost_ms.max(session.tokens_lost_ms);
        }
        if Flaw::FullForAll.is_planted() {
            state.is_full = self.sessions.values().any(|session| session.is_full);
        }
        state
    }

    /// Runs parts, and returns their replies.
    pub(super) async fn run(
        &mut self,
        parts: &EntryWriter,
        are_declared: bool,
    ) -> Result<Vec<Reply<'static>>, Failure> {
        let mut orders = BTreeMap::new();
        let routes = self.order_parts(parts, are_declared, &mut orders);
        let answers = self.send(orders, false).await?;
        self.replies(&routes, &answers)
    }

    /// The replies to parts, in their order.
    pub(super) fn replies(
        &self,
        routes: &Routes,
        answers: &BTreeMap<u32, Answer>,
    ) -> Result<Vec<Reply<'static>>, Failure> {
        let malformed = |shard| Failure { shard, status: Status::Unavailable };
        let mut by_shard = BTreeMap::new();
        for (shard, answer) in answers.iter().filter(|(_, answer)| answer.session > 0) {
            by_shard.insert(
                *shard,
                decode_replies(&answer.replies).ok_or(malformed(*shard))?.into_iter(),
            );
        }
        let reply = |route: &Option<u32>| match route {
            Some(shard) => {
                by_shard.get_mut(shard).and_then(Iterator::next).ok_or(malformed(*shard))
            }
            None => {
                let all = by_shard
                    .iter_mut()
                    .map(|(shard, replies)| replies.next().ok_or(malformed(*shard)));
                all.collect::<Result<_, _>>().map(Reply::Array)
            }
        };
        routes.iter().map(reply).collect()
    }

    /// How many keys it has locked.
    pub(super) fn key_count(&self) -> usize {
        self.sessions.values().map(|session| session.keys.len()).sum()
    }

    /// Sends a step that ends a session or a prepared batch.
    pub(super) async fn end(&self, shard: u32, action: Action) -> Answer {
        let session = self.sessions.get(&shard).map_or(0, |session| session.number);
        let step = Step { session, not_before_ms: self.now_ms, ..step(self.id, action) };
        self.router.send_step(shard, step, Vec::new()).await
    }

    /// Frees everything. Only if its Commit was not sent, or is certain not to be applied.
    pub(super) async fn abort(&self) {
        join_all(
            self.asked
                .iter()
                .map(|shard| self.end(*shard, Action::Finish(Finish { is_committed: false }))),
        )
        .await;
    }
}

impl Pulse {
    /// Keeps the sessions open until it is dropped.
    pub(super) async fn beat(&self, router: &Router, id: Id) -> std::convert::Infallible {
        use futures::StreamExt;
        let mut sent = futures::stream::FuturesUnordered::new();
        let mut ticks = tokio::time::interval_at(
            tokio::time::Instant::now() + KEEPALIVE_INTERVAL,
            KEEPALIVE_INTERVAL,
        );
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // A shard that does not answer must not cost the others their keepalives.
            tokio::select! {
                biased;
                Some(answered) = sent.next() => {
                    if let (shard, status @ (Status::Killed | Status::Unavailable)) = answered {
                        self.failure.lock().get_or_insert(Failure { shard, status });
                    }
                }
                _ = ticks.tick() => {
                    let runs = *self.runs_function.lock();
                    let keep_alive = KeepAlive { runs_script: runs == Some(false), runs_function: runs == Some(true) };
                    sent.extend(self.sessions.lock().clone().into_iter().map(|(shard, session)| async move {
                        let step = Step { session, ..step(id, Action::KeepAlive(keep_alive)) };
                        (shard, router.send_step(shard, step, Vec::new()).await.status())
                    }));
                }
            }
        }
    }
}

/// Whether one shard would lock its part of `reach` now. Holds nothing afterwards.
pub(super) async fn probe(router: &Router, shard: u32, reach: &Reach) -> Status {
    let (mut attempt, mut orders) = (Attempt::new(router, shard, false), BTreeMap::new());
    attempt.order_locks(reach, &mut orders);
    let Some(order) = orders.remove(&shard).or_else(|| reach.keys.is_empty().then(Order::default))
    else {
        return Status::Done;
    };
    attempt.asked.insert(shard);
    let (.., answer) = attempt.send_order(shard, order, false).await;
    if answer.session > 0 {
        attempt.abort().await;
    }
    match answer.status() {
        Status::Conflict => Status::Done,
        Status::Moved if reach.keys.is_empty() => Status::Done,
        status => status,
    }
}
