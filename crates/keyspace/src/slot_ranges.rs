//! A list of slots as a command's argument: ranges in ascending order, each of two 16-bit numbers.
//!
//! Commands about a whole cluster (SCAN, DBSIZE, FLUSHALL) send such a list to each shard, which
//! handles only these slots. So each slot is handled exactly once, even while slots move.

use crate::slot::SLOTS;

/// The first and the last slot, both included.
pub(crate) type SlotRange = (u16, u16);

/// Every slot.
pub(crate) const EVERY_SLOT: &[SlotRange] = &[(0, SLOTS - 1)];

/// Encodes `slots`, which must be in ascending order.
pub fn encode_slots(slots: impl IntoIterator<Item = u16>) -> Vec<u8> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for slot in slots {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == slot => *last = slot,
            _ => ranges.push((slot, slot)),
        }
    }
    encode_ranges(ranges)
}

/// The same for the first and the last slots of ranges.
pub fn encode_ranges(ranges: impl IntoIterator<Item = (u16, u16)>) -> Vec<u8> {
    ranges
        .into_iter()
        .flat_map(|(first, last)| [first.to_le_bytes(), last.to_le_bytes()])
        .flatten()
        .collect()
}

/// Decodes such an argument; `None` if it is malformed.
pub(crate) fn decode_slots(argument: &[u8]) -> Option<Vec<SlotRange>> {
    let (ranges, rest) = argument.as_chunks::<4>();
    let mut behind = 0;
    let decode = |&[a, b, c, d]: &[u8; 4]| {
        let (first, last) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
        if behind > first || first > last || last >= SLOTS {
            return None;
        }
        behind = last + 1;
        Some((first, last))
    };
    if rest.is_empty() { ranges.iter().map(decode).collect() } else { None }
}

/// The first slot from `slot` on that is in one of the ranges.
pub(crate) fn first_from(ranges: &[SlotRange], slot: usize) -> Option<usize> {
    let at = ranges.partition_point(|(_, last)| usize::from(*last) < slot);
    ranges.get(at).map(|(first, _)| slot.max(usize::from(*first)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_slots_are_decoded() {
        let argument = encode_slots([0, 1, 2, 7, 9, 10, SLOTS - 1]);
        let ranges = vec![(0, 2), (7, 7), (9, 10), (SLOTS - 1, SLOTS - 1)];
        assert_eq!(decode_slots(&argument), Some(ranges.clone()));
        assert_eq!(encode_slots(0..SLOTS), [0, 0, 0xff, 0x3f]);
        let from = |slot| first_from(&ranges, slot);
        assert_eq!([from(0), from(2), from(3), from(8)], [Some(0), Some(2), Some(7), Some(9)]);
        assert_eq!(first_from(&ranges[..3], 11), None);
    }

    #[test]
    fn malformed_slot_lists_are_rejected() {
        let overlap = &[0, 0, 5, 0, 5, 0, 6, 0];
        for bad in [&[1, 0, 0, 0][..], &[0, 0, 0, 0x40], &[0, 0, 0xff, 0xff], overlap, &[0, 0, 1]] {
            assert_eq!(decode_slots(bad), None, "{bad:?}");
        }
        assert_eq!(decode_slots(&[]), Some(Vec::new()));
    }
}
