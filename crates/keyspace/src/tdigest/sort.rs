//! Sorts centroids by their means, with equal means in the same order as in Redis.
//!
//! That order decides which centroids are merged, and so it affects estimates. It is that of a quicksort with the
//! middle element as pivot, which takes quadratic time if many means are equal.

use super::Centroid;

/// The most comparisons, a few milliseconds. With a compression of up to 200, no digest needs more.
const COMPARISONS_MAX: usize = 1_000_000;

/// Sorts with quicksort, or with a stable sort if that would take too long. Returns about how many comparisons it made.
pub(super) fn sort(centroids: &mut [Centroid]) -> u64 {
    let mut comparisons_left = COMPARISONS_MAX;
    let mut unsorted = vec![(0, centroids.len())];
    while let Some((start, end)) = unsorted.pop() {
        let part = &mut centroids[start..end];
        if part.len() < 2 {
            continue;
        }
        let Some(left) = comparisons_left.checked_sub(part.len()) else {
            centroids.sort_by(|left, right| left.mean.total_cmp(&right.mean));
            return COMPARISONS_MAX as u64
                + centroids.len() as u64 * u64::from(centroids.len().ilog2());
        };
        comparisons_left = left;
        let pivot = start + partition(part);
        unsorted.extend([(start, pivot), (pivot + 1, end)]);
    }
    (COMPARISONS_MAX - comparisons_left) as u64
}

/// Moves the smaller elements before the pivot (Lomuto's scheme). Returns its position.
fn partition(part: &mut [Centroid]) -> usize {
    let last = part.len() - 1;
    if last == 1 {
        // Equal elements stay where they are.
        if part[0].mean > part[1].mean {
            part.swap(0, 1);
        }
        return 0;
    }
    part.swap(last / 2, last);
    let mut smaller = 0;
    for at in 0..last {
        if part[at].mean < part[last].mean {
            part.swap(smaller, at);
            smaller += 1;
        }
    }
    part.swap(smaller, last);
    smaller
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn centroids(means: &[u16]) -> Vec<Centroid> {
        let centroid =
            |(at, mean): (usize, &u16)| Centroid { mean: f64::from(*mean), weight: at as f64 };
        means.iter().enumerate().map(centroid).collect()
    }

    fn check(means: &[u16]) {
        let mut sorted = centroids(means);
        sort(&mut sorted);
        assert!(sorted.is_sorted_by(|left, right| left.mean <= right.mean));
        sorted.sort_by(|left, right| left.weight.total_cmp(&right.weight));
        assert_eq!(sorted, centroids(means));
    }

    proptest! {
        #[test]
        fn all_centroids_are_sorted(means in prop::collection::vec(0..50_u16, 0..300)) {
            check(&means);
        }
    }

    #[test]
    fn many_equal_means_are_sorted_in_time() {
        check(&[7; 60_000]);
    }
}
