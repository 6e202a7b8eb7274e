//! What commands with many fields spend from their budget: the searches in a listpack, and values that repeat.

use super::{Hash, HashRef};
use crate::access::View;
use crate::budget::{BYTES_MAX, BudgetExceeded};
use crate::limits::Limit;
use crate::listpack::{PASSES_FREE, ScanLimits, ScanSize};

/// Passes over a listpack to change a field that may expire: two to check it, one to find it, one for its new place.
const TIMED_PASSES: usize = 4;

/// Elements of a field that may expire.
const TIMED_PARTS: usize = 3;

impl HashRef<'_> {
    /// What a search for a field passes.
    pub(crate) fn scan_size(self) -> ScanSize {
        self.listpack().map_or(ScanSize::default(), |(listpack, has_expiries)| {
            ScanSize::of(listpack, if has_expiries { TIMED_PARTS } else { 2 })
        })
    }
}

/// Spends the searches for `count` fields.
#[inline]
pub(super) fn spend_searches(
    view: &View<'_>,
    key: &[u8],
    count: usize,
) -> Result<(), BudgetExceeded> {
    if count <= PASSES_FREE {
        return Ok(());
    }
    peek(view, key).map_or(Ok(()), |hash| hash.scan_size().spend_searches(view.budget(), count))
}

/// Spends the changes of the expiries of `count` fields.
pub(super) fn spend_expiries(
    view: &View<'_>,
    key: &[u8],
    count: usize,
) -> Result<(), BudgetExceeded> {
    if count <= PASSES_FREE {
        return Ok(());
    }
    spend_searches(view, key, count * TIMED_PASSES)
}

/// Spends what it takes to set these fields; `expire`: they get an expiry.
#[inline]
pub(super) fn spend_additions(
    view: &View<'_>,
    key: &[u8],
    pairs: &[[&[u8]; 2]],
    expire: bool,
) -> Result<(), BudgetExceeded> {
    if pairs.len() <= PASSES_FREE {
        return Ok(());
    }
    let limits = ScanLimits {
        entries_max: view.limits().size(Limit::HashEntries),
        value_bytes_max: view.limits().size(Limit::HashValue),
    };
    let is_long = |string: &&[u8]| string.len() > limits.value_bytes_max;
    if pairs.len() > limits.entries_max || pairs.as_flattened().iter().any(is_long) {
        // The hash is converted before the first field is set.
        return Ok(());
    }
    let mut size = match view.peek(key).map(|found| found.data::<Hash>()) {
        None => ScanSize { entry_steps: 2, ..ScanSize::default() },
        Some(Ok(hash)) if hash.listpack().is_some() => hash.scan_size(),
        Some(_) => return Ok(()),
    };
    if expire || size.entry_steps == TIMED_PARTS {
        size.entry_steps = TIMED_PARTS * TIMED_PASSES;
    }
    let items = pairs.iter().map(|[field, value]| (*field, value.len()));
    size.spend_additions(view.budget(), limits, items)
}

/// Spends the copies of values whose fields are named more than once.
pub(super) fn spend_repeated_values(
    view: &View<'_>,
    key: &[u8],
    fields: &[&[u8]],
) -> Result<(), BudgetExceeded> {
    // Searching a listpack once more takes long, and is needless if even that many copies of it would fit.
    let may_exceed = |hash: &HashRef<'_>| {
        let bytes = hash.listpack().map_or(usize::MAX, |(listpack, _)| listpack.bytes());
        bytes.saturating_mul(fields.len() - 1) > BYTES_MAX
    };
    let Some(hash) = peek(view, key).filter(may_exceed) else { return Ok(()) };
    let bytes = |field: &[u8]| hash.get(field, view.now_ms()).map_or(0, |value| value.len());
    view.budget().spend_repeats(fields.iter().map(|field| (*field, bytes(field))))
}

/// The hash at a key, without counting an access. The error for another type is left to the command.
fn peek<'v>(view: &'v View<'_>, key: &[u8]) -> Option<HashRef<'v>> {
    view.peek(key)?.data::<Hash>().ok()
}
