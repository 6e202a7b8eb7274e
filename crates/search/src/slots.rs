//! A set of hash slots.

const WORDS: usize = 16_384 / 64;

/// A set of hash slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotSet(Box<[u64; WORDS]>);

impl Default for SlotSet {
    fn default() -> SlotSet {
        SlotSet(Box::new([0; WORDS]))
    }
}

impl SlotSet {
    /// Adds the slots from `first` to `last`.
    pub fn insert_range(&mut self, first: u16, last: u16) {
        let (first, last) = (usize::from(first), usize::from(last));
        for word in first / 64..=last / 64 {
            let from = first.saturating_sub(word * 64);
            let to = (last - word * 64).min(63);
            self.0[word] |= (u64::MAX << from) & (u64::MAX >> (63 - to));
        }
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: u16) {
        self.0[usize::from(slot / 64)] |= 1 << (slot % 64);
    }

    /// Removes a slot.
    pub fn remove(&mut self, slot: u16) {
        self.0[usize::from(slot / 64)] &= !(1 << (slot % 64));
    }

    /// Whether it has a slot.
    pub fn contains(&self, slot: u16) -> bool {
        self.0[usize::from(slot / 64)] & (1 << (slot % 64)) != 0
    }

    /// The lowest slot.
    pub fn first(&self) -> Option<u16> {
        let word = self.0.iter().position(|word| *word != 0)?;
        Some((word * 64) as u16 + self.0[word].trailing_zeros() as u16)
    }

    /// How many slots it has.
    pub fn count(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Adds the slots of another set.
    pub fn add(&mut self, other: &SlotSet) {
        self.0.iter_mut().zip(other.0.iter()).for_each(|(word, other)| *word |= other);
    }

    pub(crate) fn subtract(&mut self, other: &SlotSet) {
        self.0.iter_mut().zip(other.0.iter()).for_each(|(word, other)| *word &= !other);
    }

    pub(crate) fn is_subset(&self, of: &SlotSet) -> bool {
        self.0.iter().zip(of.0.iter()).fold(0, |outside, (word, of)| outside | (word & !of)) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_exactly_its_slots() {
        for (first, last) in [(0, 0), (63, 64), (5, 300), (0, 16_383), (16_383, 16_383)] {
            let mut slots = SlotSet::default();
            slots.insert_range(first, last);
            assert_eq!((slots.first(), slots.count()), (Some(first), (first..=last).len()));
            assert!(slots.contains(last));
        }
    }
}
