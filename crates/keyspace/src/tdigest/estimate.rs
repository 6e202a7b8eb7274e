//! Estimates from a merged digest: quantiles, ranks and means.
//!
//! Half of a centroid's observations are assumed on each side of its mean, evenly spread to the next one. A centroid of
//! one observation is exact.

use super::{Centroid, Tdigest};

/// The value below which this share of the observations is. NaN if there is none, and, as in Redis, in some cases
/// where the extreme observation occurs twice.
pub(super) fn quantile(digest: &Tdigest, share: f64) -> f64 {
    let (centroids, total) = centroids_and_weight(digest);
    let ([first, ..], [.., last]) = (centroids, centroids) else { return f64::NAN };
    if centroids.len() == 1 {
        return first.mean;
    }
    let index = share * total;
    let (min, max) = (digest.min(), digest.max());
    if first.weight > 1.0 && index < first.weight / 2.0 {
        return min + (index - 1.0) / (first.weight / 2.0 - 1.0) * (first.mean - min);
    }
    if index < 1.0 {
        return min;
    }
    if index > total - 1.0 {
        return max;
    }
    let above = total - index;
    if last.weight > 1.0 && above <= last.weight / 2.0 {
        return max - (above - 1.0) / (last.weight / 2.0 - 1.0) * (max - last.mean);
    }
    let mut index_of_mean = first.weight / 2.0;
    for pair in centroids.windows(2) {
        let distance = (pair[0].weight + pair[1].weight) / 2.0;
        if index_of_mean + distance > index {
            return between(
                pair[0],
                pair[1],
                index - index_of_mean,
                index_of_mean + distance - index,
            );
        }
        index_of_mean += distance;
    }
    max
}

/// The centroids in order, and their weight. A single observation is never merged, and is in order as it is.
fn centroids_and_weight(digest: &Tdigest) -> (&[Centroid], f64) {
    match (digest.merged(), digest.unmerged().run_at(0)) {
        (single @ [only], []) | ([], single @ [only]) => (single, only.weight),
        _ => (digest.merged(), digest.merged_weight()),
    }
}

/// The value between two centroids, by the distances of its index from both.
fn between(left: Centroid, right: Centroid, mut after: f64, mut before: f64) -> f64 {
    // A single observation takes half of an index on each side.
    if left.weight == 1.0 {
        if after < 0.5 {
            return left.mean;
        }
        after -= 0.5;
    }
    if right.weight == 1.0 {
        if before <= 0.5 {
            return right.mean;
        }
        before -= 0.5;
    }
    let mean = (left.mean * before + right.mean * after) / (before + after);
    // Rounding may move it out of the range.
    left.mean.max(mean.min(right.mean))
}

/// The share of observations below `value`, with half of those that equal it; NaN if there are none.
pub(super) fn cdf(digest: &Tdigest, value: f64) -> f64 {
    let (centroids, total) = centroids_and_weight(digest);
    let ([first, ..], [.., last]) = (centroids, centroids) else { return f64::NAN };
    let (min, max) = (digest.min(), digest.max());
    if value < min {
        return 0.0;
    }
    if value > max {
        return 1.0;
    }
    if value < first.mean {
        return tail(value - min, first.mean - min, first.weight) / total;
    }
    if value > last.mean {
        return 1.0 - tail(max - value, max - last.mean, last.weight) / total;
    }
    let mut below = 0.0;
    for (at, pair) in centroids.windows(2).enumerate() {
        if pair[0].mean == value {
            let equal = centroids[at..].iter().take_while(|centroid| centroid.mean == value);
            return (below + equal.map(|centroid| centroid.weight).sum::<f64>() / 2.0) / total;
        }
        if value < pair[1].mean {
            return within(below, pair[0], pair[1], value) / total;
        }
        below += pair[0].weight;
    }
    1.0 - 0.5 / total
}

/// How many observations are between an extreme and a value before the mean of the centroid at that end.
fn tail(distance: f64, whole: f64, weight: f64) -> f64 {
    if distance == 0.0 { 0.5 } else { 1.0 + distance / whole * (weight / 2.0 - 1.0) }
}

/// How many observations are below a value between two centroids, with those `below` both.
fn within(below: f64, left: Centroid, right: Centroid, value: f64) -> f64 {
    let single = |centroid: Centroid| if centroid.weight == 1.0 { 0.5 } else { 0.0 };
    let (left_single, right_single) = (single(left), single(right));
    if left_single + right_single == 1.0 {
        return below + 1.0;
    }
    let spread = (left.weight + right.weight) / 2.0 - left_single - right_single;
    let base = below + left.weight / 2.0 + left_single;
    base + spread * (value - left.mean) / (right.mean - left.mean)
}

/// The mean of the observations between two quantiles; NaN if there are none.
pub(super) fn trimmed_mean(digest: &Tdigest, low: f64, high: f64) -> f64 {
    let (centroids, total) = centroids_and_weight(digest);
    let (start, end) = ((total * low).floor(), (total * high).ceil());
    let (mut before, mut sum, mut weight) = (0.0, 0.0, 0.0);
    for centroid in centroids {
        let after = before + centroid.weight;
        let inside = centroid.weight.min(after - start).min(end - before);
        if inside > 0.0 {
            sum += centroid.mean * inside;
            weight += inside;
        }
        before = after;
    }
    sum / weight
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn digest(values: &[f64]) -> Tdigest {
        let mut digest = Tdigest::default();
        for value in values {
            digest.add(Centroid { mean: *value, weight: 1.0 });
        }
        digest.merge();
        digest
    }

    proptest! {
        /// The paper's bound for this scale function: the error of a quantile q is some q * (1 - q) / compression,
        /// but at least an observation.
        #[test]
        fn errors_of_quantiles_shrink_towards_the_ends(
            values in prop::collection::vec(-1e6..1e6, 2..6_000_usize),
            share in 0.0..1.0,
        ) {
            let digest = digest(&values);
            let mut sorted = values;
            sorted.sort_by(f64::total_cmp);
            let len = sorted.len() as f64;
            let estimate = quantile(&digest, share);
            let rank = sorted.partition_point(|value| *value < estimate) as f64;
            // The logarithm is that of the scale function.
            let allowed = 2.0 * len.ln() * share * (1.0 - share) / 100.0 + 3.0 / len;
            prop_assert!((rank / len - share).abs() <= allowed, "{rank} of {len} for {share}");
            prop_assert!((cdf(&digest, estimate) - share).abs() <= allowed + 2.0 / len);
        }

        #[test]
        fn few_observations_are_exact(values in prop::collection::btree_set(-99..99, 1..20)) {
            let values: Vec<f64> = values.into_iter().map(f64::from).collect();
            let digest = digest(&values);
            for (at, value) in values.iter().enumerate() {
                prop_assert_eq!(quantile(&digest, (at as f64 + 0.5) / values.len() as f64), *value);
            }
        }
    }
}
