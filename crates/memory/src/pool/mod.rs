//! Reservations, and the pools that they come from. Clients have one pool, and work another.
//!
//! | topic | where |
//! |---|---|
//! | the guard of a reservation or a charge | `held` |
//! | when a reservation is granted | `rules` |
//! | the order of those that wait | `queue` |
//! | how they wait, and when one is refused | `waiting` |

mod held;
mod queue;
mod rules;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

pub use self::held::Held;
use self::queue::Queue;
use self::rules::Class;
pub use self::rules::SMALL_BYTES_MAX;
use self::waiting::RECHECK_INTERVAL;
use crate::{Account, Memory, Plan};

/// A guess leaves this share of the free memory, which may shrink until it is reserved.
const KEPT_FREE_ONE_IN: usize = 4;

/// Work is repeated with less than it wants only if that exceeds its last attempt by this share.
const NEXT_WORK_ONE_IN: usize = 16;

/// A request that has arrived is on an account at least so many times.
const WAITING_COPIES: usize = 2;

/// A reservation that has waited for this long is starved.
const PATIENCE: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 1_000 });

/// A request of another node that was refused is sent again within this time.
const CLAIM_MAX: Duration = PATIENCE.saturating_mul(3);

/// A request that gives way waits so long for its leader's memory. Whoever holds that may be waiting for the sender's,
/// and has to outlast it.
pub const GIVE_WAY_AFTER: Duration = Duration::from_millis(if cfg!(test) { 400 } else { 10_000 });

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
    /// What each of its accounts may take of the [margin](crate::margin).
    margin_bytes: AtomicUsize,
    waiters: AtomicUsize,
    /// The next [ticket](queue::Ticket).
    tickets: AtomicUsize,
    /// Those of them who are first in their queues, and have run out of patience.
    starved: AtomicUsize,
    /// Those of the starved who have long been waiting only for replies to be read.
    behind_replies: AtomicUsize,
    /// The reservations that may exceed it, by [`Class`].
    overdrafts: [AtomicUsize; Class::COUNT],
    /// How many of those have ended.
    ended_overdrafts: AtomicUsize,
    /// The last refusal of [`Memory::reserve_now`], and its time.
    claim: parking_lot::Mutex<Option<(usize, Instant)>>,
    /// How many of the waiters are [long requests](Held::is_long_request).
    long_requests: AtomicUsize,
    /// Those that are first in their queues, and lack only the large overdraft.
    candidates: Queue,
    released: Notify,
}

impl Pool {
    pub(crate) fn new(size: usize, margin_bytes: usize) -> Pool {
        Pool { size: size.into(), margin_bytes: margin_bytes.into(), ..Pool::default() }
    }

    #[inline]
    pub(crate) fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    fn margin_bytes(&self) -> usize {
        self.margin_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_sizes(&self, size: usize, margin_bytes: usize) {
        self.size.store(size, Ordering::Relaxed);
        self.margin_bytes.store(margin_bytes, Ordering::Relaxed);
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.load(Ordering::SeqCst)
    }

    pub(crate) fn is_starved(&self) -> bool {
        self.starved.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn waits_for_readers(&self) -> bool {
        self.behind_replies.load(Ordering::Relaxed) > 0
    }

    /// Whether a large reservation exceeds it.
    fn is_overdrawn(&self) -> bool {
        self.overdrafts[Class::Large as usize].load(Ordering::SeqCst) > 0
    }

    fn claimed_bytes(&self) -> usize {
        self.claim.lock().filter(|(_, at)| at.elapsed() < CLAIM_MAX).map_or(0, |(bytes, _)| bytes)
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
    /// Indexed by a reservation's [`Class`], by whether it is a lesser one of that, and by whether it grows. Only the
    /// first in each asks for room.
    queues: [[[Queue; 2]; 2]; Class::COUNT],
    /// The size of its one reservation that borrows from the [margin](crate::margin); 0: none does.
    loan_bytes: AtomicUsize,
    /// Its part of the large overdrafts of its pool.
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
            let may_borrow = bytes <= plan.margin.loan_bytes_max()
                && bytes + self.imminent_bytes() <= plan.lendable_bytes();
            if !may_borrow && bytes > plan.spare_bytes.saturating_sub(self.unallocated_bytes()) {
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

    /// Reserves memory for the further copies of a request that has arrived, if `needed_bytes` are free beside what
    /// others are about to allocate. The other reservations do not count: their holders may be waiting for this one.
    pub fn reserve_for_copies(
        self: &Arc<Memory>,
        bytes: usize,
        needed_bytes: usize,
    ) -> Result<Held, NoRoom> {
        let mut held = Held::none(self, Account::Requests);
        if needed_bytes > self.plan().spare_bytes.saturating_sub(self.imminent_bytes()) {
            return Err(held.refusal(needed_bytes, Instant::now()));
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

    /// The same for work whose sender can release its own memory and begin again. It is refused sooner unless it waits
    /// for other work: the requests that have the memory may need what that sender holds.
    pub async fn reserve_or_give_way(self: &Arc<Memory>, bytes: usize) -> Result<Held, NoRoom> {
        let mut reserving = std::pin::pin!(self.reserve(Account::Work, bytes));
        loop {
            match timeout(GIVE_WAY_AFTER, &mut reserving).await {
                Ok(reserved) => return reserved,
                Err(_) if self.held_bytes(Account::Work) <= SMALL_BYTES_MAX => return Err(NoRoom),
                Err(_) => {}
            }
        }
    }

    /// Notes that a request of so many bytes waits for a thread, for work or for the room of its replies, until the
    /// result is dropped. It keeps its own memory meanwhile, so nobody should wait long for that.
    pub fn note_waiting_request(&self, bytes: usize) -> impl Sized + Send {
        Counted::as_many(&self.waiting_requests_bytes, bytes.saturating_mul(WAITING_COPIES))
    }

    /// What to reserve for work that `had` too little, and guesses that it needs so much. It takes what is free
    /// instead of waiting for all of that: those who hold the rest may be waiting for this work.
    pub fn affordable_bytes(&self, had: usize, guess: usize) -> usize {
        let free = self.spare_bytes();
        let after_work = self.plan().spare_bytes + self.held_bytes(Account::Work);
        let after_work = after_work.saturating_sub(self.unallocated_bytes());
        // A last small step may be enough, where a whole one would have to wait for requests.
        let next = match after_work - after_work / NEXT_WORK_ONE_IN {
            most if most > had + had / NEXT_WORK_ONE_IN => most.min(had + had / 2),
            _ => had + had / 2,
        };
        guess.min((free - free / KEPT_FREE_ONE_IN).max(next).max(SMALL_BYTES_MAX))
    }

    /// The most that a reservation could get when all others have ended.
    pub fn obtainable_bytes(&self) -> usize {
        self.obtainable_with_loan(&self.plan(), 0).max(SMALL_BYTES_MAX)
    }

    /// The same without what others have only reserved, which may never have been in use.
    pub fn surely_obtainable_bytes(&self) -> usize {
        self.obtainable_bytes().saturating_sub(self.unallocated_bytes())
    }

    /// The memory for the next attempt of work that `had` too little and has `wanted` more, beside the room for its
    /// reply. It is refused only if the process stays too large for a while: what other work has just freed is still
    /// resident. Cancel-safe.
    pub async fn next_work_bytes(
        &self,
        had: usize,
        wanted: usize,
        reply_room: usize,
    ) -> Result<usize, NoRoom> {
        let (least, since) = (wanted.min(had + 1 + had / NEXT_WORK_ONE_IN), Instant::now());
        loop {
            let plan = self.plan();
            // It counts on what the process is about to free only if it has to, since it then waits for that.
            let sizes = [0, self.transient(&plan)]
                .map(|freed| wanted.min(self.obtainable_for_work(&plan, freed, reply_room)));
            match sizes.into_iter().find(|bytes| *bytes >= least) {
                Some(bytes) => return Ok(bytes),
                None if since.elapsed() >= PATIENCE => return Err(NoRoom),
                None => sleep(RECHECK_INTERVAL).await,
            }
        }
    }

    /// The part of all reservations that no measurement has seen.
    pub(crate) fn unallocated_bytes(&self) -> usize {
        self.reserved_bytes().saturating_sub(self.resident_bytes.load(Ordering::Relaxed))
    }

    /// What is reserved for replies that have yet to arrive.
    fn room_bytes(&self) -> usize {
        self.reserved[Account::Replies as usize].load(Ordering::Relaxed)
    }

    /// A waiter that is granted its memory as a buffer is taken off twice for a moment, which can wrap the sum.
    fn imminent_bytes(&self) -> usize {
        self.imminent_bytes.load(Ordering::Relaxed).cast_signed().max(0).cast_unsigned()
    }

    /// What an account holds that is not reserved, and so exists.
    fn charged_bytes(&self, account: Account) -> usize {
        let reserved = self.reserved[account as usize].load(Ordering::Relaxed);
        self.held_bytes(account).saturating_sub(reserved)
    }

    fn transient(&self, plan: &Plan) -> usize {
        plan.transient_bytes.saturating_sub(self.resident_bytes.load(Ordering::Relaxed))
    }

    fn obtainable(&self, plan: &Plan, own_bytes: usize) -> usize {
        // Reservations are partly resident, and may be counted twice here.
        plan.spare_bytes + self.all_held_bytes().saturating_sub(own_bytes)
    }

    /// The same for one that may borrow.
    fn obtainable_with_loan(&self, plan: &Plan, own_bytes: usize) -> usize {
        let lendable = plan.lendable_bytes() + self.all_held_bytes().saturating_sub(own_bytes);
        self.obtainable(plan, own_bytes).max(lendable.min(plan.margin.loan_bytes_max()))
    }

    /// The same for work, once so many more bytes are freed. The room for its reply may be reserved in this process,
    /// and is then neither released nor free. A loan does not depend on what is reserved.
    fn obtainable_for_work(&self, plan: &Plan, freed: usize, reply_room: usize) -> usize {
        let released = self.all_held_bytes() + freed;
        let spare = (plan.spare_bytes + released).saturating_sub(reply_room.saturating_mul(2));
        let loan = (plan.lendable_bytes() + released).saturating_sub(reply_room);
        spare.max(loan.min(plan.margin.loan_bytes_max())).max(SMALL_BYTES_MAX)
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

#[cfg(test)]
mod tests;
