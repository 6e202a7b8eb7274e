//! A Bloom filter of fixed size: an array of bits, of which each item sets a few.

use murmur2::murmur64a;

use crate::number::ln;
use crate::sketch::{LayerBytes, SKETCH_BYTES_MAX};

/// Redis' seed of the first hash.
const SEED: u64 = 0xC6A4_A793_5BD1_E995;

/// The natural logarithm of 2 and its square, with as many digits as Redis has, since a bit more or less would make
/// another size.
#[expect(clippy::approx_constant, reason = "see above")]
const LN_2: f64 = 0.693147180559945;
const LN_2_SQUARED: f64 = 0.480453013918201;

/// More than the smallest possible error rate takes. It limits the time that a lookup takes in a filter that a client
/// has made up.
const BITS_PER_ITEM_MAX: f64 = 1_600.0;

/// Sizes are rounded up to such words.
const WORD_BYTES: u64 = 8;

/// One layer of a filter.
#[derive(Clone, Debug)]
pub(crate) struct Layer {
    size: Size,
    /// Items that it got.
    len: u64,
    /// Never empty.
    bits: LayerBytes,
}

/// What the size of a layer is computed from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// The number of items with which it is full.
    pub(crate) capacity: u64,
    /// The share of other items that it reports as added once it is full.
    pub(crate) error_rate: f64,
    /// Follows from the error rate.
    pub(crate) bits_per_item: f64,
}

/// The two hashes of an item, from which the positions of all its bits follow (Kirsch and Mitzenmacher, 2006).
#[derive(Clone, Copy)]
pub(super) struct ItemHash {
    first: u64,
    second: u64,
}

impl ItemHash {
    pub(super) fn of(item: &[u8]) -> ItemHash {
        let first = murmur64a(item, SEED);
        ItemHash { first, second: murmur64a(item, first) }
    }
}

impl Size {
    pub(super) fn new(capacity: u64, error_rate: f64) -> Size {
        let bits_per_item = (ln(error_rate) / LN_2_SQUARED).abs();
        Size { capacity, error_rate, bits_per_item }
    }

    /// How many bits each item sets.
    pub(crate) fn hashes(&self) -> u32 {
        (LN_2 * self.bits_per_item).ceil() as u32
    }

    /// The bytes of a new layer; `None` if it would be too large.
    pub(super) fn bytes(&self) -> Option<u64> {
        let bits = self.capacity as f64 * self.bits_per_item;
        if !self.is_valid() || bits > (8 * SKETCH_BYTES_MAX) as f64 {
            return None;
        }
        Some((bits as u64).div_ceil(8 * WORD_BYTES).max(1) * WORD_BYTES)
    }

    fn is_valid(&self) -> bool {
        self.error_rate > 0.0
            && self.error_rate < 1.0
            && self.bits_per_item > 0.0
            && self.bits_per_item <= BITS_PER_ITEM_MAX
    }
}

impl Layer {
    /// An empty layer; `None` if it would be too large.
    pub(super) fn new(size: Size) -> Option<Layer> {
        Some(Layer { size, len: 0, bits: LayerBytes::zeros(size.bytes()? as usize) })
    }

    /// A layer from a dump; `None` if it is damaged.
    pub(crate) fn from_parts(size: Size, len: u64, bits: LayerBytes) -> Option<Layer> {
        (size.is_valid() && !bits.is_empty()).then_some(Layer { size, len, bits })
    }

    pub(crate) fn size(&self) -> &Size {
        &self.size
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn bits(&self) -> &LayerBytes {
        &self.bits
    }

    pub(super) fn bits_mut(&mut self) -> &mut LayerBytes {
        &mut self.bits
    }

    pub(super) fn is_full(&self) -> bool {
        self.len >= self.size.capacity
    }

    pub(super) fn contains(&self, hash: ItemHash, probes: &mut u64) -> bool {
        self.positions(hash).all(|(byte, bit)| {
            *probes += 1;
            self.bits[byte] & bit != 0
        })
    }

    pub(super) fn insert(&mut self, hash: ItemHash) {
        let (positions, bits) = (self.positions(hash), self.bits.edit());
        for (byte, bit) in positions {
            bits[byte] |= bit;
        }
        self.len += 1;
    }

    /// The item's bits: for each the index of its byte, and a mask.
    fn positions(&self, hash: ItemHash) -> impl Iterator<Item = (usize, u8)> + use<> {
        let bits = 8 * self.bits.len() as u64;
        (0..u64::from(self.size.hashes())).map(move |number| {
            let position = hash.first.wrapping_add(hash.second.wrapping_mul(number)) % bits;
            ((position / 8) as usize, 1 << (position % 8))
        })
    }
}
