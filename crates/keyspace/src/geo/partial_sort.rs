//! A partial sort: puts the first few items in order, with the same quicksort as Redis.
//!
//! The algorithm decides the order of equally distant members, which clients can see. So this is
//! the quicksort of Bentley and McIlroy ("Engineering a Sort Function", 1993), with their choice of
//! pivots. Where it would take quadratic time, which needs members that were chosen for that, the
//! rest is sorted by the standard library.

use std::cmp::Ordering;
use std::ops::Range;

/// Below `SHORT`, insertion sort is faster. Above `LONG`, one median of three is not a good pivot.
const SHORT: usize = 7;
const LONG: usize = 40;

/// Rounds of partitioning for each doubling of the length, before the standard library takes over.
/// Random input takes about two.
const ROUNDS_MAX: usize = 8;

/// Moves the first `count` items to the front, in order; sorts all if there are no more.
pub(super) fn partial_sort<T>(items: &mut [T], count: usize, compare: impl Fn(&T, &T) -> Ordering) {
    if count >= items.len() {
        return items.sort_by(compare);
    }
    let rounds = ROUNDS_MAX * (items.len().ilog2() as usize + 1);
    let mut open = vec![(0..items.len(), rounds)];
    while let Some((range, rounds)) = open.pop() {
        let part = &mut items[range.clone()];
        if part.len() < SHORT {
            insertion_sort(part, &compare);
            continue;
        }
        let Some(rounds) = rounds.checked_sub(1) else {
            part.sort_by(&compare);
            continue;
        };
        let (less, greater) = partition(part, &compare);
        for side in [less, greater] {
            let side = range.start + side.start..range.start + side.end;
            if side.len() > 1 && side.start < count {
                open.push((side, rounds));
            }
        }
    }
}

fn insertion_sort<T>(part: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    for end in 1..part.len() {
        for index in (1..=end).rev() {
            if compare(&part[index - 1], &part[index]) != Ordering::Greater {
                break;
            }
            part.swap(index - 1, index);
        }
    }
}

/// Moves items equal to the pivot to the middle. Returns the ranges of the lesser and the greater
/// ones.
fn partition<T>(
    part: &mut [T],
    compare: impl Fn(&T, &T) -> Ordering,
) -> (Range<usize>, Range<usize>) {
    part.swap(0, pivot(part, &compare));
    // In this order: equal, less, not yet seen, greater, equal. Equal items collect at both ends.
    let (mut equal_left, mut next_left) = (1, 1);
    let (mut equal_right, mut next_right) = (part.len(), part.len());
    loop {
        while next_left < next_right {
            match compare(&part[next_left], &part[0]) {
                Ordering::Greater => break,
                Ordering::Equal => {
                    part.swap(equal_left, next_left);
                    equal_left += 1;
                }
                Ordering::Less => {}
            }
            next_left += 1;
        }
        while next_left < next_right {
            match compare(&part[next_right - 1], &part[0]) {
                Ordering::Less => break,
                Ordering::Equal => {
                    equal_right -= 1;
                    part.swap(next_right - 1, equal_right);
                }
                Ordering::Greater => {}
            }
            next_right -= 1;
        }
        if next_left >= next_right {
            break;
        }
        part.swap(next_left, next_right - 1);
        next_left += 1;
        next_right -= 1;
    }
    let (less, greater) = (next_left - equal_left, equal_right - next_right);
    let len = part.len();
    exchange(part, 0, next_left, equal_left.min(less));
    exchange(part, next_left, len, greater.min(len - equal_right));
    (0..less, len - greater..len)
}

/// Exchanges `count` items from `start` on with those before `end`.
fn exchange<T>(part: &mut [T], start: usize, end: usize, count: usize) {
    for index in 0..count {
        part.swap(start + index, end - count + index);
    }
}

/// The middle item, the median of three, or the median of three such medians, depending on the
/// length.
fn pivot<T>(part: &[T], compare: impl Fn(&T, &T) -> Ordering) -> usize {
    let (len, middle) = (part.len(), part.len() / 2);
    if len == SHORT {
        return middle;
    }
    let median = |a: usize, b: usize, c: usize| {
        let less = |left: usize, right: usize| compare(&part[left], &part[right]).is_lt();
        if less(a, b) {
            if less(b, c) {
                b
            } else if less(a, c) {
                c
            } else {
                a
            }
        } else if less(c, b) {
            b
        } else if less(a, c) {
            a
        } else {
            c
        }
    };
    let (mut first, mut second, mut third) = (0, middle, len - 1);
    if len > LONG {
        let step = len / 8;
        first = median(first, first + step, first + 2 * step);
        second = median(second - step, second, second + step);
        third = median(third - 2 * step, third - step, third);
    }
    median(first, second, third)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_first_items_are_sorted_and_none_is_lost(
            numbers in prop::collection::vec(0..60_u32, 0..300),
            count in 0..310_usize,
        ) {
            let mut sorted = numbers.clone();
            sorted.sort_unstable();
            let mut items = numbers;
            partial_sort(&mut items, count, u32::cmp);
            let count = count.min(sorted.len());
            prop_assert_eq!(&items[..count], &sorted[..count]);
            items.sort_unstable();
            prop_assert_eq!(items, sorted);
        }
    }

    /// McIlroy's adversary ("A Killer Adversary for Quicksort", 1999) decides how two items compare
    /// only when it is asked, and always so that the pivot splits badly.
    #[test]
    fn an_adversary_cannot_make_it_quadratic() {
        use std::cell::{Cell, RefCell};
        const LEN: usize = 20_000;
        let values = RefCell::new(vec![usize::MAX; LEN]);
        let (solid, candidate, asked) = (Cell::new(0), Cell::new(0), Cell::new(0_usize));
        let compare = |left: &usize, right: &usize| {
            asked.set(asked.get() + 1);
            let mut values = values.borrow_mut();
            if values[*left] == usize::MAX && values[*right] == usize::MAX {
                let fixed = if *left == candidate.get() { *left } else { *right };
                values[fixed] = solid.get();
                solid.set(solid.get() + 1);
            }
            if values[*left] == usize::MAX {
                candidate.set(*left);
            } else if values[*right] == usize::MAX {
                candidate.set(*right);
            }
            values[*left].cmp(&values[*right])
        };
        let mut items: Vec<usize> = (0..LEN).collect();
        partial_sort(&mut items, LEN - 1, compare);
        assert!(asked.get() < 200 * LEN, "{}", asked.get());
    }
}
