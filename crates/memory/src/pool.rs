//! Reservations, and who waits for them. Clients have one pool, and work another.
//!
//! A reservation is granted by the first of these that applies:
//! 1. The pool has room. Small reservations have some more, also if another account has filled it.
//! 2. Nobody else overdraws the pool, and the process has the memory. So one request of any size goes on at a time,
//!    and requests that grow step by step cannot wait for each other for ever.
//! 3. It has waited for [`PATIENCE`], and the process has more memory than it was advised to.
//! 4. It is for replies, has waited as long, only requests overdraw the pool, and the process has twice the memory. A
//!    request keeps its memory until it has its replies, so those must not wait for requests.
//! 5. The accounts have stood still for [`SILENCE_MAX`], and the process has the memory. It then overdraws the pool too.
//!
//! It is refused if it could never fit, if only others that wait have the memory it needs, or if that silence ends
//! without the memory. If the process is just larger than usual, it gets [`SHRINKING_MAX`] to shrink.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout};

use crate::{Account, Memory, Plan};

/// The largest small reservation: a value of 1 MiB with its copies.
pub const SMALL_BYTES_MAX: usize = 4 << 20;

/// Small reservations may exceed the pool by this share of it. Each account may always have as much.
const SMALL_ONE_IN: usize = 4;

/// A guess leaves this share of the free memory, which may shrink until it is reserved.
const KEPT_FREE_ONE_IN: usize = 4;

/// See the module's documentation.
const PATIENCE: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 1_000 });
const STUCK_MAX: Duration = PATIENCE.saturating_mul(3);
const SHRINKING_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 15 });
const SILENCE_MAX: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 60 });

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

pub(crate) struct Pool {
    size: AtomicUsize,
    waiters: AtomicUsize,
    /// Those of them who are first in their queues, and have run out of patience.
    starved: AtomicUsize,
    /// The reservations that may exceed it.
    overdrafts: AtomicUsize,
    released: Notify,
}

impl Pool {
    pub(crate) fn new(size: usize) -> Pool {
        let (waiters, starved, overdrafts, released) = Default::default();
        Pool { size: size.into(), waiters, starved, overdrafts, released }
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

    fn note_release(&self) {
        if self.waiters() > 0 {
            self.released.notify_waiters();
        }
    }
}

/// The waiters of one account. They never queue behind those of another.
#[derive(Default)]
pub(crate) struct Line {
    /// For small reservations, for others, and for those that grow. Only the holder of one asks for room.
    queues: [Mutex<()>; 3],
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

/// What a waiter has seen of all accounts together. Small requests that come and go are no progress for it.
struct Progress {
    least_bytes: usize,
    most_bytes: usize,
    /// When they last left that range.
    at: Instant,
}

impl Progress {
    fn new() -> Progress {
        Progress { least_bytes: usize::MAX, most_bytes: 0, at: Instant::now() }
    }

    /// Takes a sample, and returns for how long there has been none.
    fn silence(&mut self, bytes: usize) -> Duration {
        if !(self.least_bytes..=self.most_bytes).contains(&bytes) {
            let (least_bytes, most_bytes) =
                (self.least_bytes.min(bytes), self.most_bytes.max(bytes));
            *self = Progress { least_bytes, most_bytes, at: Instant::now() };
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

    /// Reserves memory for what cannot wait, however full its pool is. It alone gets what others count twice, or those
    /// who can wait would leave it nothing.
    pub fn reserve_now(self: &Arc<Memory>, account: Account, bytes: usize) -> Result<Held, NoRoom> {
        let mut held = Held::none(self, account);
        let unallocated =
            self.reserved_bytes().saturating_sub(self.resident_bytes.load(Ordering::Relaxed));
        let fits = || bytes <= self.plan().spare_bytes.saturating_sub(unallocated);
        if bytes > SMALL_BYTES_MAX && !fits() {
            return Err(held.refusal(bytes, Instant::now()));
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
        }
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
        let queue = if is_small { 0 } else { 1 + usize::from(self.bytes > SMALL_BYTES_MAX) };
        let _first = match self.overdraws {
            true => None,
            false => Some(memory.lines[self.account as usize].queues[queue].lock().await),
        };
        if !is_small {
            since = Instant::now();
        }
        let (mut progress, mut hopeful_at, mut starved) = (Progress::new(), since, None);
        loop {
            let released = pool.released.notified();
            let (plan, is_impatient) = (memory.plan(), since.elapsed() >= PATIENCE);
            let is_overdue =
                progress.silence(memory.all_held_bytes()) >= self.silence_max(bytes, &plan);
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
        if has_room {
            self.resize(bytes);
        }
        has_room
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
        let reserved = memory.reserved_bytes().saturating_sub(self.resident());
        let free = plan.spare_bytes.saturating_sub(reserved);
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
                && more <= free / 2
                && own.load(Ordering::SeqCst) == 0;
            let add =
                |count: usize| (count == 0 || passes_requests || is_overdue).then_some(count + 1);
            self.overdraws =
                pool.overdrafts.fetch_update(Ordering::SeqCst, Ordering::SeqCst, add).is_ok();
            own.fetch_add(self.overdraws.into(), Ordering::SeqCst);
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
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt, poll};

    use super::*;
    use crate::system::System;

    const MB: usize = 1 << 20;

    /// Its clients have 480 MB.
    fn memory() -> Arc<Memory> {
        let memory = Arc::<Memory>::default();
        memory.set_limit(1024 * MB);
        memory
    }

    fn at_once(memory: &Arc<Memory>, mb: usize) -> Held {
        memory.reserve(Account::Replies, mb * MB).now_or_never().unwrap().unwrap()
    }

    #[tokio::test]
    async fn one_request_at_a_time_exceeds_the_pool_and_small_ones_pass() {
        let memory = memory();
        let (within, beyond) = (at_once(&memory, 450), at_once(&memory, 100));
        let mut third = pin!(memory.reserve(Account::Replies, 100 * MB));
        assert!(poll!(&mut third).is_pending());
        drop((at_once(&memory, 1), beyond));
        let third = third.await.unwrap();
        assert_eq!(memory.held_bytes(Account::Replies), 550 * MB);
        drop((within, third));
        assert_eq!((memory.all_held_bytes(), memory.reserved_bytes(), memory.waiters()), (0, 0, 0));
    }

    #[tokio::test]
    async fn a_waiter_is_not_refused_for_a_long_overdraft_while_the_process_has_the_memory() {
        let memory = memory();
        let overdraft = at_once(&memory, 500);
        let mut second = memory.reserve(Account::Requests, 100 * MB).await.unwrap();
        assert_eq!(second.grow(200 * MB).now_or_never(), Some(Ok(())));
        drop((overdraft, second));
        assert_eq!(memory.clients.overdrafts.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn a_request_that_overdraws_the_pool_gets_the_room_for_its_replies() {
        let memory = memory();
        let _request = memory.reserve(Account::Requests, 650 * MB).await.unwrap();
        let mut others = [MB, 100 * MB].map(|it| Box::pin(memory.reserve(Account::Requests, it)));
        others.iter_mut().for_each(|other| assert!(other.now_or_never().is_none()));
        for bytes in [MB, 100 * MB] {
            let room = timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Replies, bytes));
            assert!(room.await.unwrap().is_ok());
        }
    }

    #[tokio::test]
    async fn requests_that_grow_do_not_wait_for_each_other_for_ever() {
        let memory = memory();
        let grow = |_| async {
            let mut held = memory.nothing(Account::Requests);
            for mb in (20..=400).step_by(20) {
                held.grow(mb * MB).await?;
                tokio::task::yield_now().await;
            }
            Ok::<(), NoRoom>(())
        };
        assert_eq!(futures::future::join_all((0..10).map(grow)).await, [Ok(()); 10]);
    }

    #[tokio::test]
    async fn of_two_requests_that_need_each_others_memory_one_is_refused_soon() {
        let memory = memory();
        let grow = |mut held: Held| async move { held.grow(800 * MB).await };
        let both = futures::future::join_all([450, 450].map(|mb| grow(at_once(&memory, mb))));
        assert_eq!(timeout(SILENCE_MAX / 2, both).await.unwrap(), [Ok(()), Err(NoRoom)]);
    }

    #[tokio::test]
    async fn work_does_not_wait_long_for_the_room_of_replies_that_are_queued_behind_it() {
        let memory = memory();
        let _queued = at_once(&memory, 300);
        let work = timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Work, 700 * MB));
        assert!(work.await.unwrap().is_err());
    }

    #[tokio::test]
    async fn work_does_not_wait_long_for_what_another_waiter_has() {
        let memory = memory();
        let mut request = memory.reserve(Account::Requests, 200 * MB).await.unwrap();
        let _queued = at_once(&memory, 400);
        let mut growing = pin!(request.grow(300 * MB));
        assert!(poll!(&mut growing).is_pending());
        let work = timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Work, 400 * MB));
        assert!(work.await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_process_that_is_larger_than_its_data_gets_time_to_shrink() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("proc/self");
        let set_size = |mb: usize| {
            std::fs::write(folder.join("status"), format!("VmRSS: {} kB", mb << 10)).unwrap()
        };
        std::fs::create_dir_all(&folder).unwrap();
        set_size(800);
        let memory = Arc::new(Memory::of_system(System::below(root.path().into()), || {}));
        memory.set_limit(1024 * MB);
        let began = Instant::now();
        assert!(memory.reserve(Account::Replies, 300 * MB).await.is_err());
        assert!(began.elapsed() >= SHRINKING_MAX);
        let mut waiter = pin!(memory.reserve(Account::Replies, 300 * MB));
        assert!(poll!(&mut waiter).is_pending());
        set_size(400);
        memory.measure();
        assert!(waiter.await.is_ok());
    }

    #[test]
    fn what_cannot_wait_gets_the_memory_that_others_count_twice() {
        let memory = memory();
        let (mut queued, _input) =
            (at_once(&memory, 720), memory.charge(Account::Replies, 240 * MB));
        memory.measure();
        assert!(memory.reserve_now(Account::Requests, 60 * MB).is_err());
        queued.set_resident(240 * MB);
        assert!(memory.reserve_now(Account::Requests, 240 * MB).is_ok());
        assert!(memory.reserve_now(Account::Requests, 241 * MB).is_err());
        drop(queued);
        assert_eq!(memory.resident_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_guess_shrinks_to_what_is_free_but_exceeds_the_last_one() {
        let memory = memory();
        let affordable = |had: usize| memory.affordable_bytes(had * MB, 4 * had * MB) / MB;
        assert_eq!(affordable(64), 256);
        let _queued = at_once(&memory, 760);
        assert_eq!([16, 64, 150].map(affordable), [64, 150, 225]);
    }

    #[tokio::test]
    async fn small_requests_do_not_keep_a_waiter_waiting_for_ever() {
        let memory = memory();
        let _unread = memory.charge(Account::Replies, 600 * MB);
        let mut waiting = pin!(memory.reserve(Account::Replies, 100 * MB));
        for _ in 0..16 {
            match timeout(SILENCE_MAX / 8, &mut waiting).await {
                Ok(result) => return assert!(result.is_err()),
                Err(_) => drop(memory.charge(Account::Requests, MB)),
            }
        }
        panic!("it still waits");
    }

    #[tokio::test]
    async fn a_request_cannot_pass_the_limit_in_small_steps() {
        let memory = memory();
        let mut held = memory.nothing(Account::Requests);
        while held.bytes() < 2048 * MB && held.grow(held.bytes() + MB).await.is_ok() {}
        assert_eq!(held.bytes(), 960 * MB);
    }

    #[tokio::test]
    async fn what_can_never_fit_is_refused() {
        let memory = memory();
        let mut other = memory.charge(Account::Work, 1000);
        let releases = async {
            for bytes in (0..1000).rev() {
                other.resize(bytes);
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            refused = memory.reserve(Account::Work, 1000 * MB) => assert!(refused.is_err()),
            () = releases => panic!("it has waited for as long as others release memory"),
        }
    }

    #[tokio::test]
    async fn a_waiter_is_refused_only_if_nobody_reads() {
        let memory = memory();
        let mut unread = memory.charge(Account::Replies, 600 * MB);
        let mut waiting = pin!(memory.reserve(Account::Replies, 100 * MB));
        for mb in (590..600).rev() {
            assert!(timeout(SILENCE_MAX / 8, &mut waiting).await.is_err());
            unread.resize(mb * MB);
        }
        assert!(memory.is_starved());
        assert!(waiting.await.is_err());
    }
}
