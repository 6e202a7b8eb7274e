//! Runs the members of a batch: locks what they declare, checks their watches, and runs them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::level;
use keyspace::Published;
use keyspace::across::{KeyId, Reach};
use keyspace::entry::EntryWriter;
use keyspace::slot::slot_of;
use proto::transaction::Status;
use resp::Reply;
use shard::{Home, Runner, WatchFlag};
use tokio::time::Instant;

use super::attempt::{Attempt, Order, replies};
use super::predictor::Predictor;
use super::room::ReplyLimits;
use super::scripts::{Met, Script, Stop};
use super::trouble::Trouble;
use crate::batches::{SLOW_AFTER, Seat};
use crate::router::Router;

/// With more effects than this, the remaining members wait for the next batch.
const EFFECTS_BYTES_MAX: usize = 16 << 20;

/// Threads that are kept for later batches.
const SPARE_RUNNERS_MAX: usize = 4;

/// How far a member has come.
pub(super) enum Progress {
    NotRun,
    /// It is left for another batch.
    Deferred,
    /// It is an EXEC whose watch has not held.
    Aborted,
    /// The replies to its parts.
    Planned(Vec<Reply<'static>>),
    /// Its segment has its replies.
    Ran(Vec<Published>),
}

/// A member in its batch.
pub(super) struct Place {
    pub(super) seat: Seat,
    pub(super) progress: Progress,
    pub(super) met: Met,
}

/// See the module's documentation.
pub(super) struct Members<'r> {
    pub(super) attempt: Attempt<'r>,
    pub(super) places: Vec<Place>,
}

impl<'r> Members<'r> {
    pub(super) fn new(
        router: &'r Router,
        home: u32,
        mut seats: Vec<Seat>,
        reply_limits: ReplyLimits,
    ) -> Members<'r> {
        // Any order is right. Nothing may change a watched key before its EXEC, and a planned write ends the
        // predictions for its shard.
        seats.sort_by_key(|Seat { member, .. }| {
            (member.watches.is_empty(), member.planned.is_some())
        });
        let mut attempt = Attempt::new(router, home, seats[0].member.writes);
        attempt.reply_limits = reply_limits;
        let predicts = seats.iter().any(|seat| seat.member.planned.is_none())
            && !seats[0].member.is_unpredictable
            && router.shard.group().level() >= level::INCARNATIONS;
        attempt.predictor = predicts.then(|| Arc::new(Predictor::new(home)));
        let place = |seat| Place { seat, progress: Progress::NotRun, met: Met::default() };
        Members { attempt, places: seats.into_iter().map(place).collect() }
    }

    pub(super) async fn run(&mut self) -> Result<(), Stop> {
        let (next, mut runner) = (self.open().await?, None);
        let ran = self.run_from(next, &mut runner).await;
        if let Some(runner) = runner {
            let mut spare = self.attempt.router.batches.runners.lock();
            spare.push(runner);
            spare.truncate(SPARE_RUNNERS_MAX);
        }
        ran?;
        Ok(self.attempt.verify().await?)
    }

    /// The best home: all members need it, and it has no lock after its Commit. The keys that all write are probably
    /// where most is written. Messages have to be home's, so that they are delivered before any key is unlocked.
    pub(super) fn home(&self) -> u32 {
        if self.attempt.sessions.values().any(|session| session.has_messages) {
            return self.attempt.home;
        }
        let is_common =
            |shard: &u32| self.places.iter().all(|place| place.seat.shards.contains(shard));
        let common = self.attempt.sessions.iter().filter(|(shard, _)| is_common(shard));
        let best = common
            .max_by_key(|(shard, session)| (session.effects_bytes, **shard == self.attempt.home));
        best.map_or(self.attempt.home, |(shard, _)| *shard)
    }

    async fn run_from(&mut self, mut next: usize, runner: &mut Option<Runner>) -> Result<(), Stop> {
        let (begun, has_company, router) =
            (Instant::now(), self.places.len() > 1, self.attempt.router);
        while next < self.places.len() && self.attempt.effects_bytes() <= EFFECTS_BYTES_MAX {
            let (parts, end) = planned_from(&self.places, next);
            if parts.iter().any(|parts| parts.records() > 0) {
                let replies = self.attempt.run_declared(&parts).await?;
                self.distribute(next..end, replies);
            } else if end > next {
                self.distribute(next..end, Vec::new());
            } else if runner.is_none() || begun.elapsed() < SLOW_AFTER {
                let is_first = runner.is_none();
                if is_first {
                    let spare = router.batches.runners.lock().pop();
                    *runner = spare.or_else(|| router.shard.start_runner());
                }
                let no_thread = Trouble { shard: self.attempt.home, status: Status::Unavailable };
                let (attempt, runner) = (&mut self.attempt, runner.as_mut().ok_or(no_thread)?);
                let Place { seat: Seat { member, .. }, progress, met } = &mut self.places[next];
                let script = Script { attempt, runner, member, met, index: next, has_company };
                *progress = Progress::Ran(script.run(is_first).await?);
            }
            next = end.max(next + 1);
        }
        Ok(())
    }

    /// Locks what the members declare, and checks their watches. Without any, it also runs the first planned members.
    /// Returns the index of the next one.
    async fn open(&mut self) -> Result<usize, Trouble> {
        let (router, mut reach) = (self.attempt.router, Reach::default());
        self.places.iter().for_each(|place| reach.add(&place.seat.member.reach));
        let reach = reach.sorted();
        let mut waits = self.places.iter().any(|place| place.seat.member.waits)
            || router.batches.pace.lock().locks_in_order();
        if router.locks_through_moves() {
            self.attempt.lock_through_moves(&reach, waits).await?;
            // A batch without declared keys holds no lock yet. If it did not wait, it would try again without a pause.
            waits &= self.attempt.sessions.is_empty();
        }
        let open = self.attempt.sessions.keys().copied().chain([self.attempt.home]);
        let mut orders: BTreeMap<u32, Order> =
            open.map(|shard| (shard, Order::default())).collect();
        self.attempt.order_locks(&reach, &mut orders);
        for Seat { member, shards, .. } in self.places.iter().map(|place| &place.seat) {
            for shard in shards.iter().filter(|_| member.needs_memory || member.needs_reserve) {
                orders.entry(*shard).and_modify(|Order { run, .. }| {
                    run.needs_memory |= member.needs_memory;
                    run.needs_reserve |= member.needs_reserve;
                });
            }
        }
        for (shard, order) in &mut orders {
            order.run.is_predicted = self.attempt.replica(*shard).is_some();
        }
        let watchers = self.order_watches(&mut orders);
        let (parts, end) =
            if watchers.is_empty() { planned_from(&self.places, 0) } else { Default::default() };
        let routes = self.attempt.order_parts(&parts, true, &mut orders);
        let answers = self.attempt.send(orders, waits).await;
        if !waits {
            router
                .batches
                .pace
                .lock()
                .tried(answers.as_ref().is_err_and(|it| it.status == Status::Conflict));
        }
        let answers = answers?;
        for (shard, indexes) in watchers {
            for (ordinal, index) in indexes.into_iter().enumerate() {
                if answers[&shard].watches_hold.get(ordinal) != Some(&true) {
                    self.places[index].progress = Progress::Aborted;
                }
            }
        }
        self.defer_outdated_watchers();
        self.distribute(0..end, replies(&routes, &answers)?);
        self.attempt.catch_up(&answers).await;
        Ok(end)
    }

    /// Adds the watches to their shards' orders, and returns their members.
    fn order_watches(&mut self, orders: &mut BTreeMap<u32, Order>) -> BTreeMap<u32, Vec<usize>> {
        let (router, mut watchers) = (self.attempt.router, BTreeMap::<u32, Vec<usize>>::new());
        for (index, Place { seat, progress, .. }) in self.places.iter_mut().enumerate() {
            for watch in &seat.member.watches {
                let has_keys = watch
                    .message
                    .keys
                    .iter()
                    .all(|key| router.owner(slot_of(&key.name)) == watch.shard);
                let Some(order) =
                    orders.get_mut(&watch.shard).filter(|_| has_keys && !watch.flag.is_set())
                else {
                    *progress = Progress::Aborted;
                    continue;
                };
                order.run.watches.push(watch.message.clone());
                order.flags.push(if watch.home == Home::Here {
                    watch.flag.clone()
                } else {
                    WatchFlag::broken()
                });
                watchers.entry(watch.shard).or_default().push(index);
            }
        }
        watchers
    }

    /// Leaves an EXEC for the next batch if an earlier one may change a key that it watches.
    fn defer_outdated_watchers(&mut self) {
        let (mut written, mut writes_any) = (BTreeSet::<KeyId>::new(), false);
        for Place { seat: Seat { member, .. }, progress, .. } in &mut self.places {
            if member.watches.is_empty() || !matches!(progress, Progress::NotRun) {
                continue;
            }
            let mut watched = member.watches.iter().flat_map(|watch| &watch.message.keys);
            if writes_any || watched.any(|key| written.contains(&KeyId::of(&key.name))) {
                *progress = Progress::Deferred;
            } else if member.writes {
                written.extend(&member.reach.keys);
                writes_any = member.reach.is_all || member.planned.is_none();
            }
        }
    }

    fn distribute(&mut self, members: Range<usize>, replies: Vec<Reply<'static>>) {
        let mut replies = replies.into_iter();
        for Place { seat, progress, .. } in &mut self.places[members] {
            if let (Some(planned), Progress::NotRun) = (&seat.member.planned, &progress) {
                *progress =
                    Progress::Planned(replies.by_ref().take(planned.parts.records()).collect());
            }
        }
    }
}

/// The parts of the members from `first` on that need no runner, and the index after them.
fn planned_from(places: &[Place], first: usize) -> (Vec<&EntryWriter>, usize) {
    let (mut parts, mut end) = (Vec::new(), first);
    for Place { seat, progress, .. } in &places[first..] {
        match (&seat.member.planned, progress) {
            (_, Progress::Aborted | Progress::Deferred) => {}
            (Some(planned), _) => parts.push(&planned.parts),
            (None, _) => break,
        }
        end += 1;
    }
    (parts, end)
}
