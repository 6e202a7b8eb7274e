//! A node's background tasks. They run on Raft's runtime, whichever thread starts them, and stop together.
//!
//! A task may hold an `Arc<Node>`: the runtime owns the task, and the node does not, so there is no reference cycle.

use std::time::Duration;

use base::Supervisor;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Tasks end at their next await, within microseconds. One that waits for a hung disk must not delay the exit.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Clones share the tasks.
#[derive(Clone)]
pub struct Tasks {
    supervisor: Supervisor,
    runtime: Handle,
}

impl Tasks {
    /// Tasks on the current runtime.
    pub fn on_current_runtime(supervisor: Supervisor) -> Tasks {
        Tasks { supervisor, runtime: Handle::current() }
    }

    /// For the shard and the router, which start their tasks on that runtime.
    pub fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    /// Runs a task until it ends, or until [`Tasks::stop`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _entered = self.runtime.enter();
        self.supervisor.spawn(task);
    }

    /// Runs work that must finish even if its client disconnects. The receiver fails if the node stops first.
    pub fn spawn_with_result<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        // Sending fails if the caller no longer waits.
        self.spawn(async move { drop(sender.send(work.await)) });
        result
    }

    /// Cancels all tasks, and waits a short time for them to end.
    pub async fn stop(&self) {
        if tokio::time::timeout(STOP_TIMEOUT, self.supervisor.stop()).await.is_err() {
            tracing::debug!("a background task did not stop in time");
        }
    }
}
