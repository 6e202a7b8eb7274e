//! Hashes elements with MurmurHash64A and Redis' seed, and splits the hash into a register and a
//! rank.

use super::sketch::REGISTERS;

const SEED: u64 = 0xADC8_3B19;
const MULTIPLIER: u64 = 0xC6A4_A793_5BD1_E995;
const ROTATION: u32 = 47;

/// The bits of a hash that select the register.
const INDEX_BITS: u32 = REGISTERS.ilog2();

/// The largest rank: all other bits are zeros, and the one that ends them is implied.
pub(super) const RANK_MAX: u8 = (u64::BITS - INDEX_BITS) as u8 + 1;

/// The register that an element changes, and to what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RegisterUpdate {
    /// The index of the register.
    pub(super) register: usize,
    /// Its least value from now on, 1 to [`RANK_MAX`]: the number of trailing zeros, plus one.
    pub(super) rank: u8,
}

/// Hashes an element.
pub(super) fn register_update(element: &[u8]) -> RegisterUpdate {
    let hash = murmur(element);
    let rank = (hash >> INDEX_BITS).trailing_zeros() + 1;
    let register = hash % REGISTERS as u64;
    RegisterUpdate { register: register as usize, rank: rank.min(u32::from(RANK_MAX)) as u8 }
}

fn murmur(bytes: &[u8]) -> u64 {
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let mut word = u64::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        word ^= word >> ROTATION;
        hash = (hash ^ word.wrapping_mul(MULTIPLIER)).wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(last)).wrapping_mul(MULTIPLIER);
    }
    hash = (hash ^ hash >> ROTATION).wrapping_mul(MULTIPLIER);
    hash ^ hash >> ROTATION
}
