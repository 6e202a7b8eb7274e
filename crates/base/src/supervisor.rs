//! Owns a node's background tasks, so that they stop together.
//!
//! Leaves out restarts: a task that panics ends the process. Tasks that serve one request or one connection belong to
//! their server instead.

use std::pin::Pin;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// tokio's code for a task is compiled anew for each type of future, in a quarter of a second. So all have one.
type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// `tokio::spawn` for a task that has another owner than a [`Supervisor`].
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

fn spawn_boxed(task: Task) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Clones share the tasks.
#[derive(Clone, Default)]
pub struct Supervisor {
    stopping: CancellationToken,
    tasks: TaskTracker,
}

impl Supervisor {
    /// Runs a task on the current runtime until it ends, or until [`Supervisor::stop`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&self, task: Task) {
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
