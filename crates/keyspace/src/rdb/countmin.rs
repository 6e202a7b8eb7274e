//! Count-min sketches: the dimensions, the total count, and all counters as one string.

use super::module::{PartWriter, Parts};
use crate::countmin::CountMin;
use crate::value::Kind;
use crate::wire::Fault;

pub(super) fn put(sketch: &CountMin, out: &mut Vec<u8>) {
    PartWriter::value(Kind::CountMin, out, |parts| {
        parts.unsigned(sketch.width());
        parts.unsigned(sketch.depth());
        parts.unsigned(sketch.count() as u64);
        let counters: Vec<u8> =
            sketch.counters().iter().flat_map(|counter| counter.to_le_bytes()).collect();
        parts.string(&counters);
    });
}

pub(super) fn read(parts: &mut Parts<'_, '_>) -> Result<CountMin, Fault> {
    let (width, depth, count) = (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
    let bytes = parts.string()?;
    let (counters, rest) = bytes.as_chunks::<4>();
    let counters = counters.iter().map(|counter| u32::from_le_bytes(*counter)).collect();
    let sketch = CountMin::from_parts(width, depth, count as i64, counters);
    sketch.filter(|_| rest.is_empty()).ok_or("a count-min sketch is damaged")
}
