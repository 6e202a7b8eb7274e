//! Work that may take long, and must not occupy Raft's thread meanwhile (`base::long_work`).

use base::long_work::{is_raft_thread, run};
use parking_lot::Mutex;

/// To copy a longer value takes up to a quarter of a second.
const LARGE_BYTES: usize = 1 << 20;

/// To hash, sort and lock more keys takes milliseconds.
const MANY_KEYS: usize = 4096;

/// Whether a request of this size may occupy a thread for long.
#[inline]
pub fn is_large(bytes: usize, keys: usize) -> bool {
    bytes >= LARGE_BYTES || keys >= MANY_KEYS
}

/// Runs work that copies so many bytes.
#[inline]
pub fn copying<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes >= LARGE_BYTES { run(work) } else { work() }
}

/// The same for a request that only its own client waits for. These take turns: with a thread for each, those that
/// serve small commands would get next to no processor time. `work` must not wait for anything.
#[inline]
pub(crate) fn copying_in_turn<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    static TURN: Mutex<()> = Mutex::new(());
    copying(bytes, || {
        let _turn = (bytes >= LARGE_BYTES && is_raft_thread()).then(|| TURN.lock());
        work()
    })
}

/// Lets a keyspace's long work leave the thread's other tasks to another one.
pub(crate) fn hand_over_during_long_work(keyspace: &keyspace::Keyspace) {
    keyspace.run_long_work_by(|work| run(work));
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use base::long_work::mark_raft_thread;
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn other_tasks_continue_during_long_work() {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).on_thread_start(mark_raft_thread).build().unwrap();
        let (answer, answered) = mpsc::channel();
        let long = runtime.spawn(async move {
            tokio::spawn(async move { answer.send(()).unwrap() });
            copying(LARGE_BYTES, || answered.recv_timeout(Duration::from_secs(10)))
        });
        assert_eq!(runtime.block_on(long).unwrap(), Ok(()));
    }
}
