//! Reservations, and who waits for them. Clients have one pool, and work another.
//!
//! A reservation is granted by the first of these that applies:
//! 1. The pool has room. Small reservations have some more, also if another account has filled it. A client's
//!    buffer of up to [`BUFFER_BYTES_MAX`] needs no room unless the process [is crowded](Memory::is_crowded).
//! 2. Nobody else overdraws the pool, and the process has the memory. So one request of any size goes on at a time,
//!    and requests that grow step by step cannot wait for each other for ever. It leaves room for a request of
//!    another node that was just refused: such a request cannot wait here, and is sent again. Small reservations that
//!    grow have [`SMALL_OVERDRAFTS_MAX`] overdrafts of their own.
//! 3. It has waited for [`PATIENCE`], and the process has more memory than it was advised to.
//! 4. It is for replies, has waited as long, only requests overdraw the pool, and the process has twice the memory. A
//!    request keeps its memory until it has its replies, so those must not wait for requests.
//! 5. The accounts have stood still for [`SILENCE_MAX`], and the process has the memory. It then overdraws the pool
//!    beside the other.
//!
//! It is refused if it could never fit, if only others that wait have the memory it needs, or if that silence ends
//! without the memory. If the process is just larger than usual, it gets [`SHRINKING_MAX`] to shrink.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout};

use crate::crowd::BUFFER_BYTES_MAX;
use crate::{Account, Memory, Plan};

/// The largest small reservation: a value of 1 MiB with its copies.
pub const SMALL_BYTES_MAX: usize = 4 << 20;

/// Small reservations may exceed the pool by this share of it. Each account may always have as much.
const SMALL_ONE_IN: usize = 4;

/// So many small reservations that grow may overdraw the pool. Thousands of half-read requests may have filled it.
const SMALL_OVERDRAFTS_MAX: usize = 8;

/// A guess leaves this share of the free memory, which may shrink until it is reserved.
const KEPT_FREE_ONE_IN: usize = 4;

/// See the module's documentation.
const PATIENCE: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 1_000 });
const STUCK_MAX: Duration = PATIENCE.saturating_mul(3);
const SHRINKING_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 15 });
const SILENCE_MAX: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 60 });

/// A request of another node that was refused is sent again within this time.
const CLAIM_MAX: Duration = PATIENCE.saturating_mul(3);

/// How often the first waiter measures the process again. Data that are deleted release nothing here.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The process does not have the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoRoom;

impl NoRoom {
    /// The error for a command that was not executed.
    pub const TEXT: &str = "OOM the machine has too little memory left for this command or its reply: ask for less at \
        once, or give the machine more memory";
}

#[derive(Default)]
pub(crate) struct Pool {
    size: AtomicUsize,
    waiters: AtomicUsize,
    /// Those of them who are first in their queues, and have run out of patience.
    starved: AtomicUsize,
    /// The reservations that may exceed it.
    overdrafts: AtomicUsize,
    small_overdrafts: AtomicUsize,
    /// How many of both have ended.
    ended_overdrafts: AtomicUsize,
    /// The last refusal of [`Memory::reserve_now`], and its time.
    claim: parking_lot::Mutex<Option<(usize, Instant)>>,
    released: Notify,
}

impl Pool {
    pub(crate) fn new(size: usize) -> Pool {
        Pool { size: size.into(), ..Pool::default() }
    }

    #[inline]
    pub(crate) fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    pub(crate) fn set_size(&self, bytes: usize) {
        self.size.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.load(Ordering::SeqCst)
    }

    pub(crate) fn is_starved(&self) -> bool {
        self.starved.load(Ordering::Relaxed) > 0
    }

    fn claimed_bytes(&self) -> usize {
        self.claim.lock().filter(|(_, at)| at.elapsed() < CLAIM_MAX).map_or(0, |(bytes, _)| bytes)
    }

    fn end_small_overdraft(&self) {
        self.small_overdrafts.fetch_sub(1, Ordering::SeqCst);
        self.ended_overdrafts.fetch_add(1, Ordering::Relaxed);
    }

    fn note_release(&self) {
        if self.waiters() > 0 {
            self.released.notify_waiters();
        }
    }
}

/// The waiters of one account. They never queue behind those of another.
#[derive(Default)]
pub(crate) struct Line {
    /// Indexed by whether a reservation is small, and then by whether it grows. Only the holder of one asks for room.
    queues: [[Mutex<()>; 2]; 2],
    /// Its part of the overdrafts of its pool.
    overdrafts: AtomicUsize,
}

/// Counts something until it is dropped.
pub(crate) struct Counted<'c>(&'c AtomicUsize, usize);

impl Counted<'_> {
    pub(crate) fn on(count: &AtomicUsize) -> Counted<'_> {
        Counted::as_many(count, 1)
    }

    fn as_many(count: &AtomicUsize, number: usize) -> Counted<'_> {
        count.fetch_add(number, Ordering::SeqCst);
        Counted(count, number)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::SeqCst);
    }
}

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

/// Memory on an account, until this is dropped.
pub struct Held {
    memory: Arc<Memory>,
    account: Account,
    bytes: usize,
    /// The bytes may not be allocated yet.
    is_reserved: bool,
    /// So much of a reservation is known to be allocated.
    resident_bytes: usize,
    overdraws: bool,
    has_small_overdraft: bool,
    is_buffer: bool,
}

impl Memory {
    /// Counts memory that is in use.
    pub fn charge(self: &Arc<Memory>, account: Account, bytes: usize) -> Held {
        let mut held = Held::none(self, account);
        held.is_reserved = false;
        held.resize(bytes);
        held
    }

    /// A reservation of nothing, which can grow.
    pub fn nothing(self: &Arc<Memory>, account: Account) -> Held {
        Held::none(self, account)
    }

    /// Reserves memory that would be welcome, if its pool is at least half empty.
    pub fn reserve_if_ample(self: &Arc<Memory>, account: Account, bytes: usize) -> Option<Held> {
        let pool = self.pool(account);
        (self.pool_bytes(account) + bytes <= pool.size() / 2 && pool.waiters() == 0).then(|| {
            let mut held = Held::none(self, account);
            held.resize(bytes);
            held
        })
    }

    /// Reserves memory for what cannot wait, however full its pool is. Only it and work get what others count twice, or
    /// those who can wait would leave it nothing.
    pub fn reserve_now(self: &Arc<Memory>, account: Account, bytes: usize) -> Result<Held, NoRoom> {
        let mut held = Held::none(self, account);
        if bytes > SMALL_BYTES_MAX {
            let (plan, claim) = (self.plan(), &self.pool(account).claim);
            if bytes > plan.spare_bytes.saturating_sub(self.unallocated_bytes()) {
                if bytes <= self.obtainable(&plan, 0) {
                    *claim.lock() = Some((bytes, Instant::now()));
                }
                return Err(held.refusal(bytes, Instant::now()));
            }
            claim.lock().take_if(|(claimed, _)| *claimed <= bytes);
        }
        held.resize(bytes);
        Ok(held)
    }

    /// Waits for room. Cancel-safe.
    pub async fn reserve(
        self: &Arc<Memory>,
        account: Account,
        bytes: usize,
    ) -> Result<Held, NoRoom> {
        let mut held = Held::none(self, account);
        held.grow(bytes).await.map(|()| held)
    }

    /// What to reserve for work that `had` too little, and guesses that it needs so much. It takes what is free
    /// instead of waiting for all of that: those who hold the rest may be waiting for this work.
    pub fn affordable_bytes(&self, had: usize, guess: usize) -> usize {
        let free = self.spare_bytes();
        guess.min((free - free / KEPT_FREE_ONE_IN).max(had + had / 2).max(SMALL_BYTES_MAX))
    }

    /// The most that a reservation could get when all others have ended.
    pub fn obtainable_bytes(&self) -> usize {
        self.obtainable(&self.plan(), 0).max(SMALL_BYTES_MAX)
    }

    /// What the process is expected to free within seconds, beside that.
    pub fn transient_bytes(&self) -> usize {
        self.transient(&self.plan())
    }

    /// The part of all reservations that no measurement has seen.
    fn unallocated_bytes(&self) -> usize {
        self.reserved_bytes().saturating_sub(self.resident_bytes.load(Ordering::Relaxed))
    }

    fn transient(&self, plan: &Plan) -> usize {
        plan.transient_bytes.saturating_sub(self.resident_bytes.load(Ordering::Relaxed))
    }

    fn obtainable(&self, plan: &Plan, own_bytes: usize) -> usize {
        // Reservations are partly resident, and may be counted twice here.
        plan.spare_bytes + self.all_held_bytes().saturating_sub(own_bytes)
    }

    fn pool(&self, account: Account) -> &Pool {
        if account == Account::Work { &self.work } else { &self.clients }
    }

    /// What the pool of an account holds.
    #[inline]
    pub(crate) fn pool_bytes(&self, account: Account) -> usize {
        match account {
            Account::Work => self.held_bytes(account),
            _ => self.held_bytes(Account::Requests) + self.held_bytes(Account::Replies),
        }
    }
}

impl Held {
    fn none(memory: &Arc<Memory>, account: Account) -> Held {
        Held {
            memory: memory.clone(),
            account,
            bytes: 0,
            is_reserved: true,
            resident_bytes: 0,
            overdraws: false,
            has_small_overdraft: false,
            is_buffer: false,
        }
    }

    /// Counts it as a client's buffer, which may grow to the [free room](Memory::free_room_bytes) without waiting.
    pub fn into_buffer(mut self) -> Held {
        self.count_as_buffer();
        self
    }

    fn count_as_buffer(&mut self) {
        let is_new = !std::mem::replace(&mut self.is_buffer, true);
        self.memory.buffers.fetch_add(is_new.into(), Ordering::Relaxed);
    }

    /// Whether others may be waiting for it to shrink, since only a few can exceed the pool.
    #[inline]
    pub fn is_overdraft(&self) -> bool {
        self.overdraws || self.has_small_overdraft
    }

    /// How much it is.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Says how much of it is allocated by now. The rest still has to fit when it grows.
    pub fn set_resident(&mut self, bytes: usize) {
        let before = self.resident();
        self.resident_bytes = bytes;
        self.count_resident(before);
    }

    fn count_resident(&self, before: usize) {
        if self.is_reserved && self.resident() != before {
            let change = self.resident().wrapping_sub(before);
            self.memory.resident_bytes.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// What the measurements of the process have seen of it.
    fn resident(&self) -> usize {
        self.resident_bytes.min(self.bytes)
    }

    /// Changes how much it is, without waiting.
    pub fn resize(&mut self, bytes: usize) {
        let (memory, before) = (&self.memory, std::mem::replace(&mut self.bytes, bytes));
        if bytes == before {
            return;
        }
        self.count_resident(self.resident_bytes.min(before));
        let change = bytes.wrapping_sub(before);
        memory.accounts[self.account as usize].fetch_add(change, Ordering::SeqCst);
        if self.is_reserved {
            memory.reserved[self.account as usize].fetch_add(change, Ordering::Relaxed);
        }
        if bytes < before {
            let pool = memory.pool(self.account);
            if bytes <= SMALL_BYTES_MAX && std::mem::take(&mut self.overdraws) {
                memory.lines[self.account as usize].overdrafts.fetch_sub(1, Ordering::SeqCst);
                pool.overdrafts.fetch_sub(1, Ordering::SeqCst);
                pool.ended_overdrafts.fetch_add(1, Ordering::Relaxed);
            }
            if std::mem::take(&mut self.has_small_overdraft) {
                pool.end_small_overdraft();
            }
            pool.note_release();
        } else if memory.all_held_bytes() > memory.measure_at_bytes.load(Ordering::Relaxed) {
            memory.measure();
        }
    }

    /// Lets a charge of [`Account::Names`] be so many bytes, if clients may have that much together.
    pub fn keep(&mut self, bytes: usize) -> Result<(), NoRoom> {
        let (plan, more) = (self.memory.plan(), bytes.saturating_sub(self.bytes));
        let all = self.memory.held_bytes(self.account).saturating_add(more);
        let fits = more == 0 || (more <= plan.spare_bytes && all <= plan.clients_bytes_max);
        fits.then(|| self.resize(bytes)).ok_or(NoRoom)
    }

    /// Waits until it can be so many bytes in all. Cancel-safe.
    pub async fn grow(&mut self, bytes: usize) -> Result<(), NoRoom> {
        let memory = self.memory.clone();
        let (pool, is_small) = (memory.pool(self.account), bytes <= SMALL_BYTES_MAX);
        let may_pass = pool.waiters() == 0 || (is_small && !pool.is_starved());
        if bytes <= self.bytes || (may_pass && self.take_room(bytes)) {
            return Ok(());
        }
        let (_waits, mut since) = (Counted::on(&pool.waiters), Instant::now());
        let _keeps = Counted::as_many(&memory.waiting_bytes, self.bytes);
        let grows = self.bytes > if is_small { 0 } else { SMALL_BYTES_MAX };
        let queue = &memory.lines[self.account as usize].queues[usize::from(is_small)];
        let _first = match self.overdraws || (is_small && self.has_small_overdraft) {
            true => None,
            false => Some(queue[usize::from(grows)].lock().await),
        };
        if !is_small {
            since = Instant::now();
        }
        let (mut progress, mut hopeful_at, mut starved) = (Progress::new(), since, None);
        loop {
            let released = pool.released.notified();
            let (plan, is_impatient) = (memory.plan(), since.elapsed() >= PATIENCE);
            let is_overdue =
                progress.silence(memory.all_held_bytes(), pool) >= self.silence_max(bytes, &plan);
            if self.take_room(bytes) || self.take_beyond(bytes, &plan, is_impatient, is_overdue) {
                return Ok(());
            }
            let missing = self.missing_bytes(bytes, &plan);
            if missing == 0 {
                hopeful_at = Instant::now();
            }
            if is_impatient {
                starved.get_or_insert_with(|| Counted::on(&pool.starved));
                memory.note_pressure();
            }
            // Freed memory takes a moment to return to the system.
            let hope = if missing > memory.transient(&plan) { PATIENCE } else { SHRINKING_MAX };
            if bytes > plan.usage.limit_bytes || hopeful_at.elapsed() >= hope || is_overdue {
                return Err(self.refusal(bytes, since));
            }
            // It looks again in either case.
            let _ = timeout(RECHECK_INTERVAL, released).await;
        }
    }

    /// Logs who has the memory that it has waited for `since` then.
    #[cold]
    fn refusal(&self, wanted: usize, since: Instant) -> NoRoom {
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
            "refused a reservation of memory"
        );
        NoRoom
    }

    /// For how long the accounts may stand still. Room that is reserved for replies is of no use to work: its holders
    /// may be queued behind that. Neither is what other waiters have, who in turn wait for that room.
    fn silence_max(&self, bytes: usize, plan: &Plan) -> Duration {
        let for_replies = self.memory.reserved[Account::Replies as usize].load(Ordering::Relaxed);
        let of_waiters = self.memory.waiting_bytes.load(Ordering::SeqCst);
        // They are neither released nor free.
        let wanted = bytes + 2 * (for_replies + of_waiters);
        match wanted.saturating_sub(self.memory.obtainable(plan, self.bytes)) {
            missing if missing == 0 || self.account != Account::Work => SILENCE_MAX,
            missing if missing <= self.memory.transient(plan) => SHRINKING_MAX,
            _ => STUCK_MAX,
        }
    }

    /// What it would still lack if all others released their memory. Those who wait release nothing, so one of them
    /// has to give way: the one that overdraws the pool, if any does.
    fn missing_bytes(&self, bytes: usize, plan: &Plan) -> usize {
        let memory = &self.memory;
        let is_overdrawn = memory.pool(self.account).overdrafts.load(Ordering::SeqCst) > 0;
        let wanted = bytes - self.bytes + memory.reserved_bytes().saturating_sub(self.resident());
        let waiting = memory.waiting_bytes.load(Ordering::SeqCst);
        // A reservation that is resident frees its memory twice.
        let releasable = memory.all_held_bytes().saturating_sub(waiting).saturating_mul(2);
        let beside_waiters = wanted.saturating_sub(plan.spare_bytes.saturating_add(releasable));
        let alone = (bytes - self.resident()).saturating_sub(memory.obtainable(plan, self.bytes));
        let gives_way = self.bytes > SMALL_BYTES_MAX && (self.overdraws || !is_overdrawn);
        if gives_way { alone.max(beside_waiters) } else { alone }
    }

    /// The first rule.
    fn take_room(&mut self, bytes: usize) -> bool {
        let (memory, more) = (&self.memory, bytes - self.bytes);
        let (size, used) = (memory.pool(self.account).size(), memory.pool_bytes(self.account));
        let has_room = match bytes <= SMALL_BYTES_MAX {
            true => {
                memory.held_bytes(self.account) + more <= size / SMALL_ONE_IN
                    || used + more <= size + size / SMALL_ONE_IN
            }
            false => used + more <= size && more <= memory.spare_bytes(),
        };
        // Such a buffer needs a reservation only in a crowd, which may have ended while it waited.
        let is_free = !has_room
            && bytes <= BUFFER_BYTES_MAX
            && self.account != Account::Work
            && !memory.is_crowded();
        if is_free {
            self.count_as_buffer();
        }
        if has_room || is_free {
            self.resize(bytes);
        }
        has_room || is_free
    }

    /// The other rules.
    fn take_beyond(
        &mut self,
        bytes: usize,
        plan: &Plan,
        is_impatient: bool,
        is_overdue: bool,
    ) -> bool {
        let (memory, more) = (&self.memory, bytes - self.bytes);
        let (pool, used) = (memory.pool(self.account), memory.pool_bytes(self.account));
        let reserved = match self.account {
            Account::Work => memory.unallocated_bytes(),
            _ => memory.reserved_bytes().saturating_sub(self.resident()),
        };
        let free = plan.spare_bytes.saturating_sub(reserved);
        if bytes <= SMALL_BYTES_MAX && self.bytes > 0 {
            // The first is always granted: those who wait may have all the memory.
            let count_max = if more <= free { SMALL_OVERDRAFTS_MAX } else { 1 };
            let add = |count| (count < count_max || is_overdue).then_some(count + 1);
            self.has_small_overdraft = self.has_small_overdraft
                || pool
                    .small_overdrafts
                    .fetch_update(Ordering::SeqCst, Ordering::SeqCst, add)
                    .is_ok();
            if self.has_small_overdraft {
                self.resize(bytes);
                return true;
            }
        }
        if more > free {
            return false;
        }
        // One overdraft after the other would fill the process with replies that nobody reads.
        let unread = memory.all_held_bytes().saturating_sub(memory.reserved_bytes());
        if !self.overdraws
            && bytes > SMALL_BYTES_MAX
            && (self.account == Account::Work || unread <= pool.size())
        {
            let own = &memory.lines[self.account as usize].overdrafts;
            let passes_requests = self.account == Account::Replies
                && is_impatient
                && memory.lines[Account::Requests as usize].overdrafts.load(Ordering::SeqCst) > 0
                && more <= free / 2
                && own.load(Ordering::SeqCst) == 0;
            // One that has much already must go on, or the claim would wait for it.
            let leaves_claim = self.bytes > SMALL_BYTES_MAX || more + pool.claimed_bytes() <= free;
            let add = |count: usize| {
                ((count == 0 && leaves_claim) || passes_requests || is_overdue).then_some(count + 1)
            };
            self.overdraws =
                pool.overdrafts.fetch_update(Ordering::SeqCst, Ordering::SeqCst, add).is_ok();
            own.fetch_add(self.overdraws.into(), Ordering::SeqCst);
        }
        if self.overdraws && std::mem::take(&mut self.has_small_overdraft) {
            pool.end_small_overdraft();
        }
        let is_granted = self.overdraws
            || (is_impatient
                && self.account != Account::Work
                && used + more <= plan.clients_bytes_max);
        if is_granted {
            self.resize(bytes);
        }
        is_granted
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.resize(0);
        if self.is_buffer {
            self.memory.buffers.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
