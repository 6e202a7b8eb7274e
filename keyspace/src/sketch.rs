//! What the probabilistic types share: the limit of their size, the fields that their commands' rows have in common,
//! the reply of their INFO commands, the parts in which SCANDUMP returns a filter, and what their items cost.

use resp::Reply;

use crate::access::Txn;
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{Flags, Keys, Spec, level};
use crate::events::Events;
use crate::object::Data;
use crate::string::STRING_BYTES_MAX;

/// The most bytes of a filter or sketch: those of the longest string. A client chooses the size of an empty one, and
/// all of it is allocated at once. Redis allocates whatever the machine allows; here, a failed allocation would stop
/// every replica.
pub(crate) const SKETCH_BYTES_MAX: u64 = STRING_BYTES_MAX;

/// The defaults for the rows of these types. Like those of all modules, their commands only notify of new keys.
pub(crate) const ROW: Spec = Spec {
    since: "8.0.0",
    keys: Keys::FIRST,
    events: Events::CREATED,
    needs_level: level::NEW,
    ..Spec::BASE
};

/// The flags of a write that may create a filter or sketch, or add a layer to it.
pub(crate) const EXPANDING: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPANDS);

/// Steps for an item that are not charged, since it takes about as long to receive it.
pub(crate) const ITEM_STEPS_FREE: u64 = 64;

/// A filter may grow by this many times its size without a charge. The usual expansions are 2 and 4.
const GROWTH_FREE: u64 = 4;

/// A write of at most so many steps is charged its worst case: every command has them.
const STEPS_IN_PLACE_MAX: u64 = 1 << 16;

/// The largest sketch that is copied to find out what a write costs: half of the budget.
const COPIED_BYTES_MAX: u64 = 64 << 20;

/// The most bytes of a part, as in Redis.
const PART_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The reply of an INFO command.
pub(crate) fn info<const N: usize>(fields: [(&'static str, Reply<'static>); N]) -> Reply<'static> {
    let named = fields.into_iter().map(|(name, value)| (Reply::Status(name.into()), value));
    Reply::Map(named.collect())
}

/// A count or size in a reply.
pub(crate) fn number(number: u64) -> Reply<'static> {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// The part at an offset in all `layers` of a filter, of which it has bytes of only one; `None` at the end.
pub(crate) fn part<'l>(
    layers: impl Iterator<Item = &'l [u8]>,
    mut offset: u64,
) -> Option<&'l [u8]> {
    for layer in layers {
        if offset < layer.len() as u64 {
            let rest = &layer[offset as usize..];
            return Some(&rest[..rest.len().min(PART_BYTES_MAX)]);
        }
        offset -= layer.len() as u64;
    }
    None
}

/// The bytes of a layer from an offset in all `layers`, to be overwritten with a part.
pub(crate) fn rest_of_layer<'l>(
    layers: impl Iterator<Item = &'l mut [u8]>,
    mut offset: u64,
) -> Option<&'l mut [u8]> {
    for layer in layers {
        if offset < layer.len() as u64 {
            return Some(&mut layer[offset as usize..]);
        }
        offset -= layer.len() as u64;
    }
    None
}

/// The steps to hash an item for each of so many rows and find its counter, without those that are free.
pub(crate) fn row_steps(depth: u64, item: &[u8]) -> u64 {
    // With 16 rows, an estimate is wrong once in 65,000 times.
    const ROWS_FREE: u64 = 16;
    depth.saturating_sub(ROWS_FREE).saturating_mul(2 + item.len() as u64 / 8)
}

/// What is charged for a filter that grows from one size to another.
pub(crate) fn charged_growth(bytes_before: u64, bytes: u64) -> usize {
    bytes.saturating_sub((1 + GROWTH_FREE) * bytes_before) as usize
}

/// Prepares a write that takes at most `steps_max`, but usually far fewer. Spends them all, or else returns a copy of
/// the sketch, on which [`edit`] spends only what it needs and can give up at any time.
pub(crate) fn spend_or_copy<T: Data + Clone>(
    budget: &Budget,
    sketch: &T,
    steps_max: u64,
) -> Result<Option<T>, BudgetExceeded> {
    let bytes = sketch.content_bytes() as u64;
    if budget.is_lifted() || steps_max <= STEPS_IN_PLACE_MAX.max(bytes) || bytes > COPIED_BYTES_MAX
    {
        return budget.spend_work(steps_max).map(|()| None);
    }
    budget.spend_bytes(bytes as usize)?;
    Ok(Some(sketch.clone()))
}

/// Changes the sketch at a key, or the `copy` of [`spend_or_copy`], which then replaces it. `change` also returns
/// whether anything is different. `None`: the key does not exist.
pub(crate) fn edit<T: Data, R>(
    txn: &mut Txn<'_>,
    key: &[u8],
    copy: Option<T>,
    change: impl FnOnce(&mut T, &Budget) -> Result<(R, bool), BudgetExceeded>,
) -> Result<Option<R>, Reply<'static>> {
    let Some(mut copy) = copy else {
        let paid = Budget::new();
        paid.lift();
        return edit_counting(txn, key, |sketch| change(sketch, &paid).expect("it has no limit"));
    };
    let outcome = change(&mut copy, txn.budget())?;
    edit_counting(txn, key, |sketch| {
        *sketch = copy;
        outcome
    })
}

/// Changes the sketch at a key, and counts its growth.
fn edit_counting<T: Data, R>(
    txn: &mut Txn<'_>,
    key: &[u8],
    change: impl FnOnce(&mut T) -> (R, bool),
) -> Result<Option<R>, Reply<'static>> {
    let mut growth = 0;
    let result = txn.edit::<T, _>(key, |sketch| {
        let before = sketch.content_bytes();
        let (result, is_changed) = change(sketch);
        if !is_changed {
            sketch.unchanged();
        }
        growth = sketch.content_bytes() as i64 - before as i64;
        result
    })?;
    txn.grow(|| growth);
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_dump_end_with_a_layer_or_at_the_limit() {
        let layers = [vec![1; PART_BYTES_MAX + 2], vec![2; 3]];
        let mut copy = [vec![0; PART_BYTES_MAX + 2], vec![0; 3]];
        let (mut offset, mut lengths) = (0, Vec::new());
        while let Some(part) = part(layers.iter().map(Vec::as_slice), offset) {
            let rest = rest_of_layer(copy.iter_mut().map(Vec::as_mut_slice), offset).unwrap();
            rest[..part.len()].copy_from_slice(part);
            lengths.push(part.len());
            offset += part.len() as u64;
        }
        assert_eq!(lengths, [PART_BYTES_MAX, 2, 3]);
        assert!(copy == layers);
        assert!(rest_of_layer(copy.iter_mut().map(Vec::as_mut_slice), offset).is_none());
    }
}
