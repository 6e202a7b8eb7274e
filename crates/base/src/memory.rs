//! The memory of this process.

use std::sync::OnceLock;

/// Only the program knows its allocator.
static ALLOCATOR: OnceLock<AllocatorHooks> = OnceLock::new();

/// What the program's allocator can do.
pub struct AllocatorHooks {
    /// For [`release_memory`].
    pub release_memory: fn(),
    /// For [`trimming`].
    pub trim_thread: fn(),
}

/// Its resident memory; 0 on systems without procfs.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// Returns free memory to the system at once, if the program has said how.
pub fn release_memory() {
    ALLOCATOR.get().into_iter().for_each(|hooks| (hooks.release_memory)());
}

/// Runs work with large buffers on a thread of a pool, which then gives all its pages back to the process. An idle
/// thread would otherwise keep tens of megabytes. It has to get new pages afterwards, so this is not for a thread that
/// serves small commands.
pub fn trimming<T>(work: impl FnOnce() -> T) -> T {
    let result = work();
    ALLOCATOR.get().into_iter().for_each(|hooks| (hooks.trim_thread)());
    result
}

/// Only the first call has an effect.
pub fn set_allocator_hooks(hooks: AllocatorHooks) {
    ALLOCATOR.get_or_init(|| hooks);
}
