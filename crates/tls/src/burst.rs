//! Tells a connection's task when the runtime has run its other ready tasks, and has looked at its sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;

/// One burst of work after the other. A task that is woken for another reason does not take that for the end.
#[derive(Default)]
pub(crate) struct Burst {
    is_running: AtomicBool,
    task: AtomicWaker,
}

impl Burst {
    /// Begins to wait for the end of the current burst.
    pub(crate) fn begin(self: &Arc<Burst>) {
        self.is_running.store(true, Ordering::Release);
        base::wake_after_burst(&Waker::from(Arc::clone(self)));
    }

    /// Lets its end wake this task.
    pub(crate) fn wake_at_end(&self, cx: &Context<'_>) {
        self.task.register(cx.waker());
    }

    /// Whether it has ended. If not, its end wakes this task.
    pub(crate) fn is_over(&self, cx: &Context<'_>) -> bool {
        self.wake_at_end(cx);
        !self.is_running.load(Ordering::Acquire)
    }
}

impl Wake for Burst {
    fn wake(self: Arc<Burst>) {
        self.is_running.store(false, Ordering::Release);
        self.task.wake();
    }
}
