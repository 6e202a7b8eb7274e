//! Top-k lists: the options, all buckets as one string, the heap as another, and then its items.
//!
//! Redis writes its C structures, with addresses of items, which have no meaning to a reader.

use super::module::{PartWriter, Parts};
use crate::pages::Paged;
use crate::topk::{Bucket, Entry, Shape, TopK};
use crate::value::Kind;
use crate::wire::Fault;

const DAMAGED: Fault = "a top-k is damaged";

/// A fingerprint, the item's length, its address, the count, and four bytes that are not used.
const ENTRY_BYTES: usize = 24;

pub(super) fn put(top: &TopK, out: &mut Vec<u8>) {
    PartWriter::value(Kind::TopK, out, |parts| {
        let shape = top.shape();
        [shape.k, shape.width, shape.depth].into_iter().for_each(|number| parts.unsigned(number));
        parts.double(shape.decay);
        let (mut buckets, mut heap) = (Vec::new(), Vec::new());
        for bucket in top.buckets().iter() {
            buckets.extend_from_slice(&bucket.fingerprint.to_le_bytes());
            buckets.extend_from_slice(&bucket.count.to_le_bytes());
        }
        for entry in top.entries().iter() {
            let len = entry.item.as_ref().map_or(0, |item| item.len()) as u32;
            for number in [entry.fingerprint(), len, 0, 0, entry.count, 0] {
                heap.extend_from_slice(&number.to_le_bytes());
            }
        }
        parts.string(&buckets);
        parts.string(&heap);
        for entry in top.entries().iter() {
            parts.string(&[entry.item.as_deref().unwrap_or_default(), b"\0"].concat());
        }
    });
}

pub(super) fn read(parts: &mut Parts<'_, '_>) -> Result<TopK, Fault> {
    let (k, width, depth) = (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
    let shape = Shape { k, width, depth, decay: parts.double()? };
    let (buckets, heap) = (parts.string()?, parts.string()?);
    let (buckets, rest) = buckets.as_chunks::<8>();
    let (heap, heap_rest) = heap.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() || !heap_rest.is_empty() {
        return Err(DAMAGED);
    }
    let number = |bytes: &[u8], at: usize| {
        u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
    };
    let buckets = buckets
        .iter()
        .map(|bucket| Bucket { fingerprint: number(bucket, 0), count: number(bucket, 4) });
    let mut entries = Paged::default();
    for entry in heap {
        let (fingerprint, len, count) = (number(entry, 0), number(entry, 4), number(entry, 16));
        let text = parts.string()?;
        let (_, item) = text.split_last().ok_or(DAMAGED)?;
        // Even the empty item has a fingerprint.
        entries.push(match (fingerprint, len) {
            (0, 0) => Entry::default(),
            _ => Entry::new(item, count),
        });
    }
    TopK::from_parts(shape, buckets.collect(), entries).ok_or(DAMAGED)
}
