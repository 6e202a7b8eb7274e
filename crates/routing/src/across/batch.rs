//! Runs one batch: locks what its members declare, runs them in order, commits, and answers them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::random::random_u64;
use futures::future::{join, join_all};
use keyspace::across::{Reach, ShardsState};
use keyspace::entry::EntryWriter;
use keyspace::script::Published;
use keyspace::{Clock, OUT_OF_MEMORY};
use metrics::stats::count;
use proto::transaction::Status;
use resp::{Reply, Value};
use shard::{Home, Outcome, Ran, Runner, RunnerEvent, Segment, TaskReplySink, WatchFlag};
use tokio::time::{Instant, timeout};

use super::attempt::{Attempt, Failure, Order};
use super::commit::{self, Decision};
use super::queue::Running;
use super::{TOO_MANY_BYTES, TOO_MANY_KEYS};
use crate::coordinator::{Member, Seat, Verdict};
use crate::router::Router;

/// With more effects than this, the remaining members wait for the next batch.
const EFFECTS_BYTES_MAX: usize = 16 << 20;

/// Threads that are kept for later batches.
const SPARE_RUNNERS_MAX: usize = 4;

/// A script that has not called anything for this long can be killed.
const LONG_SCRIPT: Duration = Duration::from_millis(100);

/// How far a member has come.
enum Progress {
    /// It is left for another batch.
    NotRun,
    /// It is an EXEC whose watch has not held.
    Aborted,
    /// The replies to its parts.
    Planned(Vec<Reply<'static>>),
    /// Its segment has its replies.
    Ran(Vec<Published>),
}

/// Why a batch is aborted.
enum Stop {
    Shard(Failure),
    /// The member with this index ends it, and gets this verdict.
    Member(usize, Verdict),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Shard(failure)
    }
}

struct Batch<'r> {
    attempt: Attempt<'r>,
    seats: Vec<Seat>,
    progress: Vec<Progress>,
    /// With whether it has begun this batch.
    runner: Option<(Runner, bool)>,
}

pub(super) async fn run(router: &Router, home: u32, seats: Vec<Seat>, running: Running) {
    let attempt = Attempt::new(router, home, seats[0].member.writes);
    let (pulse, id, stats) = (attempt.pulse.clone(), attempt.id, &router.metrics.transactions);
    let progress = seats.iter().map(|_| Progress::NotRun).collect();
    let mut batch = Batch { attempt, seats, progress, runner: None };
    let prepared = tokio::select! {
        biased;
        prepared = async {
            batch.run_members().await?;
            Ok(commit::prepare(&mut batch.attempt).await?)
        } => prepared,
        never = pulse.beat(router, id) => match never {},
    };
    let Batch { mut attempt, mut seats, mut progress, runner } = batch;
    if let Some((runner, _)) = runner {
        let mut spare = router.coordinator.runners.lock();
        spare.push(runner);
        spare.truncate(SPARE_RUNNERS_MAX);
    }
    let is_awaited = seats.iter().any(|seat| seat.member.awaits_outcome);
    let mut decision = match prepared {
        Ok(prepared) => {
            commit::decide(&mut attempt, prepared, is_awaited).await.map_err(Stop::Shard)
        }
        Err(stop) => Err(stop),
    };
    let mut running = Some(running);
    if is_awaited && let Ok(Decision::Unknown(doubt)) = decision {
        // However long this takes, it holds up neither other batches nor other members.
        drop(running.take());
        (seats, progress) = keep_awaiting(seats, progress);
        decision = commit::await_outcome(&mut attempt, doubt).await.map_err(Stop::Shard);
    }
    match decision {
        Ok(Decision::Committed(committed)) => {
            count(&stats.batches, 1);
            // Commands that look at a replica, such as INFO, expect an empty database after FLUSHALL.
            let awaits_finish = seats[0].member.reach.is_all;
            let mut finish = Box::pin(commit::finish(&attempt, committed));
            let is_finished = futures::poll!(&mut finish).is_ready();
            let is_finished =
                is_finished || (awaits_finish && timeout(LONG_SCRIPT, &mut finish).await.is_ok());
            seats
                .into_iter()
                .zip(progress)
                .for_each(|(seat, progress)| answer(router, seat, progress));
            drop(running);
            if !is_finished {
                finish.await;
            }
        }
        Ok(Decision::Unknown(_)) => {
            seats.into_iter().for_each(|seat| seat.answer(Verdict::Unknown))
        }
        Err(stop) => {
            count(&stats.aborted_batches, 1);
            // The steps go out first, so that the next attempt does not meet this one's sessions.
            join(attempt.abort(), async move {
                answer_aborted(seats, &stop);
                drop(running);
            })
            .await;
        }
    }
}

/// Answers the members that do not wait for an unknown outcome, and returns the others.
fn keep_awaiting(seats: Vec<Seat>, progress: Vec<Progress>) -> (Vec<Seat>, Vec<Progress>) {
    let (awaiting, others): (Vec<_>, Vec<_>) =
        seats.into_iter().zip(progress).partition(|(seat, _)| seat.member.awaits_outcome);
    others.into_iter().for_each(|(seat, _)| seat.answer(Verdict::Unknown));
    awaiting.into_iter().unzip()
}

fn answer(router: &Router, mut seat: Seat, progress: Progress) {
    let Member { segment, planned, .. } = &mut seat.member;
    let segment = segment.as_mut().expect("its runner has returned it");
    match progress {
        Progress::NotRun => return seat.answer(Verdict::Again),
        Progress::Aborted => segment.abort(),
        Progress::Planned(replies) => {
            let planned = planned.as_ref().expect("it has the replies to its parts");
            segment.response.clear_replies();
            planned.answer(segment, replies, router.next_batch_id().number, &router.metrics);
        }
        Progress::Ran(published) => {
            let server = router.shard.script_server();
            published
                .iter()
                .for_each(|message| server.into_iter().for_each(|server| server.publish(message)));
        }
    }
    segment.response.outcome = Outcome::Done;
    seat.answer(Verdict::Executed);
}

fn answer_aborted(seats: Vec<Seat>, stop: &Stop) {
    let is_alone = seats.len() == 1;
    let is_known = |shard: &u32| seats.iter().any(|seat| seat.shards.contains(shard));
    let is_declared = matches!(stop, Stop::Shard(failure) if is_known(&failure.shard));
    for (index, mut seat) in seats.into_iter().enumerate() {
        let member = &mut seat.member;
        let verdict = match *stop {
            Stop::Member(cause, ref verdict) if cause == index => verdict.clone(),
            Stop::Member(..) => {
                member.is_alone = true;
                Verdict::Again
            }
            Stop::Shard(Failure { shard, status }) => {
                let is_involved =
                    seat.shards.contains(&shard) || (!is_declared && member.planned.is_none());
                match status {
                    Status::TooLarge if is_alone => Verdict::Refused(Reply::error(TOO_MANY_BYTES)),
                    Status::Full if is_involved && member.needs_memory => {
                        Verdict::Refused(OUT_OF_MEMORY)
                    }
                    Status::Conflict | Status::TooLarge | Status::Full => {
                        member.waits |= status == Status::Conflict;
                        member.is_alone |= status != Status::Conflict;
                        Verdict::Again
                    }
                    _ if is_involved => Verdict::Troubled(shard, status),
                    _ => Verdict::Again,
                }
            }
        };
        seat.answer(verdict);
    }
}

impl Batch<'_> {
    async fn run_members(&mut self) -> Result<(), Stop> {
        let mut next = self.open().await?;
        while next < self.seats.len() && self.attempt.effects_bytes() <= EFFECTS_BYTES_MAX {
            let (parts, end) = self.planned_from(next);
            if end > next {
                let replies = self.attempt.run(&parts, true).await?;
                self.distribute(next..end, replies);
                next = end;
            } else {
                self.run_unplanned(next).await?;
                next += 1;
            }
        }
        Ok(())
    }

    /// Locks what the members declare, and checks their watches. Without any, it also runs the first planned members.
    /// Returns the index of the next one.
    async fn open(&mut self) -> Result<usize, Failure> {
        let (router, mut reach) = (self.attempt.router, Reach::default());
        let mut orders = BTreeMap::from([(self.attempt.home, Order::default())]);
        self.seats.iter().for_each(|seat| reach.add(&seat.member.reach));
        self.attempt.order_locks(&reach.sorted(), &mut orders);
        let mut watchers: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for (index, Seat { member, shards, .. }) in self.seats.iter().enumerate() {
            for shard in shards.iter().filter(|_| member.needs_memory) {
                orders.entry(*shard).and_modify(|order| order.run.needs_memory = true);
            }
            for watch in &member.watches {
                let has_keys = watch
                    .message
                    .keys
                    .iter()
                    .all(|key| router.owner(keyspace::slot::slot_of(&key.name)) == watch.shard);
                let Some(order) =
                    orders.get_mut(&watch.shard).filter(|_| has_keys && !watch.flag.is_set())
                else {
                    self.progress[index] = Progress::Aborted;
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
        let (parts, end) =
            if watchers.is_empty() { self.planned_from(0) } else { Default::default() };
        let routes = self.attempt.order_parts(&parts, true, &mut orders);
        let waits = self.seats.iter().any(|seat| seat.member.waits);
        let answers = self.attempt.send(orders, waits).await?;
        for (shard, indexes) in watchers {
            for (ordinal, index) in indexes.into_iter().enumerate() {
                if answers[&shard].watches_hold.get(ordinal) != Some(&true) {
                    self.progress[index] = Progress::Aborted;
                }
            }
        }
        self.distribute(0..end, self.attempt.replies(&routes, &answers)?);
        Ok(end)
    }

    /// The parts of the members from `first` on that need no runner, and the index after them.
    fn planned_from(&self, first: usize) -> (EntryWriter, usize) {
        let (mut parts, mut end) = (EntryWriter::default(), first);
        for (seat, progress) in self.seats.iter().zip(&self.progress).skip(first) {
            match (&seat.member.planned, progress) {
                (_, Progress::Aborted) => {}
                (Some(planned), _) => parts.append(&planned.parts),
                (None, _) => break,
            }
            end += 1;
        }
        (parts, end)
    }

    fn distribute(&mut self, members: std::ops::Range<usize>, replies: Vec<Reply<'static>>) {
        let mut replies = replies.into_iter();
        for index in members {
            if let (Some(planned), Progress::NotRun) =
                (&self.seats[index].member.planned, &self.progress[index])
            {
                self.progress[index] =
                    Progress::Planned(replies.by_ref().take(planned.parts.records()).collect());
            }
        }
    }

    async fn run_unplanned(&mut self, index: usize) -> Result<(), Stop> {
        let (attempt, member) = (&mut self.attempt, &mut self.seats[index].member);
        let router = attempt.router;
        let mut state = attempt.state_of(&member.reach);
        if state.is_full && member.writes && member.is_pipeline() {
            // It then runs command by command, each under the limits of its own shards.
            return Err(Stop::Member(index, Verdict::Refused(OUT_OF_MEMORY)));
        }
        if self.runner.is_none() {
            let spare = router.coordinator.runners.lock().pop();
            self.runner =
                spare.or_else(|| router.shard.start_runner()).map(|runner| (runner, false));
        }
        let (runner, has_begun) = self
            .runner
            .as_mut()
            .ok_or(Failure { shard: attempt.home, status: Status::Unavailable })?;
        let clock = (!std::mem::replace(has_begun, true))
            .then(|| Clock { now_ms: attempt.now_ms, seed: random_u64() });
        let keys_max = (attempt.key_count() + router.settings.transaction_keys_max())
            .saturating_sub(member.reach.keys.len());
        let segment = member.segment.take().expect("no runner has it");
        runner.begin(segment, clock, router.settings.transaction_bytes_max(), state);
        let mut stop = None;
        let ran = loop {
            let result = match next_event(runner, attempt).await {
                RunnerEvent::Ended(segment, ran) => {
                    member.segment = Some(segment);
                    break ran;
                }
                _ if attempt.pulse.failure.lock().is_some() => None,
                RunnerEvent::FindScript(sha) => Some(find_script(router, &sha).await),
                RunnerEvent::Run(_) if attempt.key_count() > keys_max => None,
                RunnerEvent::Run(parts) => {
                    Some(run_parts(attempt, member, &parts, &mut state).await)
                }
            };
            runner.answer(
                result.and_then(|result| result.map_err(|failure| stop = Some(failure)).ok()),
                state,
            );
        };
        let stop = stop.or(attempt.pulse.failure.lock().take());
        match (ran, stop) {
            _ if attempt.key_count() > keys_max => {
                Err(Stop::Member(index, Verdict::Refused(Reply::error(TOO_MANY_KEYS))))
            }
            (Ran::TooLarge, _) => {
                Err(Stop::Member(index, Verdict::Refused(Reply::error(TOO_MANY_BYTES))))
            }
            (_, Some(failure)) if failure.status != Status::Killed => {
                self.seats[index].shards.insert(failure.shard);
                Err(failure.into())
            }
            (Ran::OutOfMemory, _) => Err(Stop::Member(index, Verdict::Refused(OUT_OF_MEMORY))),
            (Ran::Stopped(killed), _) => Err(Stop::Member(index, Verdict::Killed(killed))),
            (Ran::Whole(published), _) => {
                self.progress[index] = Progress::Ran(published);
                Ok(())
            }
        }
    }
}

/// Runs the next parts of a member, and updates what its runner knows of the shards.
async fn run_parts(
    attempt: &mut Attempt<'_>,
    member: &mut Member,
    parts: &EntryWriter,
    state: &mut ShardsState,
) -> Result<Vec<Reply<'static>>, Failure> {
    let mut replies = attempt.run(parts, false).await;
    let met = Reach::of_records(parts.reader());
    let of_parts = attempt.state_of(&met);
    if of_parts.is_full && !state.is_full && member.writes {
        // `maxmemory` stops a script only before its first write, so it has to begin again.
        replies = replies.and(Err(Failure { shard: attempt.home, status: Status::Conflict }));
    }
    *state = ShardsState { is_full: state.is_full, ..of_parts };
    replies.inspect_err(|failure| {
        if matches!(failure.status, Status::Conflict | Status::InDoubt) {
            member.learn(&met);
        }
    })
}

/// Waits for a runner. Kills its script if a client asks for that, or a session has ended.
async fn next_event(runner: &mut Runner, attempt: &Attempt<'_>) -> RunnerEvent {
    loop {
        *attempt.pulse.runs_function.lock() = runner.runs_function();
        if attempt.pulse.failure.lock().is_some() {
            runner.kill();
        }
        if let Ok(event) = timeout(LONG_SCRIPT, runner.next()).await {
            return event;
        }
    }
}

/// The text of a script that any shard has, or null.
async fn find_script(router: &Router, sha: &[u8]) -> Result<Vec<Reply<'static>>, Failure> {
    let ask = async |shard| {
        let mut segment = Box::<Segment>::default();
        segment.request.read(0, &[b"ringfort.script-text", sha], false);
        // One attempt, since the batch holds locks. Without the script, the client sends its text.
        router
            .route(&TaskReplySink, shard, segment, &mut Instant::now())
            .await
            .response
            .first_reply()
    };
    let text = join_all(router.shards_with_slots().into_iter().map(ask))
        .await
        .into_iter()
        .find_map(|reply| match reply {
            Some(Value::Bulk(text)) => Some(Reply::Bulk(Vec::from(text).into())),
            _ => None,
        });
    Ok(vec![text.unwrap_or(Reply::Null)])
}
