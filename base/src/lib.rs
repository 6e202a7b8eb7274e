//! Small tools that several crates share. Nothing here knows Redis, Raft or Kubernetes.

pub mod atomic_file;
mod backoff;
mod clock;
pub mod long_work;
mod memory;
pub mod random;
mod supervisor;

pub use backoff::Backoff;
pub use clock::unix_ms;
pub use memory::{release_memory, release_memory_by, resident_bytes};
pub use supervisor::Supervisor;
