//! Forms batches of the transactions that wait.
//!
//! All members of a batch need its home, so that a home without a quorum holds up no others. While a batch runs, the
//! transactions that need its home gather for the next one. Those on contended keys and all others form batches apart,
//! and do not wait for each other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use keyspace::across::KeyId;
use parking_lot::Mutex;
use shard::{Hangups, Linger};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::backoff::Backoff;
use super::contention::{Contention, shares_key};
use super::member::{Member, Verdict};

/// Others do not wait for a batch that takes longer: it has a long script, or a shard that does not answer.
pub(crate) const SLOW_AFTER: Duration = Duration::from_millis(50);

/// The same for those that share a contended key with it. They would only wait for its locks instead, in many small
/// batches, each of which makes the others wait longer. Distances and slow disks add to it.
const CONTENDED_SLOW_AFTER: Duration = Duration::from_millis(500);

/// Members that need a runner in one batch. They run one after the other, while all their keys are locked.
const UNPLANNED_MAX: usize = 64;

/// What one shard may reply to a batch of several members.
pub(crate) const SHARED_REPLIES_BYTES_MAX: usize = 8 << 20;

/// A member with the way back to its client.
pub(crate) struct Seat {
    pub(crate) member: Member,
    pub(crate) shards: BTreeSet<u32>,
    /// When the transaction first came, which decides its place.
    begun: Instant,
    since: Instant,
    /// Its contended keys when it arrived, ascending; `None`: it joins the batches of those that have none.
    contended: Option<Vec<KeyId>>,
    client: oneshot::Sender<(Member, Verdict)>,
}

impl Seat {
    /// Those of its keys that shards had lately refused when it arrived.
    pub(crate) fn contended_keys(&self) -> &[KeyId] {
        self.contended.as_deref().unwrap_or_default()
    }

    pub(crate) fn answer(self, verdict: Verdict) {
        // An error means that the client's task has ended.
        let _ = self.client.send((self.member, verdict));
    }
}

/// Bounded, since a connection has at most one request in flight.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) state: Mutex<State>,
    pub(crate) changed: Notify,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) waiting: VecDeque<Seat>,
    /// By number.
    pub(crate) running: BTreeMap<u64, Lane>,
    pub(crate) last_number: u64,
    last_home: u32,
    pub(crate) linger: Option<Linger>,
    /// The members that the next batch lingers for.
    pub(crate) wanted: usize,
    /// The keys that several members of a batch wrote across shards, ascending, and when the last such batch began.
    hot: Option<(Vec<KeyId>, Instant)>,
    contention: Contention,
    pub(crate) backoff: Backoff,
    /// What distances and slow disks add to a batch.
    pub(crate) slack: Duration,
}

/// A batch that runs.
pub(crate) struct Lane {
    pub(crate) home: u32,
    writes: bool,
    pub(crate) since: Instant,
    /// Those of all its members.
    contended: Option<Vec<KeyId>>,
}

impl Lane {
    /// Whether a transaction waits for the end of this batch, which is one of [`State::lanes`].
    fn holds_back(&self, seat: &Seat, now: Instant) -> bool {
        let (age, needs_home) = (now - self.since, || seat.shards.contains(&self.home));
        self.writes == seat.member.writes
            && match (&self.contended, &seat.contended) {
                (Some(ours), Some(its)) if shares_key(its, ours) => true,
                (Some(_), Some(_)) | (None, None) => age < SLOW_AFTER && needs_home(),
                (Some(_), None) | (None, Some(_)) => false,
            }
    }
}

impl Queue {
    /// Whether one batch after the other locks one of these keys. A write within that shard is then faster as their
    /// member: otherwise they would take turns, each with entries of its own.
    pub(crate) fn is_hot(&self, keys: &[KeyId]) -> bool {
        let state = self.state.lock();
        state
            .hot
            .as_ref()
            .is_some_and(|(hot, since)| shares_key(keys, hot) && since.elapsed() < SLOW_AFTER)
    }

    /// Notes that a shard has refused these keys.
    pub(crate) fn note_refused(&self, keys: &[KeyId]) {
        let state = &mut *self.state.lock();
        state.contention.note(keys, Instant::now(), state.slack);
    }

    /// Runs a transaction in the next batch; `None`: the node is stopping. One that comes again goes before those that
    /// have `begun` later, or it could starve on a busy node.
    pub(crate) async fn submit(
        &self,
        member: Member,
        shards: BTreeSet<u32>,
        begun: Instant,
    ) -> Option<(Member, Verdict)> {
        let (client, verdict) = oneshot::channel();
        let is_enough = {
            let (mut state, since) = (self.state.lock(), Instant::now());
            let contended = state.contention.of(&member, since);
            let seat = Seat { shards, member, begun, since, contended, client };
            // Otherwise each of a crowd would cost a look at all who wait. The first one has set a timer.
            let is_news = state.waiting.is_empty()
                || state.wanted > 0
                || !state.lanes(since).any(|lane| lane.holds_back(&seat, since));
            let place = state.waiting.partition_point(|other| other.begun <= begun);
            state.waiting.insert(place, seat);
            is_news && state.waiting.len() >= state.wanted
        };
        if is_enough {
            self.changed.notify_one();
        }
        verdict.await.ok()
    }
}

impl State {
    /// Sends back those that have waited long: their clients may have left, which their connections check.
    pub(crate) fn return_stalled(&mut self, now: Instant) {
        let is_long = |since: Instant| now - since > Hangups::LONG_WAIT;
        let mut at = 0;
        while let Some(seat) = self.waiting.get(at).filter(|seat| is_long(seat.begun)) {
            if is_long(seat.since) {
                self.waiting.remove(at).expect("it is there").answer(Verdict::Again);
            } else {
                at += 1;
            }
        }
    }

    /// Takes the members of the next batch. `leads` says whether this node leads a shard.
    pub(crate) fn take_batch(
        &mut self,
        leads: &dyn Fn(u32) -> bool,
        bytes_max: usize,
        now: Instant,
    ) -> Option<(Lane, Vec<Seat>)> {
        let mut waiting = std::mem::take(&mut self.waiting);
        let taken = self.choose(&mut waiting, leads, bytes_max, now);
        self.waiting = waiting;
        let (lane, seats) = taken?;
        self.last_home = lane.home;
        if let Some(hot) = lane.writes.then(|| shared_keys(&seats)).filter(|hot| !hot.is_empty()) {
            self.hot = Some((hot, now));
        }
        Some((lane, seats))
    }

    /// The batches that may hold anybody back.
    fn lanes(&self, now: Instant) -> impl Iterator<Item = &Lane> {
        let age_max = CONTENDED_SLOW_AFTER + self.slack;
        self.running.values().rev().take_while(move |lane| now - lane.since < age_max)
    }

    fn choose(
        &self,
        waiting: &mut VecDeque<Seat>,
        leads: &dyn Fn(u32) -> bool,
        bytes_max: usize,
        now: Instant,
    ) -> Option<(Lane, Vec<Seat>)> {
        let lanes: Vec<&Lane> = self.lanes(now).collect();
        let is_free = |seat: &Seat| {
            !lanes.iter().any(|lane| lane.holds_back(seat, now))
                && !self.backoff.holds_back(&seat.member.reach.keys, now)
        };
        let first = waiting.iter().find(|seat| is_free(seat))?;
        let (writes, is_contended) = (first.member.writes, first.contended.is_some());
        let fits = |seat: &Seat, home: u32| {
            (seat.member.writes, seat.contended.is_some()) == (writes, is_contended)
                && seat.shards.contains(&home)
                && is_free(seat)
        };
        // Home has no lock after its Commit, so the shard of a key that all of them need is the best.
        let rank = |home: &u32| {
            (
                waiting.iter().filter(|seat| fits(seat, *home)).count(),
                *home == self.last_home,
                leads(*home),
            )
        };
        let home = first.shards.iter().copied().max_by_key(rank)?;
        let (mut seats, mut bytes, mut unplanned) = (Vec::<Seat>::new(), 0, 0);
        let mut reply_bytes = 0;
        for seat in std::mem::take(waiting) {
            let member = &seat.member;
            // A member that locks whole shards needs all of them, and would make the others need them too.
            let is_apart = |other: &Member| {
                other.is_alone
                    || member.is_alone
                    || other.reach.is_all != member.reach.is_all
                    || other.is_unpredictable != member.is_unpredictable
            };
            let joins = seats.first().is_none_or(|first| {
                !is_apart(&first.member)
                    && bytes + member.bytes() <= bytes_max
                    && reply_bytes + member.expected_reply_bytes() <= SHARED_REPLIES_BYTES_MAX
                    && unplanned < UNPLANNED_MAX
            });
            if joins && fits(&seat, home) {
                bytes += member.bytes();
                reply_bytes += member.expected_reply_bytes();
                unplanned += usize::from(member.planned.is_none());
                seats.push(seat);
            } else {
                waiting.push_back(seat);
            }
        }
        let contended = seats.iter().flat_map(|seat| seat.contended.iter().flatten()).copied();
        let contended = is_contended.then(|| BTreeSet::from_iter(contended).into_iter().collect());
        Some((Lane { home, writes, since: now, contended }, seats))
    }
}

/// The keys that several members need, of those members that need several shards.
fn shared_keys(seats: &[Seat]) -> Vec<KeyId> {
    let across = seats.iter().filter(|seat| seat.shards.len() > 1);
    let mut keys: Vec<KeyId> = across.flat_map(|seat| &seat.member.reach.keys).copied().collect();
    keys.sort_unstable();
    keys.chunk_by(KeyId::eq).filter(|same| same.len() > 1).map(|same| same[0]).collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_transaction_that_comes_again_keeps_its_place() {
        let (queue, start) = (Queue::default(), Instant::now());
        let submit = |shard: u32, begun| {
            let member = Member::new(Box::default(), &[]);
            assert!(queue.submit(member, [shard].into(), begun).now_or_never().is_none());
        };
        let later = start + Duration::from_nanos(1);
        submit(1, later);
        submit(2, later);
        submit(0, start);
        let state = &mut *queue.state.lock();
        let (first, _) = state.take_batch(&|_| true, usize::MAX, later).expect("three wait");
        assert_eq!(first.home, 0);

        let now = Instant::now() + 2 * Hangups::LONG_WAIT;
        state.waiting[0].since = now;
        state.return_stalled(now);
        let left: Vec<_> = state.waiting.iter().flat_map(|seat| &seat.shards).collect();
        assert_eq!(left, [&1]);
    }
}
