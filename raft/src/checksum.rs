//! CRC-32C, the checksum of every record, message and chunk.
//!
//! Each byte that a client writes passes it in the log, on the network and in a checkpoint. So this uses `crc-fast`,
//! which has code for the processor's vector instructions.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of these bytes.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The checksum of bytes that follow others, whose checksum is `before`.
pub(crate) fn crc32c_append(before: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!before));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each range of lengths and each alignment has code of its own.
    #[test]
    fn checksums_are_those_that_the_first_release_stored() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|at| (at.wrapping_mul(at) >> 5) as u8).collect();
        for length in (0..1_100).chain([4_095, 4_096, 16_391, 65_536]) {
            let part = &bytes[length % 64..][..length];
            let before = (length as u32).wrapping_mul(0x9E37_79B9);
            assert_eq!(crc32c(part), ::crc32c::crc32c(part), "{length} bytes");
            let stored = ::crc32c::crc32c_append(before, part);
            assert_eq!(crc32c_append(before, part), stored, "{length} bytes");
        }
    }
}
