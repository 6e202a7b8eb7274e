//! Cuckoo filters: the options, then the slots of each layer.

use super::module::{PartWriter, Parts};
use crate::cuckoo::{self, Cuckoo};
use crate::value::Kind;
use crate::wire::Fault;

const DAMAGED: Fault = "a cuckoo filter is damaged";

pub(super) fn put(filter: &Cuckoo, out: &mut Vec<u8>) {
    PartWriter::value(Kind::Cuckoo, out, |parts| {
        let options = filter.parts();
        let bucket_size = u64::from(options.bucket_size);
        parts.unsigned(filter.layers().len() as u64);
        parts.unsigned(options.buckets);
        parts.unsigned(options.len);
        parts.unsigned(options.deleted);
        parts.unsigned(bucket_size);
        parts.unsigned(options.iterations_max.into());
        parts.unsigned(options.expansion.into());
        for slots in filter.layers() {
            parts.unsigned(slots.len() as u64 / bucket_size);
            parts.string(&slots.to_bytes());
        }
    });
}

pub(super) fn read(parts: &mut Parts<'_, '_>) -> Result<Cuckoo, Fault> {
    let count = parts.unsigned()?;
    let mut number = || parts.unsigned();
    let (buckets, len, deleted) = (number()?, number()?, number()?);
    let (bucket_size, iterations_max, expansion) = (number()?, number()?, number()?);
    let options = cuckoo::Parts {
        buckets,
        bucket_size: u8::try_from(bucket_size).map_err(|_| DAMAGED)?,
        iterations_max: u16::try_from(iterations_max).map_err(|_| DAMAGED)?,
        expansion: u16::try_from(expansion).map_err(|_| DAMAGED)?,
        len,
        deleted,
    };
    let mut layers = Vec::new();
    for _ in 0..count {
        // The number of buckets follows from the options.
        parts.unsigned()?;
        layers.push(parts.string()?[..].into());
    }
    Cuckoo::from_parts(options, layers).ok_or(DAMAGED)
}
