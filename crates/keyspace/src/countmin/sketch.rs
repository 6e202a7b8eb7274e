//! The sketch: rows of counters, of which each item has one per row (Cormode and Muthukrishnan, 2005).

use murmur2::murmur2;

use crate::object::{Data, Object};
use crate::packed::Value;
use crate::pages::Paged;
use crate::parts::{InParts, PartWriter};
use crate::sketch::{read_run, write_runs};
use crate::unit::Extent;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// A count-min sketch.
#[derive(Clone, Debug)]
pub(crate) struct CountMin {
    /// Counters in a row.
    width: u64,
    /// Rows.
    depth: u64,
    /// The sum of all increments.
    count: i64,
    /// Row after row. One with the highest value has overflowed.
    counters: Paged<u32>,
}

impl CountMin {
    /// A sketch without counts. The caller limits its size.
    pub(super) fn new(width: u64, depth: u64) -> CountMin {
        CountMin { width, depth, count: 0, counters: Paged::filled((width * depth) as usize, 0) }
    }

    /// A sketch from a dump; `None` if it is damaged.
    pub(crate) fn from_parts(
        width: u64,
        depth: u64,
        count: i64,
        mut counters: Paged<u32>,
    ) -> Option<CountMin> {
        let is_valid =
            width.checked_mul(depth) == Some(counters.len() as u64) && !counters.is_empty();
        counters.shrink_to_fit();
        is_valid.then_some(CountMin { width, depth, count, counters })
    }

    pub(crate) fn width(&self) -> u64 {
        self.width
    }

    pub(crate) fn depth(&self) -> u64 {
        self.depth
    }

    pub(crate) fn count(&self) -> i64 {
        self.count
    }

    pub(crate) fn counters(&self) -> &Paged<u32> {
        &self.counters
    }

    /// Counts an item this many times more. Returns its estimate.
    pub(super) fn add(&mut self, item: &[u8], increment: u64) -> u32 {
        self.count = self.count.wrapping_add(increment as i64);
        let increment = u32::try_from(increment).unwrap_or(u32::MAX);
        let mut estimate = u32::MAX;
        for row in 0..self.depth {
            let counter = &mut self.counters[position(self.width, row, item)];
            *counter = counter.saturating_add(increment);
            estimate = estimate.min(*counter);
        }
        estimate
    }

    /// How often an item was counted, or more.
    pub(super) fn estimate(&self, item: &[u8]) -> u32 {
        let counters = (0..self.depth).map(|row| self.counters[position(self.width, row, item)]);
        counters.min().expect("there is always a row")
    }
}

/// The index of an item's counter in a row.
fn position(width: u64, row: u64, item: &[u8]) -> usize {
    (row * width + u64::from(murmur2(item, row as u32)) % width) as usize
}

impl Default for CountMin {
    fn default() -> CountMin {
        CountMin::new(1, 1)
    }
}

impl Data for CountMin {
    const KIND: Kind = Kind::CountMin;

    type Ref<'v> = &'v CountMin;

    fn of(value: Value<'_>) -> Option<&CountMin> {
        match value {
            Value::Object(Object::CountMin(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut CountMin> {
        match object {
            Object::CountMin(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::CountMin(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        size_of::<CountMin>() + self.counters.heap_bytes()
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn content_bytes(&self) -> usize {
        4 * self.counters.len()
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Whole, out);
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<CountMin, Fault> {
        CountMin::decode_extent(Extent::Whole, reader)
    }
}

/// The serialized form. That of a start has zeros in place of its arrays.
impl CountMin {
    fn encode_extent(&self, extent: Extent, out: &mut WireWriter<'_>) {
        put_varint(out, self.width);
        put_varint(out, self.depth);
        out.extend_from_slice(&self.count.to_le_bytes());
        if extent == Extent::Whole {
            self.counters.runs().for_each(|run| put_counters(run, out));
        }
    }

    fn decode_extent(extent: Extent, reader: &mut WireReader<'_>) -> Result<CountMin, Fault> {
        let (width, depth) = (reader.varint()?, reader.varint()?);
        let count = reader.u64()? as i64;
        let len = width.checked_mul(depth).ok_or(DAMAGED)?;
        let counters = match extent {
            Extent::Whole => (0..len).map(|_| read_counter(reader)).collect::<Result<_, _>>()?,
            Extent::Start if len > crate::sketch::SKETCH_BYTES_MAX => return Err(DAMAGED),
            Extent::Start => Paged::filled(len as usize, 0),
        };
        CountMin::from_parts(width, depth, count, counters).ok_or(DAMAGED)
    }
}

impl InParts for CountMin {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Start, out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<CountMin, Fault> {
        CountMin::decode_extent(Extent::Start, reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        write_runs(&self.counters, parts, |_| {}, put_counters);
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        for at in read_run(self.counters.len(), reader)? {
            self.counters[at] = read_counter(reader)?;
        }
        Ok(())
    }
}

const DAMAGED: Fault = "a damaged count-min sketch";

fn put_counters(counters: &[u32], out: &mut WireWriter<'_>) {
    counters.iter().for_each(|counter| put_varint(out, (*counter).into()));
}

fn read_counter(reader: &mut WireReader<'_>) -> Result<u32, Fault> {
    u32::try_from(reader.varint()?).map_err(|_| DAMAGED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_after_a_clone_copies_a_few_pages() {
        let mut sketch = CountMin::new(100_000, 3);
        let clone = sketch.clone();
        assert_eq!((sketch.add(b"a", 2), sketch.estimate(b"b"), clone.estimate(b"a")), (2, 0, 0));
        assert!(crate::sketch::unshared_bytes(&sketch.counters, &clone.counters) <= 8 << 10);
    }
}
