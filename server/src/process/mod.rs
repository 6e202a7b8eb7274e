//! The process around the nodes: its allocator, log, signals, threads, background tasks, and how it starts.
//!
//! Knows nothing of clients or data.

pub mod allocator;
pub mod child;
pub mod daemon;
mod gaps;
pub mod log;
#[cfg(unix)]
pub mod private;
pub mod resident;
mod signals;
pub mod stalls;
pub mod systemd;
mod tasks;
pub mod threads;
pub mod usage;

pub use self::signals::Signals;
pub use self::tasks::Tasks;

/// Without Unix' modes, files have the permissions that their folder passes on.
#[cfg(not(unix))]
pub mod private {
    use std::path::Path;

    pub fn begin() {}

    pub fn exempt(_: &Path, _: u32) -> std::io::Result<()> {
        Ok(())
    }

    pub fn close_folder(_: &Path, _: &[&Path]) {}

    pub fn close_log(_: &Path) {}
}
