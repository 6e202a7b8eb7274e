//! Small tools that several crates share, and the names of the feature levels.

pub mod atomic_file;
mod backoff;
mod burst;
mod clock;
pub mod level;
pub mod long_work;
mod memory;
pub mod random;
mod supervisor;
mod tick;

pub use backoff::Backoff;
pub use burst::wake_after_burst;
pub use clock::unix_ms;
pub use memory::{
    AllocationMeter, AllocatorHooks, count_allocation, release_memory, resident_bytes,
    set_allocator_hooks, trimming,
};
pub use supervisor::{Supervisor, spawn};
pub use tick::{tick, timed_tick};
