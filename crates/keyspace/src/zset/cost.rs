//! What commands with many members spend from their budget if the sorted set is a listpack.

use super::Zset;
use crate::access::View;
use crate::budget::BudgetExceeded;
use crate::limits::Limit;
use crate::listpack::{PASSES_FREE, ScanLimits, ScanSize};

/// Passes over a listpack to set a score: to read the old one, to remove it, and to find the new place.
const UPDATE_PASSES: usize = 3;

impl Zset {
    /// What a search for a member passes.
    pub(super) fn scan_size(&self) -> ScanSize {
        match self {
            Zset::Small(small) => small.scan_size(),
            Zset::Large(_) => ScanSize::default(),
        }
    }
}

/// Spends the searches for `count` members. The error for another type is left to the command.
#[inline]
pub(crate) fn spend_searches(
    view: &View<'_>,
    key: &[u8],
    count: usize,
) -> Result<(), BudgetExceeded> {
    if count <= PASSES_FREE {
        return Ok(());
    }
    let zset = view.peek(key).and_then(|found| found.data::<Zset>().ok());
    zset.map_or(Ok(()), |zset| zset.scan_size().spend_searches(view.budget(), count))
}

/// Spends what it takes to set the scores of these members; `only_old`: none is added.
#[inline]
pub(super) fn spend_updates<'m>(
    view: &View<'_>,
    key: &[u8],
    members: impl ExactSizeIterator<Item = &'m [u8]> + Clone,
    only_old: bool,
) -> Result<(), BudgetExceeded> {
    if members.len() <= PASSES_FREE {
        return Ok(());
    }
    if only_old {
        return spend_searches(view, key, members.len() * UPDATE_PASSES);
    }
    let size = match view.peek(key).map(|found| found.data::<Zset>()) {
        None => ScanSize { entry_steps: 2, ..ScanSize::default() },
        Some(Ok(Zset::Small(small))) => small.scan_size(),
        Some(_) => return Ok(()),
    };
    let limits = ScanLimits {
        entries_max: view.limits().size(Limit::ZsetEntries),
        value_bytes_max: view.limits().size(Limit::ZsetValue),
    };
    let items = members.map(|member| (member, 0));
    size.times(UPDATE_PASSES).spend_additions(view.budget(), limits, items)
}
