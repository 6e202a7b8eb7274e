//! What searches in listpacks spend from a command's [`Budget`].
//!
//! A search is linear, so a command with many fields or members multiplies their number by the length of the listpack,
//! which the limits may allow to be any. Commands that search a few times, or in listpacks of ordinary sizes, spend
//! nothing, so that they are not refused after an expensive command in the same entry.
//!
//! Invariant: these numbers decide which writes are refused, so they are a format, like those of the budget.

use std::collections::HashSet;

use super::ListpackSlice;
use crate::budget::{Budget, BudgetExceeded};

/// Up to this many passes over a command's data count as linear work, and are not even estimated. Chosen by eye.
pub(crate) const PASSES_FREE: usize = 16;

/// Steps that the searches for a command's arguments do not spend: enough to fill a hash of the default limits.
const COMMAND_STEPS_FREE: u64 = 1 << 22;

/// A search in the largest listpack of the default limits: 512 fields with values of 64 bytes and expiries.
const ORDINARY_STEPS_MAX: u64 = 3 << 10;

/// Bytes that are compared or moved in the time of a step: a cache line.
const BYTES_PER_STEP: usize = 64;

/// The size of a collection that is searched or changed in linear time. The default is that of a hash table: nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScanSize {
    /// Fields or members.
    pub(crate) entries: usize,
    /// Steps to pass one of them.
    pub(crate) entry_steps: usize,
    pub(crate) bytes: usize,
}

/// The limits beyond which a listpack becomes a hash table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanLimits {
    pub(crate) entries_max: usize,
    pub(crate) value_bytes_max: usize,
}

impl ScanSize {
    /// That of a listpack whose entries have `parts` elements each.
    pub(crate) fn of(listpack: &ListpackSlice, parts: usize) -> ScanSize {
        ScanSize { entries: listpack.len() / parts, entry_steps: parts, bytes: listpack.bytes() }
    }

    /// The same for an operation that passes the entries several times.
    pub(crate) fn times(self, passes: usize) -> ScanSize {
        ScanSize { entry_steps: self.entry_steps * passes, ..self }
    }

    /// The steps of one operation.
    pub(crate) fn steps(self) -> u64 {
        (self.entries * self.entry_steps + self.bytes / BYTES_PER_STEP) as u64
    }

    /// The part of them that only raised limits allow.
    pub(crate) fn excess_steps(self) -> u64 {
        self.steps().saturating_sub(ORDINARY_STEPS_MAX)
    }

    /// Spends an operation that adds nothing for each of `count` arguments.
    pub(crate) fn spend_searches(
        self,
        budget: &Budget,
        count: usize,
    ) -> Result<(), BudgetExceeded> {
        spend_for_arguments(budget, self.steps().saturating_mul(count as u64))
    }

    /// Spends an operation for each name, which is added if it is new. Names come with the length of their values.
    pub(crate) fn spend_additions<'a>(
        mut self,
        budget: &Budget,
        limits: ScanLimits,
        items: impl Iterator<Item = (&'a [u8], usize)> + Clone,
    ) -> Result<(), BudgetExceeded> {
        let entries_max = limits.entries_max.max(self.entries);
        let (count, bytes) = items.clone().fold((0, self.bytes), |(count, sum), (name, value)| {
            (count + 1, sum + name.len() + value)
        });
        let largest = ScanSize { entries: entries_max.min(self.entries + count), bytes, ..self };
        if largest.steps().saturating_mul(count as u64) <= COMMAND_STEPS_FREE {
            return Ok(());
        }
        // A longer name is new, and so converts the listpack.
        let name_bytes_max = limits.value_bytes_max.max(self.bytes);
        let (mut seen, mut steps) = (HashSet::new(), 0_u64);
        for (name, value_bytes) in items {
            steps = steps.saturating_add(self.steps());
            if seen.insert(name) {
                self.entries = entries_max.min(self.entries + 1);
                self.bytes += name.len().min(limits.value_bytes_max);
            }
            self.bytes += value_bytes;
            if seen.len() > entries_max || name.len() > name_bytes_max {
                break;
            }
        }
        spend_for_arguments(budget, steps)
    }
}

/// Spends the steps of the operations for all arguments of a command.
pub(crate) fn spend_for_arguments(budget: &Budget, steps: u64) -> Result<(), BudgetExceeded> {
    budget.spend_work(steps.saturating_sub(COMMAND_STEPS_FREE))
}
