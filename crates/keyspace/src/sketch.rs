//! What the probabilistic types share: the limit of their size, the fields that their commands' rows have in common,
//! the reply of their INFO commands, the bytes of a filter's layers and the parts in which SCANDUMP returns them, and
//! what their items cost.

use std::borrow::Cow;
use std::ops::{Deref, Range};

use resp::Reply;

use crate::access::Txn;
use crate::budget::{Budget, BudgetExceeded};
use crate::command::{Flags, Keys, Spec, level};
use crate::events::Events;
use crate::object::Data;
use crate::pages::{COUNT_BYTES, Paged, Shared};
use crate::parts::{MISPLACED, PartWriter};
use crate::psync::{Commands, Executed, command};
use crate::string::STRING_BYTES_MAX;
use crate::unit::Extent;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// The most bytes of a filter or sketch: those of the longest string. A client chooses the size of an empty one, and
/// all of it counts at once. Redis allocates whatever the machine allows; here, a failed allocation would stop every
/// replica.
pub(crate) const SKETCH_BYTES_MAX: u64 = STRING_BYTES_MAX;

/// The defaults for the rows of these types. Like those of all modules, their commands only notify of new keys.
pub(crate) const ROW: Spec = Spec {
    since: "8.0.0",
    keys: Keys::FIRST,
    events: Events::CREATED,
    needs_level: level::NEEDS_REDIS_8,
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

/// A page takes about this fraction more than its bytes, with its entry in the directory.
const PAGE_OVERHEAD_DIVISOR: usize = 64;

/// The bits or slots of a filter's layer. A filter can have a thousand layers, so their clones copy not even a page.
#[derive(Clone, Debug)]
pub(crate) struct LayerBytes(Shared<Paged<u8>>);

impl LayerBytes {
    pub(crate) fn zeros(len: usize) -> LayerBytes {
        LayerBytes(Shared::new(Paged::filled(len, 0)))
    }

    /// The bytes, to be changed.
    pub(crate) fn edit(&mut self) -> &mut Paged<u8> {
        Shared::make_mut(&mut self.0)
    }

    /// All bytes in one piece, for a dump.
    pub(crate) fn to_bytes(&self) -> Cow<'_, [u8]> {
        self.range(0..self.len())
    }

    /// The heap bytes of so many layers, which have `bytes` together.
    pub(crate) fn heap_bytes_of(layers: usize, bytes: usize) -> usize {
        layers * (COUNT_BYTES + size_of::<Paged<u8>>()) + bytes + bytes / PAGE_OVERHEAD_DIVISOR
    }

    /// Appends their length and, unless only the start is wanted, the bytes.
    pub(crate) fn encode(&self, extent: Extent, out: &mut WireWriter<'_>) {
        put_varint(out, self.len() as u64);
        if extent == Extent::Whole {
            self.runs().for_each(|run| out.extend_from_slice(run));
        }
    }

    /// Writes what the start of the layer with this number lacks.
    pub(crate) fn write_rest(&self, layer: usize, parts: &mut PartWriter<'_>) {
        write_runs(
            self,
            parts,
            |out| put_varint(out, layer as u64),
            |run, out| out.extend_from_slice(run),
        );
    }

    /// Reads one of those elements, after the layer's number.
    pub(crate) fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let run = read_run(self.len(), reader)?;
        self.edit().write(run.start, reader.bytes(run.len())?);
        Ok(())
    }

    /// Reads what [`LayerBytes::encode`] wrote. A start has only zeros.
    pub(crate) fn decode(extent: Extent, reader: &mut WireReader<'_>) -> Result<LayerBytes, Fault> {
        if extent == Extent::Start {
            let len = Some(reader.varint()?).filter(|len| *len <= SKETCH_BYTES_MAX);
            return Ok(LayerBytes::zeros(len.ok_or("a filter that is too large")? as usize));
        }
        let (len, mut bytes) = (reader.string_len()?, Paged::default());
        reader.pieces(len, |piece| bytes.extend_from_slice(piece))?;
        bytes.shrink_to_fit();
        Ok(LayerBytes(Shared::new(bytes)))
    }
}

/// Writes an array as elements of a move, page by page: what `head` writes, the page's place, and its `items`.
pub(crate) fn write_runs<T>(
    array: &Paged<T>,
    parts: &mut PartWriter<'_>,
    head: impl Fn(&mut WireWriter<'_>),
    items: impl Fn(&[T], &mut WireWriter<'_>),
) {
    let mut start = 0;
    for run in array.runs() {
        parts.element(|out| {
            head(out);
            [start, run.len()].into_iter().for_each(|number| put_varint(out, number as u64));
            items(run, out);
        });
        start += run.len();
    }
}

/// Reads the place of such a page, in an array of `len` items.
pub(crate) fn read_run(len: usize, reader: &mut WireReader<'_>) -> Result<Range<usize>, Fault> {
    let (start, count) = (reader.varint()?, reader.varint()?);
    let end = start.checked_add(count).filter(|end| *end <= len as u64).ok_or(MISPLACED)?;
    Ok(start as usize..end as usize)
}

impl From<&[u8]> for LayerBytes {
    fn from(bytes: &[u8]) -> LayerBytes {
        let mut bytes = Paged::from(bytes);
        bytes.shrink_to_fit();
        LayerBytes(Shared::new(bytes))
    }
}

impl Deref for LayerBytes {
    type Target = Paged<u8>;

    fn deref(&self) -> &Paged<u8> {
        &self.0
    }
}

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
    layers: impl Iterator<Item = &'l LayerBytes>,
    mut offset: u64,
) -> Option<Cow<'l, [u8]>> {
    for layer in layers {
        if offset < layer.len() as u64 {
            let start = offset as usize;
            return Some(layer.range(start..layer.len().min(start + PART_BYTES_MAX)));
        }
        offset -= layer.len() as u64;
    }
    None
}

/// Overwrites bytes from an offset in all `layers`. Returns whether the part fits into the layer there, and changes
/// nothing otherwise; `None` if there is no layer.
pub(crate) fn write_part<'l>(
    layers: impl Iterator<Item = &'l mut LayerBytes>,
    mut offset: u64,
    part: &[u8],
) -> Option<bool> {
    for layer in layers {
        if offset < layer.len() as u64 {
            let fits = part.len() <= layer.len() - offset as usize;
            if fits {
                layer.edit().write(offset as usize, part);
            }
            return Some(fits);
        }
        offset -= layer.len() as u64;
    }
    None
}

/// Repeats a command that ends with so many items, and has a reply for each that it tried, with only those that it
/// added. A Redis has no [`SKETCH_BYTES_MAX`], and so might add an item that was refused here.
pub(crate) fn repeat_added(executed: &Executed<'_>, item_count: usize) -> Option<Commands> {
    let Reply::Array(replies) = executed.reply else { return None };
    let (start, items) = executed.args.split_at(executed.args.len().checked_sub(item_count)?);
    let mut repeated = command(start);
    for (item, reply) in items.iter().zip(replies) {
        if matches!(reply, Reply::Boolean(true) | Reply::Integer(1)) {
            repeated.push(item.to_vec());
        }
    }
    Some(if repeated.len() > start.len() { vec![repeated] } else { Vec::new() })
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

/// The bytes of the pages that are not shared with a clone.
#[cfg(test)]
pub(crate) fn unshared_bytes<T>(items: &Paged<T>, clone: &Paged<T>) -> usize {
    let runs = items.runs().zip(clone.runs());
    runs.filter(|(run, other)| !std::ptr::eq(*run, *other)).map(|(run, _)| size_of_val(run)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_dump_end_with_a_layer_or_at_the_limit() {
        let bytes = [vec![1; PART_BYTES_MAX + 2], vec![2; 3]];
        let layers = bytes.each_ref().map(|bytes| LayerBytes::from(&bytes[..]));
        let mut copy = bytes.each_ref().map(|bytes| LayerBytes::zeros(bytes.len()));
        let (mut offset, mut lengths) = (0, Vec::new());
        while let Some(part) = part(layers.iter(), offset) {
            assert_eq!(write_part(copy.iter_mut(), offset, &part), Some(true));
            lengths.push(part.len());
            offset += part.len() as u64;
        }
        assert_eq!(lengths, [PART_BYTES_MAX, 2, 3]);
        assert_eq!(write_part(copy.iter_mut(), offset - 1, &[9, 9]), Some(false));
        assert_eq!(write_part(copy.iter_mut(), offset, &[]), None);
        assert!(copy.iter().map(LayerBytes::to_bytes).eq(bytes));
    }

    #[test]
    fn a_write_to_an_empty_layer_changes_one_byte() {
        for len in [1, 2_040, 4_081, 32 * 2_040, 33 * 2_040 + 5, 1_057 * 2_040] {
            let (mut layer, mut model) = (LayerBytes::zeros(len), vec![0; len]);
            for at in [0, len / 2, len - 1] {
                (layer.edit()[at], model[at]) = (1, 1);
            }
            assert!(layer.to_bytes() == model, "{len}");
        }
    }

    #[test]
    fn the_estimate_of_heap_bytes_is_close() {
        for len in [8, 3_000, 1 << 20] {
            let exact = COUNT_BYTES + size_of::<Paged<u8>>() + LayerBytes::zeros(len).heap_bytes();
            assert!(LayerBytes::heap_bytes_of(1, len).abs_diff(exact) <= exact / 50, "{len}");
        }
    }
}
