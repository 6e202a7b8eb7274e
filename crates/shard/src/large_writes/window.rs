//! Limits the bytes of large writes that are on their way into one log, so that a small write waits for few of them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::sizes::sizes;
use crate::request::Request;

/// What a stream between two nodes has in flight at most. A larger write goes alone.
const WINDOW_BYTES_MAX: usize = 4 << 20;

/// Enough to keep a disk and a short link busy; to store it takes some tens of milliseconds.
const WINDOW_BYTES_MIN: usize = 1 << 20;

/// The window grows by this much for each millisecond of a round trip.
const BYTES_PER_MS: usize = 256 << 10;

/// The large writes to one shard that are in flight. They enter in the order of their arrival.
#[derive(Clone)]
pub struct WriteWindow(Arc<Semaphore>);

impl Default for WriteWindow {
    fn default() -> WriteWindow {
        WriteWindow(Arc::new(Semaphore::new(WINDOW_BYTES_MAX)))
    }
}

impl WriteWindow {
    /// Whether a request has to enter. One that may block would stay for as long.
    #[inline]
    pub fn concerns(request: &Request) -> bool {
        request.writes.bytes() >= sizes().large_min && request.blocking().is_none()
    }

    /// Waits for a place in the widest window, which lasts until the result is dropped.
    pub fn enter(self, request: &Request) -> impl Future<Output = OwnedSemaphorePermit> + use<> {
        self.take(request.writes.bytes())
    }

    async fn take(self, bytes: usize) -> OwnedSemaphorePermit {
        let bytes = bytes.min(WINDOW_BYTES_MAX) as u32;
        self.0.acquire_many_owned(bytes).await.expect("it is never closed")
    }

    /// Waits for a place in a window that is only as wide as this round trip needs.
    pub(crate) async fn enter_for(
        self,
        bytes: usize,
        round_trip: Duration,
    ) -> OwnedSemaphorePermit {
        let on_the_wire = BYTES_PER_MS.saturating_mul(round_trip.as_millis() as usize);
        let width = on_the_wire.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        self.take(bytes.saturating_mul(WINDOW_BYTES_MAX) / width).await
    }
}
