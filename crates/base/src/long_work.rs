//! Work that may take long on Raft's thread, which sends and answers heartbeats: another thread takes over its other
//! tasks meanwhile.

use std::cell::Cell;

thread_local! {
    static IS_RAFT_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Call it when a thread of Raft's runtime starts. The runtime must be able to start another one.
pub fn mark_raft_thread() {
    IS_RAFT_THREAD.set(true);
}

/// Whether this is Raft's thread, which one client must not occupy for long.
pub fn is_raft_thread() -> bool {
    IS_RAFT_THREAD.get()
}

/// Runs work on this thread.
pub fn run<T>(work: impl FnOnce() -> T) -> T {
    if is_raft_thread() { tokio::task::block_in_place(work) } else { work() }
}
