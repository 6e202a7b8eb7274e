//! A cuckoo filter of fixed size: buckets of fingerprints (Fan and others, "Cuckoo Filter: Practically Better Than
//! Bloom", 2014).
//!
//! A fingerprint may be in two buckets. Each can be computed from the other, so fingerprints can be moved without
//! knowing their items.

use murmur2::murmur64a;

use crate::sketch::LayerBytes;

/// Fingerprints are never 0, which stands for a free slot.
const FREE: u8 = 0;

const MULTIPLIER: u64 = 0x5BD1_E995;

/// An item's fingerprint and the hashes of its two buckets.
#[derive(Clone, Copy)]
pub(super) struct Place {
    fingerprint: u8,
    hashes: [u64; 2],
}

impl Place {
    pub(super) fn of(item: &[u8]) -> Place {
        let hash = murmur64a(item, 0);
        Place::new((hash % 255 + 1) as u8, hash)
    }

    fn new(fingerprint: u8, hash: u64) -> Place {
        Place { fingerprint, hashes: [hash, other_bucket(fingerprint, hash)] }
    }
}

fn other_bucket(fingerprint: u8, bucket: u64) -> u64 {
    bucket ^ (u64::from(fingerprint) * MULTIPLIER)
}

/// One layer of a filter.
#[derive(Clone, Debug)]
pub(super) struct Layer {
    /// Bucket after bucket. Their number is a power of two.
    slots: LayerBytes,
    bucket_size: usize,
    /// The number of buckets less one: the bits of a hash that choose its bucket.
    mask: u64,
}

/// A slot and what it had before, for [`Layer::restore`].
#[derive(Clone, Copy)]
pub(super) struct Overwritten {
    at: usize,
    content: u8,
}

impl Layer {
    /// The caller makes sure that there are full buckets, and that their number is a power of two.
    pub(super) fn new(slots: LayerBytes, bucket_size: u8) -> Layer {
        let bucket_size = usize::from(bucket_size);
        assert!((slots.len() / bucket_size).is_power_of_two(), "fingerprints would be lost");
        Layer { mask: (slots.len() / bucket_size) as u64 - 1, slots, bucket_size }
    }

    pub(super) fn slots(&self) -> &LayerBytes {
        &self.slots
    }

    pub(super) fn slots_mut(&mut self) -> &mut LayerBytes {
        &mut self.slots
    }

    /// The index of the first slot in a bucket.
    fn start(&self, hash: u64) -> usize {
        (hash & self.mask) as usize * self.bucket_size
    }

    /// The first slot with this content in one of the two buckets.
    fn find(&self, place: Place, content: u8) -> Option<usize> {
        place.hashes.into_iter().find_map(|hash| {
            let start = self.start(hash);
            let bucket = self.slots.range(start..start + self.bucket_size);
            bucket.iter().position(|slot| *slot == content).map(|at| start + at)
        })
    }

    pub(super) fn contains(&self, place: Place) -> bool {
        self.find(place, place.fingerprint).is_some()
    }

    /// How often the fingerprint is in both buckets. As in Redis, it counts twice if these are the same.
    pub(super) fn count(&self, place: Place) -> u64 {
        let count = |hash| {
            let start = self.start(hash);
            let bucket = self.slots.range(start..start + self.bucket_size);
            bucket.iter().filter(|slot| **slot == place.fingerprint).count() as u64
        };
        place.hashes.into_iter().map(count).sum()
    }

    /// Stores a fingerprint if one of its buckets has a free slot.
    pub(super) fn insert(&mut self, place: Place) -> Option<Overwritten> {
        let at = self.find(place, FREE)?;
        Some(self.overwrite(at, place.fingerprint))
    }

    fn overwrite(&mut self, at: usize, content: u8) -> Overwritten {
        Overwritten { at, content: std::mem::replace(&mut self.slots.edit()[at], content) }
    }

    pub(super) fn restore(&mut self, slot: Overwritten) {
        self.slots.edit()[slot.at] = slot.content;
    }

    pub(super) fn remove(&mut self, place: Place) -> bool {
        let found = self.find(place, place.fingerprint);
        found.map(|at| self.overwrite(at, FREE)).is_some()
    }

    /// Stores a fingerprint by moving others to their other buckets, at most as many as given. Returns the slots that
    /// it changed, in order. If that does not free a slot, nothing changes.
    pub(super) fn insert_by_moving(
        &mut self,
        place: Place,
        moves_max: u16,
    ) -> Option<Vec<Overwritten>> {
        let (mut fingerprint, mut hash) = (place.fingerprint, place.hashes[0]);
        let mut moved = Vec::new();
        for step in 0..usize::from(moves_max) {
            let slot = self.overwrite(self.start(hash) + step % self.bucket_size, fingerprint);
            moved.push(slot);
            fingerprint = slot.content;
            hash = other_bucket(fingerprint, hash);
            if let Some(free) = self.free_slot(hash) {
                moved.push(self.overwrite(free, fingerprint));
                return Some(moved);
            }
        }
        moved.into_iter().rev().for_each(|slot| self.restore(slot));
        None
    }

    fn free_slot(&self, hash: u64) -> Option<usize> {
        let start = self.start(hash);
        let bucket = self.slots.range(start..start + self.bucket_size);
        bucket.iter().position(|slot| *slot == FREE).map(|at| start + at)
    }

    /// Moves each fingerprint to the first of the earlier layers that has room for it. Returns whether none is left.
    ///
    /// `first_with_room` has for each bucket how many layers are known to be full there, so that no fingerprint tries
    /// them again. It is empty for the last layer, and stays true for those before, which have no more buckets.
    pub(super) fn move_to(
        &mut self,
        earlier: &mut [Layer],
        first_with_room: &mut Vec<u16>,
    ) -> bool {
        if first_with_room.is_empty() {
            *first_with_room = vec![0; self.mask as usize + 1];
        }
        let (mut is_empty, mut start, mut run) = (true, 0, Vec::new());
        while start < self.slots.len() {
            // Reads a copy, so that a page stays shared if nothing moves out of it.
            self.slots.run_at(start).clone_into(&mut run);
            for (at, slot) in (start..).zip(&run).filter(|(_, slot)| **slot != FREE) {
                let place = Place::new(*slot, (at / self.bucket_size) as u64);
                let [one, other] = place.hashes.map(|hash| {
                    let first = &mut first_with_room[(hash & self.mask) as usize];
                    let is_full = |layer: &Layer| layer.free_slot(hash).is_none();
                    while earlier.get(usize::from(*first)).is_some_and(is_full) {
                        *first += 1;
                    }
                    usize::from(*first)
                });
                if let Some(layer) = earlier.get_mut(one.min(other)) {
                    layer.insert(place).expect("one of its buckets has room");
                    self.overwrite(at, FREE);
                } else {
                    is_empty = false;
                }
            }
            start += run.len();
        }
        is_empty
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_failed_insertion_changes_nothing(slots in prop::collection::vec(1..=255_u8, 32), item: Vec<u8>) {
            let mut layer = Layer::new(slots[..].into(), 4);
            let place = Place::of(&item);
            prop_assert!(layer.insert(place).is_none() && layer.insert_by_moving(place, 500).is_none());
            prop_assert_eq!(layer.slots().to_bytes(), slots);
        }

        #[test]
        fn fingerprints_move_as_if_each_tried_all_layers(
            slots in prop::collection::vec(0..4_u8, 128),
            doublings in 0..2_usize,
        ) {
            let layer = |index: usize| Layer::new(slots[16 * index..][..4 << (doublings * index)].into(), 2);
            let mut layers: Vec<Layer> = (0..5).map(layer).collect();
            let (mut expected, mut first_with_room) = (layers.clone(), Vec::new());
            for index in (1..5).rev() {
                let (earlier, rest) = layers.split_at_mut(index);
                rest[0].move_to(earlier, &mut first_with_room);
                let (earlier, rest) = expected.split_at_mut(index);
                let slots = rest[0].slots.to_bytes().into_owned();
                for (at, slot) in slots.iter().enumerate().filter(|(_, slot)| **slot != FREE) {
                    let place = Place::new(*slot, at as u64 / 2);
                    if earlier.iter_mut().any(|layer| layer.insert(place).is_some()) {
                        rest[0].overwrite(at, FREE);
                    }
                }
            }
            prop_assert!(layers.iter().zip(&expected).all(|(one, other)| *one.slots == *other.slots));
        }
    }
}
