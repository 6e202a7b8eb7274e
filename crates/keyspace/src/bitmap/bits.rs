//! Operations on the bits of byte strings, a word at a time: count, find, read and write fields.

use std::ops::Range;

use super::byte_of;
use crate::long_string::{StoredString, StringMut};

/// The number of set bits in `range`, which must be within the string.
pub(super) fn count(string: StoredString<'_>, range: Range<u64>) -> u64 {
    let mut count = 0;
    string.for_each_piece(bytes_of(&range), |at, piece| {
        count += count_in(piece, within(&range, at, piece))
    });
    count
}

/// The position of the first bit in `range` that equals `set`. The range must be within the string.
pub(super) fn find(string: StoredString<'_>, set: bool, range: Range<u64>) -> Option<u64> {
    string.find_in_pieces(bytes_of(&range), |at, piece| {
        Some(at as u64 * 8 + find_in(piece, set, within(&range, at, piece))?)
    })
}

/// The bytes that a range of bits overlaps.
fn bytes_of(range: &Range<u64>) -> Range<usize> {
    byte_of(range.start)..byte_of(range.end + 7)
}

/// The bits of a range that are in the piece at byte `at`, counted from the start of that piece.
fn within(range: &Range<u64>, at: usize, piece: &[u8]) -> Range<u64> {
    let start = at as u64 * 8;
    range.start.saturating_sub(start)..(range.end - start).min(piece.len() as u64 * 8)
}

fn count_in(bytes: &[u8], range: Range<u64>) -> u64 {
    let Some(edges) = Edges::of(range) else { return 0 };
    let whole = &bytes[edges.first..=edges.last];
    let (words, rest) = whole.as_chunks::<8>();
    let in_words: u64 =
        words.iter().map(|word| u64::from(u64::from_ne_bytes(*word).count_ones())).sum();
    let in_rest: u64 = rest.iter().map(|byte| u64::from(byte.count_ones())).sum();
    let before = bytes[edges.first] & !edges.first_mask;
    let behind = bytes[edges.last] & !edges.last_mask;
    in_words + in_rest - u64::from(before.count_ones()) - u64::from(behind.count_ones())
}

fn find_in(bytes: &[u8], set: bool, range: Range<u64>) -> Option<u64> {
    let edges = Edges::of(range)?;
    let Edges { first, last, .. } = edges;
    // Bytes of this value have no matching bit.
    let dull: u8 = if set { 0 } else { 0xFF };
    let in_byte = |at: usize, mask: u8| {
        let differing = (bytes[at] ^ dull) & mask;
        (differing != 0).then(|| at as u64 * 8 + u64::from(differing.leading_zeros()))
    };
    if first == last {
        return in_byte(first, edges.first_mask & edges.last_mask);
    }
    in_byte(first, edges.first_mask)
        .or_else(|| {
            let at = first + 1 + first_other(&bytes[first + 1..last], dull)?;
            in_byte(at, 0xFF)
        })
        .or_else(|| in_byte(last, edges.last_mask))
}

/// The index of the first byte that differs from `dull`.
fn first_other(bytes: &[u8], dull: u8) -> Option<usize> {
    let (words, rest) = bytes.as_chunks::<8>();
    let dull_word = [dull; 8];
    let from = match words.iter().position(|word| *word != dull_word) {
        Some(word) => word * 8,
        None => bytes.len() - rest.len(),
    };
    bytes[from..].iter().position(|byte| *byte != dull).map(|at| from + at)
}

/// The bytes that a range of bits overlaps, and which bits of the first and the last belong to it.
struct Edges {
    first: usize,
    last: usize,
    first_mask: u8,
    last_mask: u8,
}

impl Edges {
    /// `None`: the range is empty.
    fn of(range: Range<u64>) -> Option<Edges> {
        let last = range.end.checked_sub(1).filter(|last| range.start <= *last)?;
        Some(Edges {
            first: (range.start / 8) as usize,
            last: (last / 8) as usize,
            first_mask: 0xFF >> (range.start % 8),
            last_mask: 0xFF << (7 - last % 8),
        })
    }
}

/// Reads the unsigned field of `bits` bits, 1 to 64, at `offset`.
pub(super) fn field(string: StoredString<'_>, offset: u64, bits: u32) -> u64 {
    let mut window = [0; 16];
    let bytes = string.range(bytes_of(&(offset..offset + u64::from(bits))));
    window[..bytes.len()].copy_from_slice(&bytes);
    let from_offset = u128::from_be_bytes(window) << (offset % 8);
    (from_offset >> (128 - bits)) as u64
}

/// Writes the lowest `bits` bits, 1 to 64, of `value`. The field must be within the string.
pub(super) fn set_field(string: &mut StringMut<'_>, offset: u64, bits: u32, value: u64) {
    string.window(bytes_of(&(offset..offset + u64::from(bits))), |place| {
        let mut window = [0; 16];
        window[..place.len()].copy_from_slice(place);
        let shift = 128 - bits - (offset % 8) as u32;
        let mask = (u128::MAX >> (128 - bits)) << shift;
        let word = u128::from_be_bytes(window) & !mask | (u128::from(value) << shift) & mask;
        place.copy_from_slice(&word.to_be_bytes()[..place.len()]);
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bit(bytes: &[u8], at: u64) -> bool {
        let byte = bytes.get((at / 8) as usize).copied().unwrap_or(0);
        byte >> (7 - at % 8) & 1 == 1
    }

    /// Long runs of equal bits, so that whole words are skipped.
    fn string() -> impl Strategy<Value = Vec<u8>> {
        let run = (prop_oneof![Just(0u8), Just(0xFF), any::<u8>()], 0..30_usize);
        prop::collection::vec(run, 0..6)
            .prop_map(|runs| runs.iter().flat_map(|(byte, len)| vec![*byte; *len]).collect())
    }

    proptest! {
        #[test]
        fn count_and_find_agree_with_a_bitwise_search(
            bytes in string(),
            one: prop::sample::Index,
            other: prop::sample::Index,
            set: bool,
        ) {
            let total = bytes.len() * 8 + 1;
            let (one, other) = (one.index(total) as u64, other.index(total) as u64);
            let range = one.min(other)..one.max(other);
            let counted = range.clone().filter(|at| bit(&bytes, *at)).count();
            prop_assert_eq!(count(StoredString::Bytes(&bytes), range.clone()), counted as u64);
            let found = range.clone().find(|at| bit(&bytes, *at) == set);
            prop_assert_eq!(find(StoredString::Bytes(&bytes), set, range), found);
        }

        #[test]
        fn a_field_consists_of_its_bits(bytes: Vec<u8>, offset in 0..200_u64, bits in 1..=64_u32) {
            let expected = (offset..offset + u64::from(bits))
                .fold(0, |value, at| value << 1 | u64::from(bit(&bytes, at)));
            prop_assert_eq!(field(StoredString::Bytes(&bytes), offset, bits), expected);
        }

        #[test]
        fn writing_a_field_changes_only_its_bits(
            mut bytes in prop::collection::vec(any::<u8>(), 40),
            offset in 0..256_u64,
            bits in 1..=64_u32,
            value: u64,
        ) {
            let before = bytes.clone();
            set_field(&mut StringMut::Bytes(&mut bytes), offset, bits, value);
            let read = field(StoredString::Bytes(&bytes), offset, bits);
            prop_assert_eq!(read, value << (64 - bits) >> (64 - bits));
            for at in (0..320).filter(|at| !(offset..offset + u64::from(bits)).contains(at)) {
                prop_assert_eq!(bit(&bytes, at), bit(&before, at));
            }
        }
    }
}
