//! List operations on a single listpack, which is a whole small list or a node of a large one.

use super::element::{ElementMatcher, End, PoppedElement};
use crate::listpack::{Listpack, Position};

/// Adds an element at an end.
pub(super) fn push(pack: &mut Listpack, end: End, value: &[u8]) {
    match end {
        End::Left => pack.push_front(value),
        End::Right => pack.push_back(value),
    }
}

/// Removes and returns the element at an end.
pub(super) fn pop(pack: &mut Listpack, end: End) -> Option<PoppedElement> {
    let pos = match end {
        End::Left => pack.first(),
        End::Right => pack.last(),
    }?;
    let taken = pack.at(pos).into();
    pack.remove(pos);
    Some(taken)
}

/// Inserts an element at `index`, or at the end if the list is shorter.
pub(super) fn insert(pack: &mut Listpack, index: usize, value: &[u8]) {
    match pack.seek(index) {
        Some(pos) => {
            pack.insert_before(pos, value);
        }
        None => pack.push_back(value),
    }
}

/// Replaces the element at `index`. Returns whether there is one.
pub(super) fn replace(pack: &mut Listpack, index: usize, value: &[u8]) -> bool {
    let pos = pack.seek(index);
    if let Some(pos) = pos {
        pack.replace(pos, value);
    }
    pos.is_some()
}

/// Removes up to `count_max` elements that equal `matcher`, starting at the end `from`. Returns how
/// many.
pub(super) fn remove_equal(
    pack: &mut Listpack,
    matcher: ElementMatcher<'_>,
    count_max: usize,
    from: End,
) -> usize {
    let matches = pack.iter().filter(|value| matcher.matches(*value)).count();
    let removed = matches.min(count_max);
    // Which of the matches, in order, to remove.
    let to_remove = match from {
        End::Left => 0..removed,
        End::Right => matches - removed..matches,
    };
    match removed {
        0 => {}
        1 => {
            let pos = nth_equal(pack, matcher, to_remove.start).expect("counted above");
            pack.remove(pos);
        }
        _ => {
            // In one pass, since each single removal would move all elements after it.
            let mut kept = Listpack::new();
            let mut seen = 0;
            for value in pack.iter() {
                let equal = matcher.matches(value);
                if !(equal && to_remove.contains(&seen)) {
                    kept.push_back(value);
                }
                seen += usize::from(equal);
            }
            *pack = kept;
        }
    }
    removed
}

fn nth_equal(pack: &Listpack, matcher: ElementMatcher<'_>, mut skip: usize) -> Option<Position> {
    let mut pos = pack.first()?;
    loop {
        if matcher.matches(pack.at(pos)) {
            if skip == 0 {
                return Some(pos);
            }
            skip -= 1;
        }
        pos = pack.next(pos)?;
    }
}
