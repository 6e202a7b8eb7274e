//! Shares a thread between small commands and work that keeps it busy: however many clients have such work, only a few
//! steps of it run before the runtime looks at its sockets again, and only a few pipelines are queued at the shards.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::timeout;

/// A step takes a fraction of a millisecond.
const STEPS_MAX: usize = 2;

/// The pipelines of a thread that are on their way at once. A small command may be queued behind all of them.
const PIPELINES_MAX: usize = 64;

/// One that takes longer is waiting for a shard or a lock, and no longer counts.
const PIPELINE_TIME_MAX: Duration = Duration::from_millis(100);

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
pub struct Pipelines(Arc<Semaphore>);

/// The place of one of them.
pub struct Place(OwnedSemaphorePermit);

impl Default for Pipelines {
    fn default() -> Pipelines {
        Pipelines(Arc::new(Semaphore::new(PIPELINES_MAX)))
    }
}

impl Pipelines {
    /// Waits until another one may be sent.
    pub async fn place(&self) -> Place {
        Place(self.0.clone().acquire_owned().await.expect("it is never closed"))
    }
}

impl Place {
    /// Keeps the place while the pipeline is executed.
    pub async fn during<T>(self, execution: impl Future<Output = T>) -> T {
        let mut execution = std::pin::pin!(execution);
        let ended = timeout(PIPELINE_TIME_MAX, &mut execution).await;
        drop(self.0);
        match ended {
            Ok(result) => result,
            Err(_) => execution.await,
        }
    }
}
