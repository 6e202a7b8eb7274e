//! The hash function for the keys of a slot's table and for digests, and a random number generator.
//!
//! Keyed, so that clients, who do not know the key, cannot cause collisions. Written out here
//! rather than taken from a library, so that it is the same in every build and on every platform:
//! SCAN cursors and RANDOMKEY follow its order and must survive a change of leader. 128-bit
//! products are folded to 64 bits, as in wyhash; both factors of each product contain secret bits,
//! so that no chosen input can make one of them zero.

/// Odd numbers with about as many ones as zeros and no pattern: the digits of the golden ratio and
/// of the square roots of 2 and 3.
const MIX: [u64; 3] = [0x9E37_79B9_7F4A_7C15, 0x6A09_E667_F3BC_C909, 0xBB67_AE85_84CA_A73B];

/// The hash of `bytes` under the key `seed`.
pub(crate) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let left = seed ^ MIX[0];
    let state = seed.rotate_left(32) ^ MIX[1] ^ bytes.len() as u64;
    let (chunks, rest) = bytes.as_chunks();
    finish(left, chunks.iter().fold(state, |state, chunk| mix(left, state, chunk)), rest)
}

/// [`hash`] of bytes that come in pieces. Their length has to be known first.
pub(crate) struct Hasher {
    left: u64,
    state: u64,
    /// Fewer than 16 bytes.
    rest: Vec<u8>,
}

impl Hasher {
    pub(crate) fn new(seed: u64, len: usize) -> Hasher {
        let state = seed.rotate_left(32) ^ MIX[1] ^ len as u64;
        Hasher { left: seed ^ MIX[0], state, rest: Vec::new() }
    }

    /// Takes the next piece.
    pub(crate) fn add(&mut self, mut piece: &[u8]) {
        if !self.rest.is_empty() {
            let first;
            (first, piece) = piece.split_at(piece.len().min(16 - self.rest.len()));
            self.rest.extend_from_slice(first);
            let Some(chunk) = self.rest.first_chunk() else { return };
            self.state = mix(self.left, self.state, chunk);
            self.rest.clear();
        }
        let (chunks, rest) = piece.as_chunks();
        self.state = chunks.iter().fold(self.state, |state, chunk| mix(self.left, state, chunk));
        self.rest.extend_from_slice(rest);
    }

    pub(crate) fn finish(self) -> u64 {
        finish(self.left, self.state, &self.rest)
    }
}

#[inline]
fn mix(left: u64, state: u64, chunk: &[u8; 16]) -> u64 {
    let number = u128::from_le_bytes(*chunk);
    fold(number as u64 ^ left, (number >> 64) as u64 ^ state)
}

#[inline]
fn finish(left: u64, mut state: u64, rest: &[u8]) -> u64 {
    if !rest.is_empty() {
        let (first, second) = ends(rest);
        state = fold(first ^ left, second ^ state);
    }
    fold(state ^ MIX[2], left)
}

/// All of 1 to 15 bytes as two numbers, which may overlap, since the length is hashed as well.
/// Reading them directly avoids the stall that copying into a 16-byte buffer would cause.
fn ends(bytes: &[u8]) -> (u64, u64) {
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
    } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        (u32::from_le_bytes(*first).into(), u32::from_le_bytes(*last).into())
    } else {
        let middle = bytes[bytes.len() / 2];
        let [first, last] = [bytes[0], bytes[bytes.len() - 1]];
        (u64::from(first) << 8 | u64::from(middle), last.into())
    }
}

/// Advances `state` and returns the next random number.
pub(crate) fn next_random(state: &mut u64) -> u64 {
    // A Weyl sequence, mixed by two multiplications.
    *state = state.wrapping_add(MIX[0]);
    fold(fold(*state ^ MIX[1], MIX[2]) ^ *state, MIX[1])
}

fn fold(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    product as u64 ^ (product >> 64) as u64
}

#[cfg(test)]
mod tests {
    #[test]
    fn pieces_have_the_hash_of_the_whole() {
        let bytes: Vec<u8> = (0..=255).collect();
        for (len, piece_bytes) in [(0, 1), (15, 4), (16, 5), (100, 1), (255, 17), (256, 32)] {
            let mut hasher = super::Hasher::new(7, len);
            bytes[..len].chunks(piece_bytes).for_each(|piece| hasher.add(piece));
            assert_eq!(hasher.finish(), super::hash(7, &bytes[..len]));
        }
    }

    use std::collections::HashSet;

    use super::*;

    #[test]
    fn hashes_do_not_change_between_builds() {
        let hashes = [(1, ""), (1, "key"), (2, "a key of more than sixteen bytes")]
            .map(|(seed, key)| hash(seed, key.as_bytes()));
        assert_eq!(hashes, [591695489703232560, 6303141649545149763, 95456122098388396]);
    }

    #[test]
    fn similar_keys_spread_evenly() {
        // A thousand buckets with a hundred keys each: one has more than 160 with a probability
        // below 10^-5.
        let mut buckets = [0_u32; 1000];
        for n in 0..100_000 {
            let hash = hash(7, format!("key:{n}").as_bytes());
            buckets[((u128::from(hash) * 1000) >> 64) as usize] += 1;
        }
        assert!(buckets.iter().all(|count| (50..160).contains(count)));
    }

    #[test]
    fn trailing_zeros_change_the_hash() {
        let hashes: HashSet<u64> = (0..64).map(|len| hash(3, &vec![0; len])).collect();
        assert_eq!(hashes.len(), 64);
    }

    #[test]
    fn every_byte_changes_the_hash() {
        for len in 1..70 {
            let mut bytes = vec![b'x'; len];
            let before = hash(3, &bytes);
            for place in 0..len {
                bytes[place] = b'y';
                assert_ne!(hash(3, &bytes), before, "byte {place} of {len}");
                bytes[place] = b'x';
            }
        }
    }

    #[test]
    fn the_seed_changes_the_hash() {
        assert_ne!(hash(3, b"key"), hash(4, b"key"));
    }
}
