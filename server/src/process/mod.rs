//! The process around a node: its allocator, log, signals, background tasks, and how it starts and restarts.
//!
//! Knows nothing of clients or data.

pub mod allocator;
pub mod child;
pub mod daemon;
pub mod log;
pub mod private;
pub mod resident;
pub mod restart;
mod signals;
pub mod systemd;
mod tasks;
pub mod usage;

pub use self::signals::Signals;
pub use self::tasks::Tasks;
