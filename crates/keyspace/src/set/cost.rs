//! What commands with many members or many sets spend from their budget.

use std::collections::HashSet;

use super::Set;
use super::intset::Intset;
use crate::access::View;
use crate::budget::{Budget, BudgetExceeded, SET_MEMBER_BYTES};
use crate::limits::{Limit, Limits};
use crate::listpack::{PASSES_FREE, ScanLimits, ScanSize, spend_for_arguments};
use crate::number::parse_i64;
use crate::value::StringValue;

/// Bytes that a change of an intset moves for each member: half of the members, of up to eight bytes.
const INTEGER_MOVED_BYTES: usize = 4;

/// The most bytes of an integer in a listpack.
const INTEGER_BYTES_MAX: usize = 10;

/// Steps of a search in a hash table, which may miss the cache.
const LOOKUP_STEPS: usize = 16;

/// Bytes of a member that are hashed and compared in the time of a step.
const HASHED_BYTES_PER_STEP: usize = 8;

/// The steps to find a member in a hash table.
pub(crate) fn lookup_steps(member: StringValue<'_>) -> u64 {
    (LOOKUP_STEPS + member.len() / HASHED_BYTES_PER_STEP) as u64
}

/// The steps to search each of these members in `count` hash tables, beyond what their short members would take. A
/// difference does so only if the tables have as many members together, so the rest is linear.
pub(crate) fn long_lookup_steps<'m>(
    members: impl Iterator<Item = StringValue<'m>>,
    count: usize,
) -> u64 {
    if count <= PASSES_FREE {
        return 0;
    }
    let excess = |member| lookup_steps(member).saturating_sub(2 * LOOKUP_STEPS as u64);
    members.map(excess).sum::<u64>().saturating_mul(count as u64)
}

/// The steps of the searches that exceed what reading `members` would take.
pub(super) fn surplus_lookup_steps(searches: usize, members: usize) -> u64 {
    searches.saturating_sub(members.saturating_mul(PASSES_FREE)).saturating_mul(LOOKUP_STEPS) as u64
}

impl Set {
    /// What a search for a member passes.
    pub(crate) fn scan_size(&self) -> ScanSize {
        match self {
            Set::Small(listpack) => ScanSize::of(listpack, 1),
            Set::Ints(_) | Set::Large(_) => ScanSize::default(),
        }
    }

    /// What adding or removing a member passes or moves.
    pub(super) fn change_size(&self) -> ScanSize {
        match self {
            Set::Ints(ints) => intset_size(ints.len()),
            Set::Small(_) | Set::Large(_) => self.scan_size(),
        }
    }

    /// [`Set::add`] for a set that is not stored yet, so that the command can still fail.
    #[inline]
    pub(crate) fn add_within(
        &mut self,
        member: StringValue<'_>,
        limits: &Limits,
        budget: &Budget,
    ) -> Result<bool, BudgetExceeded> {
        let steps = self.change_size().excess_steps();
        if steps > 0 && !self.appends(member) {
            budget.spend_work(steps)?;
        }
        let is_new = self.add(member, limits);
        budget.spend_memory(if is_new { member.len() + SET_MEMBER_BYTES } else { 0 })?;
        Ok(is_new)
    }

    /// Whether a member goes to the end of an intset, which moves nothing.
    fn appends(&self, member: StringValue<'_>) -> bool {
        let Set::Ints(ints) = self else { return false };
        super::data::integer(member) > ints.ends().map(|(_, last)| last)
    }
}

/// The sets without those that have come before, unless there are only a few.
pub(super) fn distinct(mut sets: Vec<&Set>) -> Vec<&Set> {
    if sets.len() > PASSES_FREE {
        let mut seen = HashSet::new();
        sets.retain(|set| seen.insert(std::ptr::from_ref(*set)));
    }
    sets
}

/// Spends the removal of `count` members.
#[inline]
pub(super) fn spend_removals(
    view: &View<'_>,
    key: &[u8],
    count: usize,
) -> Result<(), BudgetExceeded> {
    if count <= PASSES_FREE {
        return Ok(());
    }
    let set = view.peek(key).and_then(|found| found.data::<Set>().ok());
    set.map_or(Ok(()), |set| set.change_size().spend_searches(view.budget(), count))
}

/// Spends what it takes to add these members, after [`Set::choose_encoding`].
#[inline]
pub(super) fn spend_additions(
    view: &View<'_>,
    key: &[u8],
    members: &[&[u8]],
) -> Result<(), BudgetExceeded> {
    if members.len() <= PASSES_FREE {
        return Ok(());
    }
    let (empty, ints_max) = (Set::default(), view.limits().size(Limit::IntsetEntries));
    let limits = ScanLimits {
        entries_max: view.limits().size(Limit::SetEntries),
        value_bytes_max: view.limits().size(Limit::SetValue),
    };
    let fit_listpack = members.len() <= limits.entries_max;
    let size = match view.peek(key).map_or(Ok(&empty), |found| found.data::<Set>()) {
        Ok(Set::Ints(ints)) if members.len() <= ints_max => {
            let (steps, integers) = insertion_steps(ints, members, ints_max);
            spend_for_arguments(view.budget(), steps)?;
            if integers == members.len() || ints.len() >= limits.entries_max {
                return Ok(());
            }
            ScanSize { entries: ints.len(), entry_steps: 1, bytes: ints.len() * INTEGER_BYTES_MAX }
        }
        Ok(Set::Ints(ints)) if ints.is_empty() && fit_listpack => {
            ScanSize { entry_steps: 1, ..ScanSize::default() }
        }
        Ok(set @ Set::Small(_)) if fit_listpack => set.scan_size(),
        // A hash table from the start, or another type.
        _ => return Ok(()),
    };
    size.spend_additions(view.budget(), limits, members.iter().map(|member| (*member, 0)))
}

/// The steps to insert the integers that `members` begin with, and their number.
fn insertion_steps(ints: &Intset, members: &[&[u8]], len_max: usize) -> (u64, usize) {
    let (mut last, mut steps, mut count) = (ints.ends().map(|(_, last)| last), 0_u64, 0);
    let len_max = len_max.max(ints.len());
    for integer in members.iter().map_while(|member| parse_i64(member)) {
        if Some(integer) < last {
            steps = steps.saturating_add(intset_size(len_max.min(ints.len() + count)).steps());
        }
        last = last.max(Some(integer));
        count += 1;
    }
    (steps, count)
}

fn intset_size(len: usize) -> ScanSize {
    ScanSize { bytes: len * INTEGER_MOVED_BYTES, ..ScanSize::default() }
}
