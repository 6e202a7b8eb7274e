//! Shares a thread between small commands and work that keeps it busy: however many clients have such work, only a few
//! steps of it run before the runtime looks at its sockets again, and only a few pipelines are queued at the shards.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::yield_now;
use tokio::time::sleep;

/// A step takes a fraction of a millisecond.
const STEPS_MAX: usize = 2;

/// The pipelines of a thread that are on their way at once. A small command may be queued behind all of them.
const PIPELINES_MAX: usize = 64;

/// If none of them ends for so long, they are waiting for a shard or a lock, and no longer count...
const INTERVAL: Duration = Duration::from_millis(100);
/// ...and neither does one that takes so many intervals while others end.
const INTERVALS_MAX: usize = 10;

/// One kind of such work, on one thread.
pub struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Semaphore::new(STEPS_MAX))
    }
}

impl Turns {
    /// Waits until its caller may take a step, which it has to do at once.
    pub async fn next(&self) {
        let _permit = self.0.acquire().await;
        yield_now().await;
    }
}

/// The long pipelines that a thread has sent to their shards. Thousands at once would fill the nodes' queues.
pub struct Pipelines {
    places: Semaphore,
    /// How many have ended while they had a place.
    ended: AtomicU64,
}

/// The place of one of them.
pub struct Place<'a>(SemaphorePermit<'a>, &'a AtomicU64);

impl Default for Pipelines {
    fn default() -> Pipelines {
        Pipelines { places: Semaphore::new(PIPELINES_MAX), ended: AtomicU64::new(0) }
    }
}

impl Pipelines {
    /// Waits until another one may be sent.
    pub async fn place(&self) -> Place<'_> {
        Place(self.places.acquire().await.expect("it is never closed"), &self.ended)
    }
}

impl Place<'_> {
    /// Keeps the place while the pipeline is executed, or queued behind others that are.
    pub async fn during<T>(self, execution: impl Future<Output = T>) -> T {
        let (ended, mut execution) = (self.1, std::pin::pin!(execution));
        tokio::select! {
            biased;
            result = &mut execution => {
                ended.fetch_add(1, Ordering::Relaxed);
                return result;
            }
            () = self.lapse(|| sleep(INTERVAL)) => {}
        }
        execution.await
    }

    /// Gives the place up when its pipeline no longer counts.
    async fn lapse<F: Future<Output = ()>>(self, interval: impl Fn() -> F) {
        let Place(_permit, ended) = self;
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

    use super::*;

    /// For how many intervals a slow pipeline keeps its place, if others end in the first so many.
    async fn intervals_kept(busy_intervals: usize) -> usize {
        let pipelines = Pipelines::default();
        let mut slow = std::pin::pin!(pipelines.place().await.lapse(yield_now));
        let mut intervals = 0;
        while slow.as_mut().now_or_never().is_none() {
            assert_eq!(pipelines.places.available_permits(), PIPELINES_MAX - 1);
            if intervals < busy_intervals {
                pipelines.place().await.during(async {}).await;
            }
            intervals += 1;
        }
        assert_eq!(pipelines.places.available_permits(), PIPELINES_MAX);
        intervals
    }

    #[tokio::test]
    async fn a_slow_pipeline_keeps_its_place_while_others_end_but_not_for_ever() {
        assert_eq!(intervals_kept(0).await, 1);
        assert_eq!(intervals_kept(3).await, 4);
        assert_eq!(intervals_kept(usize::MAX).await, INTERVALS_MAX);
    }
}
