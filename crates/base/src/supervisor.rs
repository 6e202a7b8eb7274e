//! Owns a node's tasks, so that they stop together, also while the other nodes of its process go on.
//!
//! A task that another one starts with [`spawn`] has the same owner. Leaves out restarts: a task that panics ends the
//! process.

use std::pin::Pin;
use std::sync::Arc;

use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;

/// tokio's code for a task is compiled anew for each type of future, in a quarter of a second. So all have one.
type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

tokio::task_local! {
    static OWNER: Supervisor;
}

/// Runs a task on the current runtime. It stops with the [`Supervisor`] of the calling task, if that has one.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

fn spawn_boxed(task: Task) -> JoinHandle<()> {
    match OWNER.try_with(Supervisor::clone) {
        Ok(owner) => owner.spawn_boxed(task),
        Err(_) => tokio::spawn(task),
    }
}

/// Clones share the tasks.
#[derive(Clone, Default)]
pub struct Supervisor(Arc<Owned>);

#[derive(Default)]
struct Owned {
    stopping: CancellationToken,
    tasks: TaskTracker,
    shard: Option<u32>,
}

impl Supervisor {
    /// For one of several nodes in a process, whose log has to say which.
    pub fn of_shard(shard: u32) -> Supervisor {
        Supervisor(Arc::new(Owned { shard: Some(shard), ..Owned::default() }))
    }

    /// That shard, if the calling task belongs to such a node.
    pub fn current_shard() -> Option<u32> {
        OWNER.try_with(|owner| owner.0.shard).ok().flatten()
    }

    /// Runs a task on the current runtime until it ends, or until [`Supervisor::stop`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&self, task: Task) -> JoinHandle<()> {
        // A token of its own, since every poll locks it.
        let task = self.0.stopping.child_token().run_until_cancelled_owned(task);
        self.0.tasks.spawn(self.scope(async { task.await.unwrap_or_default() }))
    }

    /// Owns the tasks that `work` starts with [`spawn`].
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        OWNER.scope(self.clone(), work)
    }

    /// Resolves at [`Supervisor::stop`].
    pub fn stopping(&self) -> WaitForCancellationFutureOwned {
        self.0.stopping.child_token().cancelled_owned()
    }

    /// Cancels every task at its next await, and waits until all are dropped.
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stop_drops_tasks_that_would_never_end_also_those_of_its_tasks() {
        let (supervisor, held) = (Supervisor::default(), Arc::new(()));
        let in_task = held.clone();
        supervisor.spawn(async move {
            spawn(async move {
                std::future::pending::<()>().await;
                drop(in_task);
            });
        });
        tokio::task::yield_now().await;
        assert_eq!(Arc::strong_count(&held), 2);
        supervisor.stop().await;
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
