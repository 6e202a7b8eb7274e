//! Random numbers for ids that must differ. They are not secret.

use std::hash::{BuildHasher, Hasher, RandomState};

/// A random number from the operating system.
pub fn random_u64() -> u64 {
    // The operating system seeds the hasher. The hash of nothing depends only on the seed.
    RandomState::new().build_hasher().finish()
}

/// 32 hexadecimal digits: an id that nothing else has.
pub fn random_id() -> String {
    format!("{:016x}{:016x}", random_u64(), random_u64())
}
