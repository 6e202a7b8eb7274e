//! Forms batches of the transactions that wait.
//!
//! All members of a batch need its home, so that a home without a quorum holds up no others. While a batch runs, the
//! transactions that need its home gather for the next one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shard::{Hangups, Linger};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use super::batch;
use super::member::{Member, Verdict};
use crate::router::Router;

/// Batches that run at once. Each may have a thread.
const RUNNING_MAX: usize = 16;

/// Others do not wait for a batch that takes longer: it has a long script, or a shard that does not answer.
const SLOW_AFTER: Duration = Duration::from_millis(50);

/// Members that need a runner in one batch. They run one after the other, while all their keys are locked.
const UNPLANNED_MAX: usize = 64;

/// A member with the way back to its client.
pub(super) struct Seat {
    pub(super) member: Member,
    pub(super) shards: BTreeSet<u32>,
    since: Instant,
    client: oneshot::Sender<(Member, Verdict)>,
}

impl Seat {
    pub(super) fn answer(self, verdict: Verdict) {
        // An error means that the client's task has ended.
        let _ = self.client.send((self.member, verdict));
    }
}

/// Bounded, since a connection has at most one request in flight.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Seat>,
    /// By number.
    running: BTreeMap<u64, Lane>,
    last_number: u64,
    last_home: u32,
    linger: Option<Linger>,
    /// The members that the next batch lingers for.
    wanted: usize,
}

#[derive(Clone, Copy)]
struct Lane {
    home: u32,
    writes: bool,
    since: Instant,
}

/// A batch's place among those that run, until this is dropped.
pub(super) struct Running {
    router: Arc<Router>,
    number: u64,
    members: usize,
}

impl Drop for Running {
    fn drop(&mut self) {
        let queue = &self.router.coordinator.queue;
        let (mut state, now) = (queue.state.lock(), Instant::now());
        let (lane, waiting) = (state.running.remove(&self.number), state.waiting.len());
        if let Some(lane) = lane {
            state.linger.get_or_insert(Linger::new(now)).completed(
                self.members,
                waiting,
                now - lane.since,
                now,
            );
        }
        queue.changed.notify_one();
    }
}

impl Queue {
    /// Runs a transaction in the next batch; `None`: the node is stopping.
    pub(super) async fn submit(
        &self,
        router: &Router,
        member: Member,
    ) -> Option<(Member, Verdict)> {
        let (client, verdict) = oneshot::channel();
        let seat = Seat { shards: member.shards(router), member, since: Instant::now(), client };
        let is_enough = {
            let mut state = self.state.lock();
            state.waiting.push_back(seat);
            state.waiting.len() >= state.wanted
        };
        if is_enough {
            self.changed.notify_one();
        }
        verdict.await.ok()
    }
}

/// Starts batches for as long as the node lives.
pub(super) async fn run(router: Arc<Router>) {
    let queue = &router.coordinator.queue;
    loop {
        let next_check = start_batches(&router, &mut queue.state.lock());
        tokio::select! {
            biased;
            () = queue.changed.notified() => {}
            () = sleep_until(next_check.unwrap_or_else(Instant::now)), if next_check.is_some() => {}
        }
    }
}

/// Returns when to look again, if nothing changes before.
fn start_batches(router: &Arc<Router>, state: &mut State) -> Option<Instant> {
    let now = Instant::now();
    // After a stall their clients may have left, which their connections check.
    while let Some(old) = state.waiting.pop_front_if(|seat| now - seat.since > Hangups::LONG_WAIT) {
        old.answer(Verdict::Again);
    }
    let linger = state.linger.get_or_insert(Linger::new(now));
    state.wanted = linger.wanted(state.waiting.len(), now);
    if state.wanted > 0 {
        return Some(linger.until);
    }
    while state.running.len() < RUNNING_MAX
        && let Some((lane, seats)) = state.take_batch(router, now)
    {
        state.last_number += 1;
        state.running.insert(state.last_number, lane);
        let running =
            Running { router: router.clone(), number: state.last_number, members: seats.len() };
        let router = router.clone();
        tokio::spawn(async move { batch::run(&router, lane.home, seats, running).await });
    }
    (!state.waiting.is_empty()).then_some(now + SLOW_AFTER)
}

impl State {
    fn take_batch(&mut self, router: &Router, now: Instant) -> Option<(Lane, Vec<Seat>)> {
        let lanes: Vec<Lane> =
            self.running.values().filter(|lane| now - lane.since < SLOW_AFTER).copied().collect();
        let is_free = |seat: &Seat| {
            !lanes
                .iter()
                .any(|lane| lane.writes == seat.member.writes && seat.shards.contains(&lane.home))
        };
        let first = self.waiting.iter().find(|seat| is_free(seat))?;
        let writes = first.member.writes;
        let fits = |seat: &Seat, home: u32| {
            seat.member.writes == writes && seat.shards.contains(&home) && is_free(seat)
        };
        // Home has no lock after its Commit, so the shard of a key that all of them need is the best.
        let rank = |home: &u32| {
            (
                self.waiting.iter().filter(|seat| fits(seat, *home)).count(),
                *home == self.last_home,
                router.leads(*home),
            )
        };
        let home = first.shards.iter().copied().max_by_key(rank)?;
        self.last_home = home;
        let (mut seats, mut bytes, mut unplanned) = (Vec::<Seat>::new(), 0, 0);
        for seat in std::mem::take(&mut self.waiting) {
            let member = &seat.member;
            // A member that locks whole shards needs all of them, and would make the others need them too.
            let is_apart = |other: &Member| {
                other.is_alone || member.is_alone || other.reach.is_all != member.reach.is_all
            };
            let joins = seats.first().is_none_or(|first| {
                !is_apart(&first.member)
                    && bytes + member.bytes() <= router.settings.batch_bytes_max()
                    && unplanned < UNPLANNED_MAX
                    && (member.watches.is_empty()
                        || !seats.iter().any(|earlier| earlier.member.may_break(member)))
            });
            if joins && fits(&seat, home) {
                bytes += member.bytes();
                unplanned += usize::from(member.planned.is_none());
                seats.push(seat);
            } else {
                self.waiting.push_back(seat);
            }
        }
        Some((Lane { home, writes, since: now }, seats))
    }
}
