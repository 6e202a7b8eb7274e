//! The guard that keeps memory on an account. Nothing here waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::NoRoom;
use super::queue::Ticket;
use super::rules::{Class, SMALL_BYTES_MAX};
use crate::{Account, Memory};

/// Memory on an account, until this is dropped.
pub struct Held {
    pub(super) memory: Arc<Memory>,
    pub(super) account: Account,
    pub(super) bytes: usize,
    /// The bytes may not be allocated yet.
    pub(super) is_reserved: bool,
    /// The size to which it is known to grow.
    pub(super) expected_bytes: usize,
    /// It may exceed its pool as one of the few of this class.
    pub(super) overdraft: Option<Class>,
    /// It has the one loan of its account.
    pub(super) has_loan: bool,
    /// It has had to wait since it last shrank.
    pub(super) ticket: Option<Ticket>,
    /// So much of a reservation is known to be allocated.
    resident_bytes: usize,
    is_buffer: bool,
}

impl Held {
    pub(super) fn none(memory: &Arc<Memory>, account: Account) -> Held {
        Held {
            memory: memory.clone(),
            account,
            bytes: 0,
            is_reserved: true,
            expected_bytes: 0,
            overdraft: None,
            has_loan: false,
            ticket: None,
            resident_bytes: 0,
            is_buffer: false,
        }
    }

    /// Counts it as a client's buffer, which may grow to the [free room](Memory::free_room_bytes) without waiting.
    pub fn into_buffer(mut self) -> Held {
        self.count_as_buffer();
        self
    }

    pub(super) fn count_as_buffer(&mut self) {
        self.memory.imminent_bytes.fetch_sub(self.imminent(), Ordering::Relaxed);
        let is_new = !std::mem::replace(&mut self.is_buffer, true);
        self.memory.buffers.fetch_add(is_new.into(), Ordering::Relaxed);
    }

    /// Says to which size it is going to grow; 0: that is not known. It then waits among those of that size from its
    /// first step on, and leaves the room for smaller ones to them.
    pub fn expect(&mut self, bytes: usize) {
        self.expected_bytes = bytes;
    }

    /// Whether others may be waiting for it to shrink, since only a few can exceed the pool or borrow.
    #[inline]
    pub fn is_overdraft(&self) -> bool {
        self.overdraft.is_some() || self.has_loan
    }

    /// How much it is.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Says how much of it is allocated by now. The rest still has to fit when it grows.
    pub fn set_resident(&mut self, bytes: usize) {
        self.set_sizes(self.bytes, bytes);
    }

    /// Changes both, and with them the sums of what is resident and what is imminent.
    fn set_sizes(&mut self, bytes: usize, resident_bytes: usize) {
        let (resident, imminent) = (self.resident(), self.imminent());
        (self.bytes, self.resident_bytes) = (bytes, resident_bytes);
        let count = |sum: &AtomicUsize, before: usize, now: usize| {
            if self.is_reserved && now != before {
                sum.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
            }
        };
        count(&self.memory.resident_bytes, resident, self.resident());
        count(&self.memory.imminent_bytes, imminent, self.imminent());
    }

    /// What it may allocate at any moment, unless it waits for more. A buffer is filled at its client's pace instead.
    pub(crate) fn imminent(&self) -> usize {
        if self.is_reserved && !self.is_buffer { self.bytes - self.resident() } else { 0 }
    }

    /// What the measurements of the process have seen of it.
    pub(super) fn resident(&self) -> usize {
        self.resident_bytes.min(self.bytes)
    }

    /// Changes how much it is, without waiting.
    pub fn resize(&mut self, bytes: usize) {
        let before = self.bytes;
        if bytes == before {
            return;
        }
        self.set_sizes(bytes, self.resident_bytes);
        let (memory, change) = (&self.memory, bytes.wrapping_sub(before));
        memory.accounts[self.account as usize].fetch_add(change, Ordering::SeqCst);
        if self.is_reserved {
            memory.reserved[self.account as usize].fetch_add(change, Ordering::Relaxed);
        }
        if bytes < before {
            if bytes <= SMALL_BYTES_MAX || self.overdraft != Some(Class::Large) {
                self.end_overdraft();
            }
            self.end_loan();
            self.ticket = None;
            self.memory.pool(self.account).note_release();
        } else if memory.all_held_bytes() > memory.measure_at_bytes.load(Ordering::Relaxed) {
            memory.measure();
        }
    }

    /// Takes its loan out of what other accounts have to leave free, since measurements now see most of it. The next
    /// one of its own account still waits: one loan after the other would get around the pool.
    #[inline]
    pub fn note_loan_used(&mut self) {
        if self.has_loan {
            // 0 would say that nobody has the loan.
            self.line().loan_bytes.store(1, Ordering::SeqCst);
        }
    }

    /// Lets the next one borrow from the margin.
    #[inline]
    pub fn end_loan(&mut self) {
        if std::mem::take(&mut self.has_loan) {
            self.line().loan_bytes.store(0, Ordering::SeqCst);
            self.pool().note_release();
        }
    }

    pub(super) fn end_overdraft(&mut self) {
        let Some(class) = self.overdraft.take() else { return };
        let (pool, line) = (self.pool(), self.line());
        line.overdrafts.fetch_sub((class == Class::Large).into(), Ordering::SeqCst);
        pool.overdrafts[class as usize].fetch_sub(1, Ordering::SeqCst);
        pool.ended_overdrafts.fetch_add(1, Ordering::Relaxed);
    }

    /// Lets a charge of [`Account::Names`] be so many bytes, if clients may have that much together.
    pub fn keep(&mut self, bytes: usize) -> Result<(), NoRoom> {
        let (plan, more) = (self.memory.plan(), bytes.saturating_sub(self.bytes));
        let all = self.memory.held_bytes(self.account).saturating_add(more);
        let fits = more == 0 || (more <= plan.spare_bytes && all <= plan.clients_bytes_max);
        fits.then(|| self.resize(bytes)).ok_or(NoRoom)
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
