//! The memory of this process.

use std::sync::OnceLock;

/// Only the program knows its allocator.
static RELEASE: OnceLock<fn()> = OnceLock::new();

/// Its resident memory; 0 on systems without procfs.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// Returns free memory to the system at once, if the program has said how.
pub fn release_memory() {
    RELEASE.get().into_iter().for_each(|release| release());
}

/// Sets what [`release_memory`] calls. Only the first call has an effect.
pub fn release_memory_by(release: fn()) {
    RELEASE.get_or_init(|| release);
}
