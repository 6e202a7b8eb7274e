//! The digest: centroids, each the mean of some adjacent observations, and observations that are not merged yet.

use std::borrow::Cow;
use std::f64::consts::PI;

use super::sort::sort;
use crate::number::ln;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::pages::{COUNT_BYTES, Paged, Shared};
use crate::parts::InParts;
use crate::sketch::SKETCH_BYTES_MAX;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// Redis' default.
pub(super) const COMPRESSION_DEFAULT: u64 = 100;

/// Doubles up to this one are exact counts.
const WEIGHT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// A t-digest.
#[derive(Clone, Debug)]
pub(crate) struct Tdigest {
    compression: u64,
    /// In ascending order. They only change all at once.
    merged: Shared<Vec<Centroid>>,
    /// In the order in which they were added.
    unmerged: Paged<Centroid>,
    /// The sums of their weights.
    merged_weight: f64,
    unmerged_weight: f64,
    /// The extreme observations; the largest and the lowest double before the first one.
    min: f64,
    max: f64,
    /// How often centroids were merged.
    compressions: u64,
}

/// The mean of some observations, and their number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Centroid {
    pub(crate) mean: f64,
    pub(crate) weight: f64,
}

/// What a dump has of a digest. All its centroids are merged, except for a single observation.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    pub(crate) compression: u64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) compressions: u64,
    pub(crate) centroids: Vec<Centroid>,
}

impl Tdigest {
    /// An empty digest; `None` if it could become too large.
    pub(super) fn new(compression: u64) -> Option<Tdigest> {
        let is_valid =
            compression > 0 && compression <= SKETCH_BYTES_MAX / (6 * size_of::<Centroid>() as u64);
        is_valid.then(|| Tdigest {
            compression,
            merged: Shared::default(),
            unmerged: Paged::default(),
            merged_weight: 0.0,
            unmerged_weight: 0.0,
            min: f64::MAX,
            max: f64::MIN,
            compressions: 0,
        })
    }

    /// A digest from a dump; `None` if it is damaged.
    pub(crate) fn from_parts(parts: Parts) -> Option<Tdigest> {
        let Parts { compression, min, max, compressions, centroids } = parts;
        let mut digest = Tdigest::new(compression)?;
        let is_valid = |centroid: &Centroid| {
            centroid.weight >= 1.0
                && centroid.weight <= WEIGHT_MAX
                && centroid.weight.fract() == 0.0
                && (min..=max).contains(&centroid.mean)
        };
        let is_sorted = centroids.is_sorted_by(|left, right| left.mean <= right.mean);
        let bounds_are_finite = min.is_finite() && max.is_finite();
        if centroids.len() as u64 > digest.capacity()
            || !bounds_are_finite
            || !is_sorted
            || !centroids.iter().all(is_valid)
        {
            return None;
        }
        (digest.min, digest.max, digest.compressions) = (min, max, compressions);
        // Not `sum`, which is -0 without centroids.
        let weight = centroids.iter().fold(0.0, |sum, centroid| sum + centroid.weight);
        if weight > 1.0 {
            (digest.merged, digest.merged_weight) = (Shared::new(centroids), weight);
        } else {
            (digest.unmerged, digest.unmerged_weight) = (centroids[..].into(), weight);
        }
        Some(digest)
    }

    pub(crate) fn compression(&self) -> u64 {
        self.compression
    }

    /// The number of centroids with which it is merged.
    pub(crate) fn capacity(&self) -> u64 {
        6 * self.compression + 10
    }

    /// The number of centroids.
    pub(super) fn len(&self) -> usize {
        self.merged.len() + self.unmerged.len()
    }

    /// The merged centroids, then the others.
    pub(super) fn centroids(&self) -> impl Iterator<Item = &Centroid> {
        self.merged.iter().chain(self.unmerged.iter())
    }

    pub(crate) fn unmerged(&self) -> &Paged<Centroid> {
        &self.unmerged
    }

    pub(crate) fn merged(&self) -> &[Centroid] {
        &self.merged
    }

    pub(crate) fn merged_weight(&self) -> f64 {
        self.merged_weight
    }

    pub(crate) fn unmerged_weight(&self) -> f64 {
        self.unmerged_weight
    }

    /// The number of observations.
    pub(super) fn weight(&self) -> f64 {
        self.merged_weight + self.unmerged_weight
    }

    pub(crate) fn min(&self) -> f64 {
        self.min
    }

    pub(crate) fn max(&self) -> f64 {
        self.max
    }

    pub(crate) fn compressions(&self) -> u64 {
        self.compressions
    }

    /// Adds observations with this mean. Returns the steps that it took.
    pub(super) fn add(&mut self, centroid: Centroid) -> u64 {
        let is_full = self.len() as u64 + 1 == self.capacity();
        let steps = if is_full { self.merge() } else { 1 };
        self.min = self.min.min(centroid.mean);
        self.max = self.max.max(centroid.mean);
        self.unmerged_weight += centroid.weight;
        self.unmerged.push(centroid);
        steps
    }

    /// The digest with everything merged, for estimates. A single observation is never merged.
    pub(crate) fn to_merged(&self) -> Cow<'_, Tdigest> {
        if !self.can_merge() {
            return Cow::Borrowed(self);
        }
        let mut merged = self.clone();
        merged.merge();
        Cow::Owned(merged)
    }

    fn can_merge(&self) -> bool {
        !self.unmerged.is_empty() && self.weight() > 1.0
    }

    /// Merges adjacent centroids as far as the scale function k2 allows: the nearer to an end, the fewer. Returns the
    /// steps that it took.
    pub(super) fn merge(&mut self) -> u64 {
        if !self.can_merge() {
            return 0;
        }
        let mut centroids = Vec::with_capacity(self.len());
        centroids.extend_from_slice(&self.merged);
        std::mem::take(&mut self.unmerged).runs().for_each(|run| centroids.extend_from_slice(run));
        let steps = sort(&mut centroids) + 2 * centroids.len() as u64;
        let total = self.weight();
        let normalizer = self.compression as f64 / (2.0 * PI * total * ln(total));
        let (mut last, mut weight_before) = (0, 0.0);
        for at in 1..centroids.len() {
            let next = centroids[at];
            let weight = centroids[last].weight + next.weight;
            let step = weight * normalizer;
            let allows = |weight: f64| {
                let quantile = weight / total;
                step <= quantile * (1.0 - quantile)
            };
            if allows(weight_before) && allows(weight_before + weight) {
                let centroid = &mut centroids[last];
                centroid.weight = weight;
                centroid.mean += (next.mean - centroid.mean) * next.weight / weight;
            } else {
                weight_before += centroids[last].weight;
                last += 1;
                centroids[last] = next;
            }
        }
        centroids.truncate(last + 1);
        centroids.shrink_to_fit();
        self.merged = Shared::new(centroids);
        (self.merged_weight, self.unmerged_weight) = (total, 0.0);
        self.compressions += 1;
        steps
    }
}

impl Default for Tdigest {
    fn default() -> Tdigest {
        Tdigest::new(COMPRESSION_DEFAULT).expect("it is small")
    }
}

impl Data for Tdigest {
    const KIND: Kind = Kind::Tdigest;

    type Ref<'v> = &'v Tdigest;

    fn of(value: Value<'_>) -> Option<&Tdigest> {
        match value {
            Value::Object(Object::Tdigest(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Tdigest> {
        match object {
            Object::Tdigest(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Tdigest(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        let merged_bytes =
            size_of::<Vec<Centroid>>() + self.merged.capacity() * size_of::<Centroid>();
        size_of::<Tdigest>() + COUNT_BYTES + merged_bytes + self.unmerged.heap_bytes()
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn content_bytes(&self) -> usize {
        16 * self.len()
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        for number in [self.compression, self.compressions, self.merged.len() as u64] {
            put_varint(out, number);
        }
        for number in [self.merged_weight, self.unmerged_weight, self.min, self.max] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_varint(out, self.len() as u64);
        for centroid in self.centroids() {
            out.extend_from_slice(&centroid.mean.to_le_bytes());
            put_varint(out, centroid.weight as u64);
        }
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Tdigest, Fault> {
        const DAMAGED: Fault = "a damaged t-digest";
        let mut digest = Tdigest::new(reader.varint()?).ok_or(DAMAGED)?;
        digest.compressions = reader.varint()?;
        let merged = reader.varint()?;
        let mut number = || reader.u64().map(f64::from_bits);
        (digest.merged_weight, digest.unmerged_weight) = (number()?, number()?);
        (digest.min, digest.max) = (number()?, number()?);
        let count = reader.varint()?;
        // A digest that RESTORE filled to its capacity grows beyond it.
        if merged > count {
            return Err(DAMAGED);
        }
        let mut centroid = |_| {
            Ok(Centroid { mean: f64::from_bits(reader.u64()?), weight: reader.varint()? as f64 })
        };
        let mut sorted: Vec<Centroid> =
            (0..merged).map(&mut centroid).collect::<Result<_, Fault>>()?;
        sorted.shrink_to_fit();
        digest.merged = Shared::new(sorted);
        digest.unmerged = (merged..count).map(centroid).collect::<Result<_, Fault>>()?;
        Ok(digest)
    }
}

/// It moves whole: its commands, too, take time in proportion to all of its centroids.
impl InParts for Tdigest {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        self.encode(out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Tdigest, Fault> {
        Tdigest::decode(reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_after_a_clone_copies_a_few_pages() {
        let mut digest = Tdigest::new(2_000).unwrap();
        for mean in 0..20_000 {
            digest.add(Centroid { mean: mean.into(), weight: 1.0 });
        }
        let clone = digest.clone();
        digest.add(Centroid { mean: 0.5, weight: 1.0 });
        assert_eq!(digest.len(), clone.len() + 1);
        assert!(Shared::ptr_eq(&digest.merged, &clone.merged));
        assert!(crate::sketch::unshared_bytes(&digest.unmerged, &clone.unmerged) <= 4 << 10);
    }
}
