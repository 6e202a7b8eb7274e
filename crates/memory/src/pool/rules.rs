//! When a reservation is granted. The first of these rules that applies decides:
//!
//! 1. [`Held::has_room`]: its pool and the process have room. Small reservations have some more,
//!    and a share of the [margin](crate::margin).
//! 2. [`Held::is_free`]: it is a short buffer, and the process is not crowded.
//! 3. [`Held::overdraws`]: it is one of the few of its [`Class`] that may exceed the pool. Requests grow step by step,
//!    and without this they would fill the pool with their first halves and wait for each other for ever.
//! 4. It is starved, and the process has more memory than it was advised to.
//! 5. [`Held::borrows`]: it has a moderate size, and gets its account's one loan from the margin.
//!
//! While several long requests wait, the third rule [comes first](Held::take_turn) for them.

use std::sync::atomic::Ordering;

use super::{Held, Line, Pool};
use crate::crowd::BUFFER_BYTES_MAX;
use crate::{Account, Plan};

/// The largest small reservation: a value of 1 MiB with its copies.
pub const SMALL_BYTES_MAX: usize = 4 << 20;

/// Small reservations may exceed the pool by this share of it. Each account may have as much whatever the others hold.
const SMALL_ONE_IN: usize = 4;

/// Small reservations of up to this size have their own queues.
const LESSER_SMALL_BYTES_MAX: usize = 512 << 10;

/// The largest medium reservation is this share of the pool.
const MEDIUM_ONE_IN: usize = 8;

/// A large room for replies begins to overdraw the pool only while unread ones have at most this share. Smaller ones
/// would otherwise wait for as long as slow readers of larger ones keep coming.
const UNREAD_ONE_IN: usize = 2;

/// So many of a class may overdraw the pool. Of the large ones, one may.
const SMALL_OVERDRAFTS_MAX: usize = 8;
const MEDIUM_OVERDRAFTS_MAX: usize = 2;

/// The size of a reservation. Each class has its own queues and overdrafts, so none waits behind a larger one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Small,
    /// A room for replies or a request whose size [is known](Held::expect), of which the pool could hold several.
    Medium,
    Large,
}

impl Class {
    pub(super) const COUNT: usize = 3;
}

/// How long a reservation has waited.
#[derive(Clone, Copy)]
pub(super) struct Waited {
    /// Longer than [`PATIENCE`](super::PATIENCE).
    pub(super) is_starved: bool,
    /// So long without any progress that it has to be granted or refused now.
    pub(super) is_overdue: bool,
    /// A request in another queue has waited longer for the large overdraft.
    pub(super) is_behind: bool,
}

impl Held {
    pub(super) fn pool(&self) -> &Pool {
        self.memory.pool(self.account)
    }

    pub(super) fn line(&self) -> &Line {
        &self.memory.lines[self.account as usize]
    }

    /// Whether it may pass the larger ones of its class, while it grows to so many bytes.
    pub(super) fn is_lesser(&self, bytes: usize, class: Class) -> bool {
        match class {
            Class::Small => bytes <= LESSER_SMALL_BYTES_MAX,
            Class::Medium | Class::Large => self.may_borrow(bytes, &self.memory.last_plan()),
        }
    }

    /// Whether its size allows a loan.
    pub(super) fn may_borrow(&self, bytes: usize, plan: &Plan) -> bool {
        bytes.max(self.expected_bytes) <= plan.margin.loan_bytes_max()
    }

    /// Its class while it grows to so many bytes.
    pub(super) fn class(&self, bytes: usize) -> Class {
        let is_known = self.expected_bytes > 0 || self.account == Account::Replies;
        match bytes.max(self.expected_bytes) {
            ..=SMALL_BYTES_MAX => Class::Small,
            all if is_known && all <= self.pool().size() / MEDIUM_ONE_IN => Class::Medium,
            _ => Class::Large,
        }
    }

    /// Whether it is a request that may have to wait for each of many steps.
    pub(super) fn is_long_request(&self, class: Class) -> bool {
        self.account == Account::Requests && class != Class::Small
    }

    /// Whether it is one, and could grow to so many bytes with the large overdraft.
    pub(super) fn is_candidate(&self, bytes: usize, class: Class, plan: &Plan) -> bool {
        let (more, free) = (bytes - self.bytes, self.free_bytes(plan));
        self.is_long_request(class) && more <= free && self.leaves_claim(more, free)
    }

    /// Grows with an overdraft if it is one of several long requests that wait, and returns whether it has. With room
    /// for one step, it would be reading while the others fill the pool again and the last of them gets the overdraft.
    pub(super) fn take_turn(
        &mut self,
        bytes: usize,
        class: Class,
        plan: &Plan,
        waited: Waited,
    ) -> bool {
        let is_granted = self.is_long_request(class)
            && self.pool().long_requests.load(Ordering::SeqCst) > 1
            && self.overdraws(bytes - self.bytes, class, self.free_bytes(plan), waited);
        if is_granted {
            self.resize(bytes);
        }
        is_granted
    }

    /// Grows by the first two rules, and returns whether it has.
    pub(super) fn take_room(&mut self, bytes: usize, class: Class) -> bool {
        if !self.has_room(bytes, class) {
            if !self.is_free(bytes) {
                return false;
            }
            self.count_as_buffer();
        }
        self.resize(bytes);
        true
    }

    /// The same for the other rules.
    pub(super) fn take_beyond(
        &mut self,
        bytes: usize,
        class: Class,
        plan: &Plan,
        waited: Waited,
    ) -> bool {
        let for_work = if waited.is_overdue { 0 } else { self.left_for_work(bytes) };
        let (more, free) = (bytes - self.bytes, self.free_bytes(plan).saturating_sub(for_work));
        let is_granted = self.overdraws(more, class, free, waited)
            || (waited.is_starved
                && self.account != Account::Work
                && more <= free
                && self.memory.pool_bytes(self.account) + more <= plan.clients_bytes_max)
            || self.borrows(bytes, plan);
        if is_granted {
            self.resize(bytes);
        }
        is_granted
    }

    /// Whether it could grow if all replies were read. It cannot if it waits for other requests.
    pub(super) fn waits_for_readers(&self, bytes: usize, plan: &Plan) -> bool {
        let (memory, pool, more) = (&self.memory, self.pool(), bytes - self.bytes);
        let unread = memory.charged_bytes(Account::Replies);
        let used = memory.pool_bytes(self.account);
        let used = if self.account == Account::Work { used } else { used.saturating_sub(unread) };
        let has_room = used + more <= pool.size()
            || (self.account == Account::Replies && unread > pool.size() / SMALL_ONE_IN);
        let has_turn = self.overdraft == Some(Class::Large) || !pool.is_overdrawn();
        (has_room || has_turn) && more <= self.free_bytes(plan) + unread
    }

    /// What the process has left beside the reservations.
    pub(super) fn free_bytes(&self, plan: &Plan) -> usize {
        plan.spare_bytes.saturating_sub(match self.account {
            Account::Work => self.memory.unallocated_bytes(),
            _ => self.memory.reserved_bytes().saturating_sub(self.resident()),
        })
    }

    fn has_room(&self, bytes: usize, class: Class) -> bool {
        let (memory, more) = (&self.memory, bytes - self.bytes);
        let (size, used) = (self.pool().size(), memory.pool_bytes(self.account));
        match class {
            Class::Small => {
                let (own, share) = (memory.held_bytes(self.account) + more, size / SMALL_ONE_IN);
                own <= share.min(self.pool().margin_bytes()).max(SMALL_BYTES_MAX)
                    || ((own <= share || used + more <= size + share)
                        && more + memory.unallocated_bytes() <= memory.plan().spare_bytes)
            }
            Class::Medium | Class::Large => {
                used + more <= size && more + self.left_for_work(bytes) <= memory.spare_bytes()
            }
        }
    }

    /// What a new large room for replies has to leave free beside others: work has to compute what fills them.
    fn left_for_work(&self, bytes: usize) -> usize {
        let others = self.memory.room_bytes().saturating_sub(self.bytes);
        let is_further = self.account == Account::Replies
            && self.bytes <= SMALL_BYTES_MAX
            && bytes.min(others) > SMALL_BYTES_MAX;
        if is_further { self.memory.work.size().min(others + bytes) } else { 0 }
    }

    /// Whether it has or gets the loan for so many bytes in all. Other reservations do not count: they were granted
    /// outside of the margin, and their holders may be waiting for this one.
    fn borrows(&mut self, bytes: usize, plan: &Plan) -> bool {
        let (memory, all) = (&self.memory, bytes.max(self.expected_bytes));
        let loan_of =
            |account: Account| memory.lines[account as usize].loan_bytes.load(Ordering::SeqCst);
        let other_loans = match self.account {
            Account::Requests => loan_of(Account::Replies) + loan_of(Account::Work),
            Account::Replies => loan_of(Account::Requests) + loan_of(Account::Work),
            // The others wait for it.
            Account::Work | Account::Names => 0,
        };
        // One loan after the other would fill the margin with replies that nobody reads. Short ones may still
        // have a little of it, or they would wait for as long as long ones are read slowly.
        let waits_for_readers = self.account == Account::Replies
            && (all > LESSER_SMALL_BYTES_MAX
                || plan.lendable_bytes() < plan.margin.loan_bytes_max())
            && memory.charged_bytes(Account::Replies) > self.pool().size() / SMALL_ONE_IN;
        let take = |lent| (lent == 0 || self.has_loan).then_some(all);
        let is_granted = self.may_borrow(bytes, plan)
            && !waits_for_readers
            && all - self.resident() + other_loans <= plan.lendable_bytes()
            && self
                .line()
                .loan_bytes
                .fetch_update(Ordering::SeqCst, Ordering::SeqCst, take)
                .is_ok();
        self.has_loan |= is_granted;
        is_granted
    }

    /// Such a buffer needs a reservation only in a crowd, which may have ended while it waited.
    pub(super) fn is_free(&self, bytes: usize) -> bool {
        bytes <= BUFFER_BYTES_MAX && self.account != Account::Work && !self.memory.is_crowded()
    }

    /// Whether it has or gets an overdraft for so many more bytes.
    fn overdraws(&mut self, more: usize, class: Class, free: usize, waited: Waited) -> bool {
        let fits = more <= free;
        match class {
            Class::Small => {
                let count_max = match (self.bytes > 0, fits) {
                    (true, true) => SMALL_OVERDRAFTS_MAX,
                    // The first is always granted: those who wait may have all the memory.
                    (true, false) => 1,
                    // New requests leave half of them to those that have filled the pool.
                    (false, true) if self.account == Account::Requests => SMALL_OVERDRAFTS_MAX / 2,
                    (false, _) => return false,
                };
                self.take_overdraft(class, |count| count < count_max || waited.is_overdue)
            }
            Class::Medium
                if fits
                    && self.account != Account::Replies
                    && self.take_overdraft(class, |count| count < MEDIUM_OVERDRAFTS_MAX) =>
            {
                true
            }
            Class::Medium | Class::Large => fits && self.overdraws_much(more, class, free, waited),
        }
    }

    /// The same for the one overdraft that has no limit but the process' memory.
    fn overdraws_much(&mut self, more: usize, class: Class, free: usize, waited: Waited) -> bool {
        let (memory, pool) = (&self.memory, self.pool());
        // One overdraft after the other would fill the process with what stays: replies that nobody reads, or input
        // behind blocked commands. Only further replies have to wait for slow readers.
        let charged = memory.all_held_bytes().saturating_sub(memory.reserved_bytes());
        let unread = memory.charged_bytes(Account::Replies);
        let may_begin = match self.account {
            Account::Work => true,
            Account::Requests | Account::Names => charged.saturating_sub(unread) <= pool.size(),
            Account::Replies => {
                charged <= pool.size()
                    && (class == Class::Medium || unread <= pool.size() / UNREAD_ONE_IN)
            }
        };
        let is_next = !waited.is_behind && self.leaves_claim(more, free);
        // A request keeps its memory until it has its replies, so those must not wait for requests.
        let is_overdrawn_by =
            |account: Account| memory.lines[account as usize].overdrafts.load(Ordering::SeqCst) > 0;
        let passes_requests = self.account == Account::Replies
            && waited.is_starved
            && more <= free / 2
            && is_overdrawn_by(Account::Requests)
            && !is_overdrawn_by(Account::Replies);
        self.take_overdraft(Class::Large, |count| {
            may_begin && ((count == 0 && is_next) || passes_requests || waited.is_overdue)
        })
    }

    /// A request of another node that was just refused cannot wait here, and is sent again. One that has much already
    /// must go on, or that claim would wait for it.
    fn leaves_claim(&self, more: usize, free: usize) -> bool {
        self.bytes > SMALL_BYTES_MAX || more + self.pool().claimed_bytes() <= free
    }

    /// Returns whether it has at least such an overdraft, or `may_join` so many others in place of its smaller one.
    fn take_overdraft(&mut self, class: Class, may_join: impl Fn(usize) -> bool) -> bool {
        if self.overdraft >= Some(class) {
            return true;
        }
        let add = |count| may_join(count).then_some(count + 1);
        let count = &self.pool().overdrafts[class as usize];
        let has_joined = count.fetch_update(Ordering::SeqCst, Ordering::SeqCst, add).is_ok();
        if has_joined {
            self.end_overdraft();
            self.line().overdrafts.fetch_add((class == Class::Large).into(), Ordering::SeqCst);
            self.overdraft = Some(class);
        }
        has_joined
    }
}
