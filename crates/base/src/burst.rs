//! Lets the tasks that are ready now finish first, so that one system call or one wake-up serves them all.

use std::pin::pin;
use std::task::{Context, Waker};

/// Wakes `waker` when this thread's runtime has no more ready tasks, or has run some dozens of them. Outside of a
/// runtime, wakes it at once.
pub fn wake_after_burst(waker: &Waker) {
    // The first poll hands the waker to the scheduler, and is always pending.
    let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(waker));
}
