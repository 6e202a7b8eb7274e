//! Shares a thread between small commands and work that keeps it busy: however many clients have such work, only a few
//! steps of it run before the runtime looks at its sockets again.

use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// A step takes a fraction of a millisecond.
const STEPS_MAX: usize = 2;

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
