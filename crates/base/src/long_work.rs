//! Work that may take long on Raft's thread, which sends and answers heartbeats: another thread takes over its other
//! tasks meanwhile.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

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
    if is_raft_thread() { tokio::task::block_in_place(|| crate::trimming(work)) } else { work() }
}

/// Runs each step of a future by [`run`] if it `is_long`. That suits one which goes through many keys in many places.
#[inline]
pub fn each_poll<F: Future>(
    is_long: bool,
    mut work: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        let mut poll = || work.as_mut().poll(context);
        if is_long { run(poll) } else { poll() }
    })
}
