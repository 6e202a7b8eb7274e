//! What reading entries costs beyond the size of the stream, which commands spend from their [`Budget`].
//!
//! Three things multiply: an entry that a command returns again, a long name that is stored once but returned with
//! many entries, and the search for many ids in a node that is far larger than usual.
//!
//! Invariant: unless something is read again, only the elements of the reply are charged for a log that
//! [`Log::is_plain`]. So writes, which have to add up their cost before they read, skip that if they [`are_free`].

use super::id::Id;
use super::log::Log;
use super::node::Entry;
use crate::budget::{Budget, BudgetExceeded};

/// A name up to this length is not charged: its element of a reply takes about as much.
pub(super) const NAME_BYTES_FREE: usize = 64;

/// A search in a node of up to so many elements is not charged. With the default limits, only a node with a single
/// entry can have more.
pub(super) const NODE_ELEMENTS_FREE: usize = 4_096;

/// What the reply for an entry takes besides its fields, and for a field besides its text.
pub(super) const ENTRY_BYTES: usize = 160;
const FIELD_BYTES: usize = 96;

/// The elements of the reply for an entry, beside two for each field.
pub(super) const ENTRY_ELEMENTS: usize = 3;

/// Whether the budget has enough for any `count` entries of a log, if each is read once.
pub(super) fn are_free(budget: &Budget, log: &Log, count: usize) -> bool {
    log.is_plain() && budget.has_elements(count.saturating_mul(2 * NODE_ELEMENTS_FREE))
}

/// Whether a command has read the same stream or entry before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    First,
    Again,
}

/// Spends the searches for some ids.
pub(super) fn spend_on_searches(
    budget: &Budget,
    log: &Log,
    ids: &[Id],
) -> Result<(), BudgetExceeded> {
    if log.is_plain() || ids.len() == 1 {
        return Ok(());
    }
    ids.iter().try_for_each(|id| spend_on_search(budget, log, *id, Reading::First))
}

/// Spends the search for an id.
pub(super) fn spend_on_search(
    budget: &Budget,
    log: &Log,
    id: Id,
    reading: Reading,
) -> Result<(), BudgetExceeded> {
    let free = if reading == Reading::First { NODE_ELEMENTS_FREE } else { 0 };
    // A write may search three times, each through half of the node.
    budget.spend_work(2 * log.elements_around(id).saturating_sub(free) as u64)
}

/// Spends an entry of a reply.
pub(super) fn spend_on_entry(
    budget: &Budget,
    log: &Log,
    entry: &Entry<'_>,
    reading: Reading,
) -> Result<(), BudgetExceeded> {
    budget.spend_elements(ENTRY_ELEMENTS + 2 * entry.len())?;
    match reading {
        Reading::First if log.is_plain() => Ok(()),
        Reading::First => budget.spend_bytes(entry.shared_name_lens().map(name_bytes).sum()),
        Reading::Again => budget.spend_bytes(entry_bytes(entry)),
    }
}

/// What is charged for a name of this length each time that it is returned.
pub(super) fn name_bytes(len: usize) -> usize {
    len.saturating_sub(NAME_BYTES_FREE)
}

/// What the reply for an entry takes.
pub(super) fn entry_bytes(entry: &Entry<'_>) -> usize {
    ENTRY_BYTES + FIELD_BYTES * entry.len() + text_bytes(entry)
}

/// The bytes of an entry's names and values.
pub(super) fn text_bytes(entry: &Entry<'_>) -> usize {
    entry.fields().map(|(name, value)| name.len() + value.len()).sum()
}

/// Whether any item occurs twice.
pub(super) fn has_repeats<T: Ord + Copy>(items: &[T]) -> bool {
    if items.is_sorted_by(|left, right| left < right) {
        return false;
    }
    let mut sorted = items.to_vec();
    sorted.sort_unstable();
    sorted.windows(2).any(|pair| pair[0] == pair[1])
}
