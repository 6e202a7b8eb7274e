//! Small tools that several crates share. Nothing here knows Redis, Raft or Kubernetes.

pub mod atomic_file;
mod backoff;
pub mod random;

pub use backoff::Backoff;
