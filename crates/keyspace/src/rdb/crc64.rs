//! Redis' CRC-64: Jones' polynomial, bits reflected, from 0 and not inverted.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `bytes`.
pub(super) fn crc64(bytes: &[u8]) -> u64 {
    crc64_after(0, bytes)
}

/// Continues a checksum with `bytes`; `crc` is that of the bytes before them.
pub(super) fn crc64_after(crc: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, crc);
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_value_is_that_of_redis() {
        assert_eq!(crc64(b"123456789"), 0xE9C6_D914_C4B8_D9CA);
        assert_eq!(crc64(b""), 0);
    }

    #[test]
    fn a_checksum_can_be_continued_anywhere() {
        let bytes: Vec<u8> = (0..100_u8).map(|byte| byte.wrapping_mul(37)).collect();
        for len in 0..bytes.len() {
            assert_eq!(crc64_after(crc64(&bytes[..len]), &bytes[len..]), crc64(&bytes), "{len}");
        }
    }
}
