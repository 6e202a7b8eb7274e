//! T-digests: the state, then the means of all centroids, then their weights.

use super::module::{PartWriter, Parts};
use crate::tdigest::{self, Centroid, Tdigest};
use crate::value::Kind;
use crate::wire::Fault;

const DAMAGED: Fault = "a t-digest is damaged";

pub(super) fn put(digest: &Tdigest, out: &mut Vec<u8>) {
    let digest = digest.to_merged();
    PartWriter::value(Kind::Tdigest, out, |parts| {
        let merged = digest.merged();
        parts.double(digest.compression() as f64);
        parts.double(digest.min());
        parts.double(digest.max());
        parts.unsigned(digest.capacity());
        parts.unsigned(merged.len() as u64);
        // A single observation is never merged. Redis does not write it, but it equals the extremes.
        parts.unsigned(digest.unmerged().len() as u64);
        parts.unsigned(digest.compressions());
        parts.double(digest.merged_weight());
        parts.double(digest.unmerged_weight());
        merged.iter().for_each(|centroid| parts.double(centroid.mean));
        merged.iter().for_each(|centroid| parts.double(centroid.weight));
    });
}

pub(super) fn read(parts: &mut Parts<'_, '_>) -> Result<Tdigest, Fault> {
    let (compression, min, max) = (parts.double()?, parts.double()?, parts.double()?);
    let (_capacity, merged, unmerged) = (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
    let compressions = parts.unsigned()?;
    let (_merged_weight, _unmerged_weight) = (parts.double()?, parts.double()?);
    let mut centroids = Vec::new();
    for _ in 0..merged {
        centroids.push(Centroid { mean: parts.double()?, weight: 0.0 });
    }
    for centroid in &mut centroids {
        centroid.weight = parts.double()?;
    }
    match (merged, unmerged) {
        (_, 0) => {}
        (0, 1) => centroids.push(Centroid { mean: min, weight: 1.0 }),
        _ => return Err(DAMAGED),
    }
    let compression = compression as u64;
    let parts = tdigest::Parts { compression, min, max, compressions, centroids };
    Tdigest::from_parts(parts).ok_or(DAMAGED)
}
