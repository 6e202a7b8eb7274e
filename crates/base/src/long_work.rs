//! Work that may take long on Raft's thread, which sends and answers heartbeats: another thread takes over its other
//! tasks meanwhile.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

/// How long work waits for another thread to take over. Without one, it goes on as Raft's thread.
const TAKEOVER_MAX: Duration = Duration::from_millis(100);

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

/// For work that finds out only now that it takes long: the rest of its task's step runs as if by [`run`].
#[cold]
pub fn hand_over() {
    if is_raft_thread() {
        // This thread would resume the other tasks at once, unless another one has begun to run them.
        tokio::task::block_in_place(|| {
            let (has_run, wait) = std::sync::mpsc::channel();
            tokio::spawn(async move { has_run.send(()) });
            let _ = wait.recv_timeout(TAKEOVER_MAX);
        });
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_tasks_run_while_work_goes_on_that_has_handed_its_thread_over() {
        let mut threads = tokio::runtime::Builder::new_multi_thread();
        let runtime = threads.worker_threads(1).on_thread_start(mark_raft_thread).build().unwrap();
        let work = runtime.spawn(async {
            let (has_run, wait) = std::sync::mpsc::channel();
            hand_over();
            tokio::spawn(async move { has_run.send(()) });
            wait.recv_timeout(Duration::from_secs(30))
        });
        assert_eq!(runtime.block_on(work).unwrap(), Ok(()));
    }
}
