//! Limits the large requests that are on their way to the shards (decision 0051). Thousands at once would fill the
//! nodes' queues, and a small command may be queued behind all of them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

/// A request no longer counts when it has taken so many intervals of its window while others end.
const INTERVALS_MAX: usize = 10;

/// The limit for requests of one kind.
pub struct Window {
    places: Semaphore,
    size: u32,
    /// If no request ends for so long, they are waiting for a shard or a lock, and no longer count. A busy process
    /// must need much less for a window of them, or it would get more work whenever it has too much.
    interval: Duration,
    /// How many have ended while they had a place.
    ended: AtomicU64,
}

/// The place of one of them.
pub struct Place<'a> {
    _permit: SemaphorePermit<'a>,
    ended: &'a AtomicU64,
    interval: Duration,
}

impl Window {
    /// For the long pipelines of a thread. Each weighs 1.
    pub fn of_pipelines() -> Window {
        Window::new(64, Duration::from_millis(100))
    }

    /// For the requests of a process with many keys across shards, which are their weight. A key takes some
    /// microseconds.
    pub fn of_keys() -> Window {
        Window::new(8192, Duration::from_millis(500))
    }

    fn new(size: u32, interval: Duration) -> Window {
        Window { places: Semaphore::new(size as usize), size, interval, ended: AtomicU64::new(0) }
    }

    /// Waits until a request of this weight may be sent. One of more than half the window takes only that, and has
    /// longer intervals instead.
    pub async fn place(&self, weight: usize) -> Place<'_> {
        let half = self.size as usize / 2;
        let permit = self.places.acquire_many(weight.min(half) as u32).await;
        let interval = self.interval * weight.div_ceil(half).min(INTERVALS_MAX) as u32;
        Place { _permit: permit.expect("it is never closed"), ended: &self.ended, interval }
    }
}

impl Place<'_> {
    /// Keeps the place while the request is executed, or queued behind others that are.
    pub async fn during<T>(self, execution: impl Future<Output = T>) -> T {
        let (ended, interval, mut execution) =
            (self.ended, self.interval, std::pin::pin!(execution));
        tokio::select! {
            biased;
            result = &mut execution => {
                ended.fetch_add(1, Ordering::Relaxed);
                return result;
            }
            () = self.lapse(|| sleep(interval)) => {}
        }
        execution.await
    }

    /// Gives the place up when its request no longer counts.
    async fn lapse<F: Future<Output = ()>>(self, interval: impl Fn() -> F) {
        let Place { _permit, ended, .. } = self;
        for _ in 0..INTERVALS_MAX {
            let before = ended.load(Ordering::Relaxed);
            interval().await;
            if ended.load(Ordering::Relaxed) == before {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::task::yield_now;

    use super::*;

    /// For how many intervals a slow pipeline keeps its place, if others end in the first so many.
    async fn intervals_kept(busy_intervals: usize) -> usize {
        let pipelines = Window::of_pipelines();
        let mut slow = std::pin::pin!(pipelines.place(1).await.lapse(yield_now));
        let mut intervals = 0;
        while slow.as_mut().now_or_never().is_none() {
            assert_eq!(pipelines.places.available_permits(), pipelines.size as usize - 1);
            if intervals < busy_intervals {
                pipelines.place(1).await.during(async {}).await;
            }
            intervals += 1;
        }
        assert_eq!(pipelines.places.available_permits(), pipelines.size as usize);
        intervals
    }

    #[tokio::test]
    async fn a_slow_pipeline_keeps_its_place_while_others_end_but_not_for_ever() {
        assert_eq!(intervals_kept(0).await, 1);
        assert_eq!(intervals_kept(3).await, 4);
        assert_eq!(intervals_kept(usize::MAX).await, INTERVALS_MAX);
    }

    #[test]
    fn a_window_has_room_for_its_weight_and_for_two_requests_of_any() {
        let window = Window::of_keys();
        let places = |weight| -> Vec<_> {
            std::iter::from_fn(|| window.place(weight).now_or_never()).collect()
        };
        assert_eq!(places(1000).len(), 8);
        let intervals = |weight| Vec::from_iter(places(weight).iter().map(|it| it.interval));
        assert_eq!(intervals(10_000), [3 * window.interval; 2]);
        assert_eq!(intervals(usize::MAX), [10 * window.interval; 2]);
    }
}
