//! SHA-1 digests, which are the names of scripts. Nothing here depends on it for security.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The digest's 40 hexadecimal digits, in lower case.
pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_equal_those_that_clients_compute() {
        assert_eq!(sha1_hex(b"return 1"), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        assert_eq!(sha1_hex(b""), "da39a3ee5e6b4b0d3255bfef95601890afd80709");
    }
}
