//! How many I/O threads the nodes of a test have.
//!
//! The default is one on two cores, and more on any larger server. Tests must not depend on their machine, and have to
//! run both. So half of them, chosen by their names, get several.

use crate::random::number_from;

/// One more than the fewest, so that they differ in how many connections they have.
const SEVERAL: u64 = 3;

/// The setting for nodes whose test has given these words, unless it is among them. `COMPAT_IO_THREADS` chooses the
/// number for all tests, and for the fault injection.
pub(crate) fn setting(given: &[&str]) -> Option<String> {
    let by_name = |name: String| {
        if name.bytes().fold(0, |parity, byte| parity ^ byte) % 2 == 0 { 1 } else { SEVERAL }
    };
    let threads = number_from("COMPAT_IO_THREADS").or_else(|| crate::test_name().map(by_name))?;
    let is_given = given.iter().any(|word| word.contains("io-threads"));
    (!is_given).then(|| format!("io-threads={threads}"))
}
