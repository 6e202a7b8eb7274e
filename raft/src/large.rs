//! Keeps work that takes longer for larger payloads off the threads that send and answer heartbeats.

use tokio::task::spawn_blocking;

/// From this size on a copy or a checksum takes longer than handing it to another thread: some 0.2 ms.
const LARGE_BYTES: usize = 1024 * 1024;

/// Whether work on this many bytes is left to another thread.
pub(crate) fn is_large(bytes: usize) -> bool {
    bytes >= LARGE_BYTES
}

/// Does work on this many bytes, on this thread if they are few.
pub(crate) async fn off_thread<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if !is_large(bytes) {
        return work();
    }
    match spawn_blocking(|| base::trimming(work)).await {
        Ok(done) => done,
        Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
        // The runtime is shutting down, and the caller with it.
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn only_large_payloads_go_to_another_thread() {
        let here = thread::current().id();
        assert_eq!(off_thread(LARGE_BYTES - 1, || thread::current().id()).await, here);
        assert_ne!(off_thread(LARGE_BYTES, || thread::current().id()).await, here);
    }
}
