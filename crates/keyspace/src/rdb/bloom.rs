//! Bloom filters: the options, then each layer with its bits.

use super::module::{PartWriter, Parts};
use crate::bloom::{Bloom, Layer, Size, expansion_of, redis_options};
use crate::value::Kind;
use crate::wire::Fault;

const DAMAGED: Fault = "a Bloom filter is damaged";

pub(super) fn put(filter: &Bloom, out: &mut Vec<u8>) {
    PartWriter::value(Kind::Bloom, out, |parts| {
        let (options, expansion) = redis_options(filter);
        parts.unsigned(filter.len());
        parts.unsigned(filter.layers().len() as u64);
        parts.unsigned(options.into());
        parts.unsigned(expansion.into());
        for layer in filter.layers() {
            let size = layer.size();
            parts.unsigned(size.capacity);
            parts.double(size.error_rate);
            parts.unsigned(size.hashes().into());
            parts.double(size.bits_per_item);
            parts.unsigned(8 * layer.bits().len() as u64);
            // The logarithm of the size, if it were a power of two.
            parts.unsigned(0);
            parts.string(&layer.bits().to_bytes());
            parts.unsigned(layer.len());
        }
    });
}

pub(super) fn read(parts: &mut Parts<'_, '_>) -> Result<Bloom, Fault> {
    let (len, count, options) = (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
    let expansion = expansion_of(options, parts.unsigned()?).ok_or(DAMAGED)?;
    let mut layers = Vec::new();
    for _ in 0..count {
        let (capacity, error_rate) = (parts.unsigned()?, parts.double()?);
        let (hashes, bits_per_item) = (parts.unsigned()?, parts.double()?);
        let size = Size { capacity, error_rate, bits_per_item };
        let (bits, rounded) = (parts.unsigned()?, parts.unsigned()?);
        let bytes = parts.string()?;
        if hashes != u64::from(size.hashes()) || bits != 8 * bytes.len() as u64 || rounded != 0 {
            return Err(DAMAGED);
        }
        layers.push(Layer::from_parts(size, parts.unsigned()?, bytes[..].into()).ok_or(DAMAGED)?);
    }
    let filter = Bloom::from_layers(expansion, layers);
    filter.filter(|filter| filter.len() == len).ok_or(DAMAGED)
}
