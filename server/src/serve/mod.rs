//! Starts a node's components, runs them, and shuts them down in order: for `ringfort serve`, and for each node of a
//! machine.

pub(crate) mod assignment;
mod data_folder;
mod drain;
mod error;
pub(crate) mod growth;
mod hand_over;
pub(crate) mod life;
mod memory_watch;
mod opening;
mod running;
mod start;
mod unready;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

pub use self::error::ServeError;
use self::life::{Life, Reload};
pub use self::running::run_node;
pub use self::start::{Surroundings, start, storage_options};
use crate::config::Config;
use crate::listener;
use crate::process::{Signals, threads};

/// Threads for Raft, gRPC and apply. A single one handles all steps of an entry without waking another.
const RAFT_THREADS: usize = 1;

/// Runs one node until it is asked to stop.
pub(crate) fn run(config: Config, reload: Reload<'_>) -> Result<(), ServeError> {
    threads::stop_on_panic();
    let alone = config.cluster.is_none() && !config.awaits_assignment;
    // Without peers there are no heartbeats, so nothing has to replace a single thread during long work.
    let workers =
        if alone && listener::thread_count(&config.settings) == 1 { 0 } else { RAFT_THREADS };
    // A thread's counters of commands stay allocated after it.
    let runtime = threads::raft_runtime(workers, Duration::MAX)
        .map_err(ServeError::system("cannot start threads"))?;
    let result = runtime.block_on(async {
        // Install signal handlers first: the kernel drops signals that PID 1 does not handle.
        let mut signals = Signals::listen()?.ignoring_hangups()?;
        Life::new(Arc::default(), Arc::default(), None)
            .live(config, reload, async || signals.next().await)
            .await
    });
    // The process ends now. Skip the runtime's shutdown, which would wait for the disk.
    std::mem::forget(runtime);
    result
}
