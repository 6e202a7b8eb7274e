//! Threads of clients, which run until they are told to stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// They are told to stop on drop too, so a failed test leaves no load behind.
#[derive(Default)]
pub(super) struct Threads<T> {
    is_over: Arc<AtomicBool>,
    running: Vec<JoinHandle<T>>,
}

impl<T: Send + 'static> Threads<T> {
    /// Starts one. It gets a function that says whether to stop.
    pub(super) fn spawn(&mut self, run: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static) {
        let is_over = self.is_over.clone();
        self.running.push(std::thread::spawn(move || run(&|| is_over.load(Ordering::Relaxed))));
    }

    /// Returns their results, in the order in which they were started.
    pub(super) fn stop(mut self) -> Vec<T> {
        self.is_over.store(true, Ordering::Relaxed);
        self.running
            .drain(..)
            .map(|thread| thread.join().expect("a client's checks hold"))
            .collect()
    }
}

impl<T> Drop for Threads<T> {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}
