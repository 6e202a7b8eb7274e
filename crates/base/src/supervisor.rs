//! Owns a node's background tasks, so that they stop together.
//!
//! Leaves out restarts: a task that panics ends the process. Tasks that serve one request or one connection belong to
//! their server instead.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Clones share the tasks.
#[derive(Clone, Default)]
pub struct Supervisor {
    stopping: CancellationToken,
    tasks: TaskTracker,
}

impl Supervisor {
    /// Runs a task on the current runtime until it ends, or until [`Supervisor::stop`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // A token of its own, since every poll locks it.
        self.tasks.spawn(self.stopping.child_token().run_until_cancelled_owned(task));
    }

    /// Cancels every task at its next await, and waits until all are dropped.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn a_stop_drops_tasks_that_would_never_end() {
        let (supervisor, held) = (Supervisor::default(), Arc::new(()));
        let in_task = held.clone();
        supervisor.spawn(async move {
            std::future::pending::<()>().await;
            drop(in_task);
        });
        tokio::task::yield_now().await;
        assert_eq!(Arc::strong_count(&held), 2);
        supervisor.stop().await;
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
