//! Limits the bytes of large writes that are on their way into one log, so that a small write waits for few of them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::sizes::sizes;
use crate::request::Request;

/// What a stream between two nodes has in flight at most. A larger write goes alone.
const WINDOW_BYTES_MAX: usize = 4 << 20;

/// Enough to keep a disk and a short link busy. Machines that are short of processor time need some tens of
/// milliseconds to store it, and a small write may wait for that twice.
const WINDOW_BYTES_MIN: usize = 512 << 10;

/// The window grows by this much for each millisecond of a round trip.
const BYTES_PER_MS: usize = 256 << 10;

/// However long slow disks make a commit, the window lets 16 MB a second through, until it is the widest.
const BYTES_PER_COMMIT_MS: usize = 16 << 10;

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

    /// Waits for a place in a window that is only as wide as the network and the disks need.
    pub(crate) async fn enter_for(
        self,
        bytes: usize,
        round_trip: Duration,
        commit: Duration,
    ) -> OwnedSemaphorePermit {
        self.take(bytes.saturating_mul(WINDOW_BYTES_MAX) / width(round_trip, commit)).await
    }
}

fn width(round_trip: Duration, commit: Duration) -> usize {
    let on_the_wire = BYTES_PER_MS.saturating_mul(round_trip.as_millis() as usize);
    let on_the_disks = BYTES_PER_COMMIT_MS.saturating_mul(commit.as_millis() as usize);
    on_the_wire.max(on_the_disks).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_with_distance_and_with_slow_disks() {
        let kib = |(round_trip, commit)| {
            width(Duration::from_millis(round_trip), Duration::from_millis(commit)) >> 10
        };
        let times = [(0, 2), (4, 6), (0, 128), (80, 82), (0, 2000)];
        assert_eq!(times.map(kib), [512, 1024, 2048, 4096, 4096]);
    }
}
