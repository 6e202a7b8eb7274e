//! The memory of this process.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::OnceLock;

/// Only the program knows its allocator.
static ALLOCATOR: OnceLock<AllocatorHooks> = OnceLock::new();

thread_local! {
    /// What this thread has allocated, less what it has freed. It wraps around, since threads free each other's memory.
    static THREAD_BYTES: Cell<isize> = const { Cell::new(0) };
}

/// For the program's allocator: this thread has allocated so many bytes, or has freed them if they are negative.
#[inline]
pub fn count_allocation(bytes: isize) {
    THREAD_BYTES.set(THREAD_BYTES.get().wrapping_add(bytes));
}

/// Measures what work on one thread really allocates, in case that is more than the work has counted.
#[derive(Clone, Copy)]
pub struct AllocationMeter {
    start_bytes: isize,
    stays_on_its_thread: PhantomData<*const ()>,
}

impl AllocationMeter {
    /// Begins at 0.
    #[inline]
    pub fn start() -> AllocationMeter {
        AllocationMeter { start_bytes: THREAD_BYTES.get(), stays_on_its_thread: PhantomData }
    }

    /// What the thread has allocated since then, less what it has freed.
    #[inline]
    pub fn bytes(self) -> usize {
        THREAD_BYTES.get().wrapping_sub(self.start_bytes).try_into().unwrap_or(0)
    }
}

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
