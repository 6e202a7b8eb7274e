//! What one command may cost beyond the size of its arguments and of the data that it names. Decision 0035.
//!
//! Redis executes a command and then replicates it, so one that exhausts the memory ends one process once. Here it is
//! in the log first, and would end every replica at every start. So a handler whose output or work *multiplies*, by a
//! repeated argument, a pattern, a count or a depth, spends that from its [`Budget`] first, and fails if it cannot.
//!
//! Invariants:
//! - A handler spends before it changes anything: a command that exceeds its budget has no effect.
//! - What it spends follows from its arguments and the content of its keys, never from capacities, sizes of types or
//!   clocks. Every replica and every later version has to refuse the same commands, so the constants here and the
//!   charges of writes are a format, of feature level 3.
//! - Writes that have run before are repeated without a budget: those of earlier levels, the effects of scripts, those
//!   of a slot that moves, and imported ones.
//!
//! Even one result can be more than a machine has left. So an entry also has a *ceiling* for the growth of the data,
//! and a handler spends the memory of what it builds from what is left below that. These charges are a format of
//! level 5. So are those for the elements of a reply, which take many times what they do in a compact collection.
//!
//! A client's read also takes what it spends from its [`Room`], and runs again if that has too little time or memory.

use std::cell::Cell;
use std::collections::BTreeSet;

use base::level;
use resp::Reply;

use crate::entry::GrowthLimits;
use crate::keyspace::Keyspace;
use crate::room::{Lack, Room};
use crate::shortage::Shortage;

/// Bytes that a command may make out of nothing. It may hold them three times: as a value, as a reply, and encoded.
pub(crate) const BYTES_MAX: usize = 128 << 20;
const COPIES: usize = 3;

/// Steps of a command, each of a few nanoseconds: a second or two.
pub(crate) const WORK_MAX: u64 = 1 << 28;

/// Steps of all commands of an entry, so that a pipeline or a transaction does not multiply them again.
const ENTRY_WORK_MAX: u64 = 2 * WORK_MAX;

/// Steps that a command always has, so that other clients in the same entry are not refused for ordinary commands.
const WORK_MIN: u64 = 1 << 16;

/// Raft's thread hands its other tasks over after so many steps, which take some ten milliseconds.
const LONG_STEPS: u64 = 1 << 22;

/// What a member of a large set, sorted set or hash takes beside its text, with its share of the table.
pub(crate) const SET_MEMBER_BYTES: usize = 32;
pub(crate) const ZSET_MEMBER_BYTES: usize = 64;
pub(crate) const HASH_FIELD_BYTES: usize = 48;

/// What an argument may take beside its bytes, while its command runs and as an element of a collection.
pub(crate) const ELEMENT_BYTES: usize = 48;

/// The same if the command answers each argument or keeps a table of them, as all may that lack
/// [`Flags::BULK`](crate::command::Flags::BULK). It counts from so many arguments on.
pub const ARGUMENT_WORK_BYTES: usize = 192;
/// See [`ARGUMENT_WORK_BYTES`].
pub const MANY_ARGUMENTS: usize = 4096;

/// What an element takes while it is sorted or combined with others.
pub(crate) const SCRATCH_BYTES: usize = 48;

/// What an element of a reply takes beside its text: its place in an array, and the least allocation for a text.
const REPLY_ELEMENT_BYTES: usize = 56;

/// What the elements of a reply may always take, so that the queues of a full machine can be drained.
const REPLY_BYTES_MIN: usize = 8 << 20;

/// The reply to a command that would take memory beyond `maxmemory`.
pub(crate) const OUT_OF_MEMORY: Reply<'static> = Shortage::Memory.reply();

/// A command would cost too much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BudgetExceeded {
    Bytes,
    Work,
    Ceiling,
}

impl From<BudgetExceeded> for Reply<'static> {
    fn from(exceeded: BudgetExceeded) -> Reply<'static> {
        Reply::error(match exceeded {
            BudgetExceeded::Bytes => {
                "ERR the result would be more than 128 MB larger than the data: ask for less in one command"
            }
            BudgetExceeded::Work => {
                "ERR the command would keep the shard busy for too long: ask for less in one command or pipeline"
            }
            BudgetExceeded::Ceiling => {
                "OOM a machine has too little memory left for the result of this command: store or ask for less at once, \
                 or give the machines more memory"
            }
        })
    }
}

/// The budget of the command that runs.
#[derive(Debug)]
pub(crate) struct Budget {
    /// `u64::MAX`: the command has no budget.
    work_max: Cell<u64>,
    work: Cell<u64>,
    bytes: Cell<usize>,
    /// What is left below the ceiling.
    headroom: Cell<usize>,
    /// What is left for the elements of the reply.
    reply_bytes: Cell<usize>,
    is_exceeded: Cell<bool>,
    /// Beyond so many steps, a read lacks time if its room limits that. Other work hands its thread over.
    brief_steps: Cell<u64>,
    has_time_limit: bool,
    /// The memory of a read's room, and what the command has taken of it.
    room_bytes: usize,
    taken_bytes: Cell<usize>,
    lack: Cell<Option<Lack>>,
}

impl Budget {
    /// The budget of a read.
    pub(crate) fn new() -> Budget {
        Budget {
            work_max: Cell::new(WORK_MAX),
            work: Cell::new(0),
            bytes: Cell::new(0),
            headroom: Cell::new(usize::MAX),
            reply_bytes: Cell::new(usize::MAX),
            is_exceeded: Cell::new(false),
            brief_steps: Cell::new(LONG_STEPS),
            has_time_limit: false,
            room_bytes: usize::MAX,
            taken_bytes: Cell::new(0),
            lack: Cell::new(None),
        }
    }

    /// Keeps the next reads within a room.
    #[inline]
    pub(crate) fn keep_within(&mut self, room: &Room) {
        (self.room_bytes, self.has_time_limit) = (room.bytes, room.steps.is_some());
        self.brief_steps.set(room.steps.unwrap_or(LONG_STEPS));
    }

    /// Why a read has to run again. It has then failed as if its budget were exceeded.
    #[inline]
    pub(crate) fn lack(&self) -> Option<Lack> {
        self.lack.get()
    }

    /// Counts memory that only the room of a read limits, before it is allocated.
    pub(crate) fn take_room(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        let taken = self.taken_bytes.get().saturating_add(bytes);
        self.taken_bytes.set(taken);
        if taken > self.room_bytes {
            let most = taken.saturating_add(COPIES * BYTES_MAX.saturating_sub(self.bytes.get()));
            let guess = Lack::guess(taken, self.room_bytes).min(most);
            self.lack.set(self.lack.get().or(Some(Lack::Work(guess))));
        }
        self.check(taken <= self.room_bytes, BudgetExceeded::Bytes)
    }

    /// Counts bytes of the reply, of new values or of temporary memory, before they are allocated.
    pub(crate) fn spend_bytes(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        self.check(self.bytes.get() <= BYTES_MAX || self.is_lifted(), BudgetExceeded::Bytes)?;
        self.take_room(bytes.saturating_mul(COPIES))?;
        self.spend_memory(bytes)
    }

    /// Counts memory that only the ceiling limits, before it is allocated.
    #[inline]
    pub(crate) fn spend_memory(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        let left = self.headroom.get().checked_sub(bytes);
        self.headroom.set(left.unwrap_or(0));
        self.check(left.is_some() || self.is_lifted(), BudgetExceeded::Ceiling)
    }

    /// Counts elements of the reply, or what takes as much until it exists, before they are allocated. A command whose
    /// reply can have far more elements than it has arguments has to do so, unless it takes them from its room.
    #[inline]
    pub(crate) fn spend_elements(&self, count: usize) -> Result<(), BudgetExceeded> {
        self.spend_temporary(count.saturating_mul(REPLY_ELEMENT_BYTES))
    }

    /// The same in bytes, for what is freed when the command ends. It also limits commands that add no data.
    #[inline]
    pub(crate) fn spend_temporary(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        let left = self.reply_bytes.get().checked_sub(bytes);
        self.reply_bytes.set(left.unwrap_or(0));
        self.check(left.is_some() || self.is_lifted(), BudgetExceeded::Ceiling)?;
        self.take_room(bytes)
    }

    /// Whether a write could spend so many. It saves an exact count.
    #[inline]
    pub(crate) fn has_elements(&self, count: usize) -> bool {
        count.saturating_mul(REPLY_ELEMENT_BYTES) <= self.reply_bytes.get()
    }

    /// Sets what the elements of the reply may take, for the command that has begun.
    #[inline]
    pub(crate) fn set_reply_bytes(&self, bytes: usize) {
        self.reply_bytes.set(bytes);
    }

    /// Whether so much memory could be spent. It saves an exact count.
    #[inline]
    pub(crate) fn has_headroom(&self, bytes: usize) -> bool {
        bytes <= self.headroom.get()
    }

    /// Sets the headroom of the command that has begun.
    pub(crate) fn set_headroom(&self, bytes: usize) {
        self.headroom.set(bytes);
    }

    /// Counts steps, before they are made.
    pub(crate) fn spend_work(&self, steps: u64) -> Result<(), BudgetExceeded> {
        self.work.set(self.work.get().saturating_add(steps));
        self.check(self.work.get() <= self.work_max.get(), BudgetExceeded::Work)?;
        if self.work.get() > self.brief_steps.get() { self.take_long() } else { Ok(()) }
    }

    #[cold]
    fn take_long(&self) -> Result<(), BudgetExceeded> {
        if self.has_time_limit {
            self.lack.set(self.lack.get().or(Some(Lack::Time(self.work.get() as usize))));
            return self.check(false, BudgetExceeded::Work);
        }
        self.brief_steps.set(u64::MAX);
        base::long_work::hand_over();
        Ok(())
    }

    /// Counts the bytes of each item whose name has come before, as in `MGET k k`. Names are compared only if all
    /// items together are too long.
    pub(crate) fn spend_repeats<N: Ord>(
        &self,
        items: impl Iterator<Item = (N, usize)> + Clone,
    ) -> Result<(), BudgetExceeded> {
        let all = items.clone().fold(self.bytes.get(), |sum, (_, bytes)| sum.saturating_add(bytes));
        if all <= BYTES_MAX {
            return Ok(());
        }
        let mut seen = BTreeSet::new();
        let mut repeats = items.filter_map(|(name, bytes)| (!seen.insert(name)).then_some(bytes));
        repeats.try_for_each(|bytes| self.spend_bytes(bytes))
    }

    /// Lets the rest of the command cost anything.
    pub(crate) fn lift(&self) {
        self.work_max.set(u64::MAX);
    }

    /// Whether the command has no budget: it has run before, and has to run in the same way.
    pub(crate) fn is_lifted(&self) -> bool {
        self.work_max.get() == u64::MAX
    }

    fn check(&self, is_within: bool, exceeded: BudgetExceeded) -> Result<(), BudgetExceeded> {
        self.is_exceeded.set(self.is_exceeded.get() || !is_within);
        if is_within { Ok(()) } else { Err(exceeded) }
    }

    /// Begins the next command, with at most this many steps.
    #[inline]
    pub(crate) fn begin(&self, work_max: u64) {
        self.work_max.set(work_max);
        self.work.set(0);
        self.bytes.set(0);
        self.headroom.set(usize::MAX);
        self.reply_bytes.set(usize::MAX);
        self.is_exceeded.set(false);
        self.taken_bytes.set(0);
    }

    /// Whether the command was refused.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }
}

/// What the commands of one entry may cost together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// `u64::MAX`: the commands have no budgets.
    work_left: u64,
    /// Commands with [`Flags::EXPANDS`](crate::command::Flags::EXPANDS) are refused while [`Keyspace::growth`] is above
    /// this.
    growth_max: Option<i64>,
    /// No such command takes [`Keyspace::growth`] beyond this.
    ceiling: Option<i64>,
    /// Whether such a command has run.
    has_grown: bool,
    /// What the elements of each reply may take.
    pub(crate) reply_bytes: usize,
}

impl Allowance {
    /// For writes that have run before.
    pub const UNLIMITED: Allowance = Allowance {
        work_left: u64::MAX,
        growth_max: None,
        ceiling: None,
        has_grown: false,
        reply_bytes: usize::MAX,
    };

    /// For commands that are in no log: each has its budget, and they share nothing.
    pub(crate) const EACH_ALONE: Allowance =
        Allowance { work_left: u64::MAX - 1, ..Allowance::UNLIMITED };

    /// What the commands of an entry have left at worst. One that is within this runs in any entry.
    pub(crate) const LEAST: Allowance =
        Allowance { work_left: 0, reply_bytes: REPLY_BYTES_MIN, ..Allowance::UNLIMITED };

    /// For the commands on a draft, which may add this many bytes. Like those of a transaction they are refused only
    /// far beyond that, or at the ceiling.
    pub(crate) fn of_draft(room_bytes: Option<i64>, ceiling: i64) -> Allowance {
        let growth_max = room_bytes.map(|room| room.saturating_add(BYTES_MAX as i64));
        Allowance {
            growth_max,
            ceiling: Some(ceiling),
            reply_bytes: reply_bytes(ceiling),
            ..Allowance::EACH_ALONE
        }
    }

    /// The steps of the next command.
    #[inline]
    pub(crate) fn work_max(&self) -> u64 {
        match self.work_left {
            u64::MAX => u64::MAX,
            left => left.clamp(WORK_MIN, WORK_MAX),
        }
    }

    /// Subtracts what a command has spent. One that was refused may have asked for more than it got.
    #[inline]
    pub(crate) fn subtract(&mut self, budget: &Budget) {
        if self.work_left != u64::MAX {
            let before = self.work_left;
            self.work_left = before.saturating_sub(budget.work.get().min(WORK_MAX));
            // Brief commands may take long together. An entry begins at a multiple.
            if before.wrapping_sub(1) / LONG_STEPS != self.work_left.wrapping_sub(1) / LONG_STEPS {
                base::long_work::hand_over();
            }
        }
    }

    /// Whether the growth of the data is counted.
    pub(crate) fn counts_growth(&self) -> bool {
        self.growth_max.is_some()
    }

    /// What is left below the ceiling; negative above it.
    pub(crate) fn headroom(&self, growth: i64) -> Option<i64> {
        self.ceiling.map(|ceiling| ceiling.saturating_sub(growth))
    }

    /// Whether [`Keyspace::growth`] includes the tables of collections.
    pub(crate) fn counts_tables(&self) -> bool {
        self.ceiling.is_some()
    }

    pub(crate) fn note_growth(&mut self) {
        self.has_grown = true;
    }

    /// Whether deleted keys are counted, so that a pipeline can store and delete in turn. That takes time, so other
    /// entries do without.
    pub(crate) fn has_grown(&self) -> bool {
        self.has_grown
    }

    /// Whether a command that expands may begin. Redis refuses no command in the middle of a transaction, and no
    /// consumer of a stream. These have a reserve: they are refused only where the alternative may be the end of the
    /// process.
    pub(crate) fn admits_growth(&self, growth: i64, has_reserve: bool) -> bool {
        let reserve = if has_reserve { BYTES_MAX as i64 } else { 0 };
        self.growth_max.is_none_or(|max| growth <= max.saturating_add(reserve))
    }
}

/// What the elements of a reply may take if the data may grow by so much.
fn reply_bytes(headroom: i64) -> usize {
    usize::try_from(headroom).unwrap_or(0).max(REPLY_BYTES_MIN)
}

impl Keyspace {
    /// Gives the commands of an entry their allowance.
    pub fn begin_entry(&self, GrowthLimits { max, ceiling }: GrowthLimits) {
        let has_budgets = self.level() >= level::TRANSACTIONS;
        let mut writer = self.writer();
        let headroom = ceiling.map(|ceiling| ceiling.saturating_sub(writer.growth));
        let reply_bytes = headroom.map_or(usize::MAX, reply_bytes);
        let limited = Allowance {
            work_left: ENTRY_WORK_MAX,
            growth_max: max,
            ceiling,
            has_grown: false,
            reply_bytes,
        };
        writer.allowance = if has_budgets { limited } else { Allowance::UNLIMITED };
    }

    /// Sets the allowance of the next writes, and returns what was left of the last one.
    pub fn replace_allowance(&self, allowance: Allowance) -> Allowance {
        std::mem::replace(&mut self.writer().allowance, allowance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_items_count() {
        let items = |names: [u8; 3]| names.into_iter().map(|name| (name, BYTES_MAX));
        assert_eq!(Budget::new().spend_repeats(items([1, 2, 1])), Ok(()));
        assert_eq!(Budget::new().spend_repeats(items([1, 1, 1])), Err(BudgetExceeded::Bytes));
    }

    #[test]
    fn an_entry_runs_out_of_work_except_for_ordinary_commands() {
        let mut allowance = Allowance { work_left: ENTRY_WORK_MAX, ..Allowance::UNLIMITED };
        let budget = Budget::new();
        let mut run = |steps| {
            budget.begin(allowance.work_max());
            let spent = budget.spend_work(steps);
            allowance.subtract(&budget);
            spent.is_ok()
        };
        assert_eq!(
            [WORK_MAX, WORK_MAX, WORK_MAX, WORK_MIN].map(&mut run),
            [true, true, false, true]
        );
    }
}
