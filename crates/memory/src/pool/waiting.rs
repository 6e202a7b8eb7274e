//! Waiting for a reservation, in a [queue](super::queue) with those of a similar size.
//!
//! It is refused if it could never fit, if only others that wait have the memory it needs, or if the accounts have
//! stood still for [`SILENCE_MAX`] and the process does not have the memory. If the process is just larger than usual,
//! it gets [`SHRINKING_MAX`] to shrink.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::queue::{Place, Ticket};
use super::rules::{Class, SMALL_BYTES_MAX, Waited};
use super::{Counted, Held, NoRoom, PATIENCE, Pool};
use crate::{Account, Plan};

/// How long a reservation waits for memory whose holders may be waiting for it.
const STUCK_MAX: Duration = PATIENCE.saturating_mul(3);
pub(super) const SHRINKING_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 15 });
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 60 });

/// How long it waits for replies to be read before their clients may be closed.
pub(super) const READERS_WAIT_MAX: Duration = PATIENCE.saturating_mul(5);

/// How often the first waiter measures the process again. Data that are deleted release nothing here.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What a waiter has seen of all accounts together. Small requests that come and go are no progress for it, but the end
/// of an overdraft is.
struct Progress {
    ended_overdrafts: usize,
    least_bytes: usize,
    most_bytes: usize,
    /// When they last left that range.
    at: Instant,
}

impl Progress {
    fn new() -> Progress {
        Progress { ended_overdrafts: 0, least_bytes: usize::MAX, most_bytes: 0, at: Instant::now() }
    }

    /// Takes a sample, and returns for how long there has been none.
    fn silence(&mut self, bytes: usize, pool: &Pool) -> Duration {
        let ended_overdrafts = pool.ended_overdrafts.load(Ordering::Relaxed);
        if !(self.least_bytes..=self.most_bytes).contains(&bytes)
            || ended_overdrafts != self.ended_overdrafts
        {
            let (least_bytes, most_bytes) =
                (self.least_bytes.min(bytes), self.most_bytes.max(bytes));
            *self = Progress { ended_overdrafts, least_bytes, most_bytes, at: Instant::now() };
        }
        self.at.elapsed()
    }
}

impl Held {
    /// Waits until it can be so many bytes in all. Cancel-safe.
    pub async fn grow(&mut self, bytes: usize) -> Result<(), NoRoom> {
        let (memory, class) = (self.memory.clone(), self.class(bytes));
        let (pool, is_small) = (memory.pool(self.account), class == Class::Small);
        let may_pass =
            pool.waiters() == 0 || (is_small && (!pool.is_starved() || self.is_free(bytes)));
        if bytes <= self.bytes || (may_pass && self.take_room(bytes, class)) {
            return Ok(());
        }
        let (_waits, arrived_at) = (Counted::on(&pool.waiters), Instant::now());
        let _keeps = Counted::as_many(&memory.waiting_bytes, self.bytes);
        let _pauses = Counted::as_many(&memory.imminent_bytes, self.imminent().wrapping_neg());
        let _is_long = Counted::as_many(&pool.long_requests, self.is_long_request(class).into());
        let grows = self.bytes > if is_small { 0 } else { SMALL_BYTES_MAX };
        let queues = &memory.lines[self.account as usize].queues[class as usize];
        let queue = &queues[usize::from(self.is_lesser(bytes, class))][usize::from(grows)];
        let ticket = self.ticket();
        let place = (self.overdraft < Some(class) && !self.has_loan).then(|| queue.enter(ticket));
        if let Some(place) = &place {
            place.become_first().await;
        }
        let since = if is_small { arrived_at } else { Instant::now() };
        self.wait_as_first(bytes, class, place.as_ref(), since).await
    }

    fn ticket(&mut self) -> Ticket {
        let tickets = &self.memory.pool(self.account).tickets;
        *self.ticket.get_or_insert_with(|| tickets.fetch_add(1, Ordering::Relaxed))
    }

    /// The rest of that wait, which counts as having lasted `since` then.
    async fn wait_as_first(
        &mut self,
        bytes: usize,
        class: Class,
        place: Option<&Place<'_>>,
        since: Instant,
    ) -> Result<(), NoRoom> {
        let memory = self.memory.clone();
        let (pool, mut progress) = (memory.pool(self.account), Progress::new());
        // The last times at which it could have fitted, and at which more than unread replies were in its way.
        let (mut hopeful_at, mut other_cause_at) = (since, Instant::now());
        let mut candidacy = None;
        loop {
            if let Some(place) = place.filter(|place| !place.is_first()) {
                // An earlier request takes its next step.
                let passed_at = Instant::now();
                candidacy = None;
                place.become_first().await;
                hopeful_at += passed_at.elapsed();
                other_cause_at += passed_at.elapsed();
            }
            let (released, plan) = (pool.released.notified(), memory.plan());
            let silence = progress.silence(memory.all_held_bytes(), pool);
            candidacy = self
                .is_candidate(bytes, class, &plan)
                .then(|| candidacy.unwrap_or_else(|| pool.candidates.enter(self.ticket())));
            let waited = Waited {
                is_starved: since.elapsed() >= PATIENCE,
                is_overdue: silence >= self.silence_max(bytes, &plan),
                is_behind: candidacy.as_ref().is_some_and(|place| !place.is_first()),
            };
            if self.take_turn(bytes, class, &plan, waited)
                || self.take_room(bytes, class)
                || self.take_beyond(bytes, class, &plan, waited)
            {
                return Ok(());
            }
            let missing = self.missing_bytes(bytes, &plan);
            if missing == 0 {
                hopeful_at = Instant::now();
            }
            if !self.waits_for_readers(bytes, &plan) {
                other_cause_at = Instant::now();
            }
            // Freed memory takes a moment to return to the system.
            let hope = if missing > memory.transient(&plan) { PATIENCE } else { SHRINKING_MAX };
            if bytes > plan.usage.limit_bytes || hopeful_at.elapsed() >= hope || waited.is_overdue {
                return Err(self.refusal(bytes, since));
            }
            let is_behind_replies = other_cause_at.elapsed() >= READERS_WAIT_MAX;
            let _starved = Counted::as_many(&pool.starved, waited.is_starved.into());
            let _behind = Counted::as_many(&pool.behind_replies, is_behind_replies.into());
            if waited.is_starved {
                memory.note_pressure();
            }
            // It looks again in either case.
            let _ = timeout(RECHECK_INTERVAL, released).await;
        }
    }

    /// Logs who has the memory that it has waited for `since` then.
    #[cold]
    pub(super) fn refusal(&self, wanted: usize, since: Instant) -> NoRoom {
        let memory = &self.memory;
        tracing::debug!(
            target: "ringfort_memory",
            account = ?self.account,
            wanted,
            held = self.bytes,
            waited = ?since.elapsed(),
            spare = memory.plan().spare_bytes,
            accounts = ?Account::ALL.map(|(account, name)| (name, memory.held_bytes(account))),
            of_waiters = memory.waiting_bytes.load(Ordering::SeqCst),
            imminent = memory.imminent_bytes(),
            "refused a reservation of memory"
        );
        NoRoom
    }

    /// For how long the accounts may stand still. That is short if those who have the memory are waiting themselves.
    fn silence_max(&self, bytes: usize, plan: &Plan) -> Duration {
        let memory = &self.memory;
        let of_requests = memory.waiting_requests_bytes.load(Ordering::SeqCst);
        let of_waiters = memory.waiting_bytes.load(Ordering::SeqCst);
        let missing = match self.account {
            // Room for replies is of no use to work: its holders may be queued behind that. Neither is what waiters
            // have. Both are neither released nor free.
            Account::Work => (bytes + 2 * (memory.room_bytes() + of_waiters + of_requests))
                .saturating_sub(memory.obtainable(plan, self.bytes)),
            // Nothing runs, and the overdraft that it needs may be its own request's.
            Account::Replies
                if of_requests > SMALL_BYTES_MAX
                    && memory.all_held_bytes() <= of_waiters + 2 * of_requests =>
            {
                match (bytes - self.bytes).saturating_sub(self.free_bytes(plan)) {
                    0 => return STUCK_MAX,
                    missing => missing,
                }
            }
            _ => 0,
        };
        match missing {
            0 => SILENCE_MAX,
            missing if missing <= memory.transient(plan) => SHRINKING_MAX,
            _ => STUCK_MAX,
        }
    }

    /// What it would still lack if all others released their memory. Those who wait release nothing, so one of them
    /// has to give way: the one that overdraws the pool, if any does.
    fn missing_bytes(&self, bytes: usize, plan: &Plan) -> usize {
        let (memory, unallocated) = (&self.memory, bytes - self.resident());
        if self.may_borrow(bytes, plan) {
            return unallocated.saturating_sub(memory.obtainable_with_loan(plan, self.bytes));
        }
        let wanted = bytes - self.bytes + memory.reserved_bytes().saturating_sub(self.resident());
        let waiting = memory.waiting_bytes.load(Ordering::SeqCst);
        // A reservation that is resident frees its memory twice.
        let releasable = memory.all_held_bytes().saturating_sub(waiting).saturating_mul(2);
        let beside_waiters = wanted.saturating_sub(plan.spare_bytes.saturating_add(releasable));
        let alone = unallocated.saturating_sub(memory.obtainable(plan, self.bytes));
        let gives_way = self.bytes > SMALL_BYTES_MAX
            && (self.overdraft == Some(Class::Large) || !self.pool().is_overdrawn());
        if gives_way { alone.max(beside_waiters) } else { alone }
    }
}
