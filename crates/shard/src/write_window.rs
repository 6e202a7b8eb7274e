//! Limits the bytes of large writes that are on their way into one log, so that a small write waits for few of them.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::request::Request;

/// A request with fewer bytes of writes passes the others.
const LARGE_BYTES_MIN: usize = 16 << 10;

/// Enough to keep a disk and a link busy; to store it takes some tens of milliseconds. A larger write goes alone.
const WINDOW_BYTES: usize = 4 << 20;

/// See the module's documentation. Large writes enter in the order of their arrival.
#[derive(Clone)]
pub struct WriteWindow(Arc<Semaphore>);

impl Default for WriteWindow {
    fn default() -> WriteWindow {
        WriteWindow(Arc::new(Semaphore::new(WINDOW_BYTES)))
    }
}

impl WriteWindow {
    /// Whether a request has to enter. One that may block would stay for as long.
    #[inline]
    pub fn concerns(request: &Request) -> bool {
        request.writes.bytes() >= LARGE_BYTES_MIN && request.blocking().is_none()
    }

    /// Waits for a place, which lasts until the result is dropped.
    pub async fn enter(self, request: &Request) -> OwnedSemaphorePermit {
        let bytes = request.writes.bytes().min(WINDOW_BYTES) as u32;
        self.0.acquire_many_owned(bytes).await.expect("it is never closed")
    }
}
