//! Threads for work that takes too long for those that serve clients and Raft.
//!
//! Each lane has its own queue, so that brief work never waits for long work. Long work runs at a lower priority. A
//! connection has one request at a time, so a queue in the order of arrival is fair among them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Memory;
use crate::pool::Counted;

/// A thread with this nice value gets a tenth of the time of others that want the same processor.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// A thread returns its free memory only when it ends.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Only its threads for blocking work are used. They are apart because a thread cannot raise its priority again.
static BACKGROUND: LazyLock<Runtime> = LazyLock::new(|| {
    let mut threads = Builder::new_current_thread();
    threads.thread_name("long reads").thread_keep_alive(KEEP_ALIVE).on_thread_start(|| {
        // On Linux this concerns only the calling thread. If it fails, the thread is as fast as the others.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICENESS);
    });
    threads.build().expect("a runtime without drivers needs nothing of the system")
});

/// A kind of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Some milliseconds.
    Brief,
    /// Reads of large keys or of many, and long replies.
    Long,
    /// Searches, which may take seconds with little memory.
    Search,
    /// The steps of TLS handshakes, which take up to some milliseconds and come by the thousand.
    Handshakes,
    /// Brief reads that first wait for a long write of their slot.
    Locked,
}

impl Lane {
    /// Work on more data takes longer than some milliseconds.
    pub const BRIEF_BYTES_MAX: usize = 4 << 20;

    /// The lane for work on so many bytes.
    pub fn for_bytes(bytes: usize) -> Lane {
        if bytes <= Lane::BRIEF_BYTES_MAX { Lane::Brief } else { Lane::Long }
    }
}

pub(crate) struct Lanes {
    /// By [`Lane`].
    permits: [Arc<Semaphore>; 5],
    waiters: AtomicUsize,
    has_threads: bool,
}

/// The right to run work in a lane.
pub struct Turn {
    lane: Lane,
    has_threads: bool,
    permit: OwnedSemaphorePermit,
}

impl Lanes {
    pub(crate) fn with_threads() -> Lanes {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Lanes::new(cores, true)
    }

    /// Work runs on its caller's thread.
    pub(crate) fn inline() -> Lanes {
        Lanes::new(1, false)
    }

    fn new(cores: usize, has_threads: bool) -> Lanes {
        // Brief work also waits for locks.
        let brief = 2 * cores.max(2);
        let permits = [brief, cores, cores, cores.div_ceil(2), brief]
            .map(|count| Arc::new(Semaphore::new(count)));
        Lanes { permits, waiters: AtomicUsize::new(0), has_threads }
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.load(Ordering::Relaxed)
    }
}

impl Memory {
    /// Waits for a thread. Cancel-safe.
    pub async fn turn(&self, lane: Lane) -> Turn {
        let _waits = Counted::on(&self.lanes.waiters);
        let permit = self.lanes.permits[lane as usize].clone().acquire_owned().await;
        Turn {
            lane,
            has_threads: self.lanes.has_threads,
            permit: permit.expect("it is never closed"),
        }
    }
}

impl Turn {
    /// Runs work to its end, also if the result is no longer awaited.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let Turn { lane, has_threads, permit } = self;
        let threads = match lane {
            _ if !has_threads => return work(),
            Lane::Brief | Lane::Handshakes | Lane::Locked => Handle::current(),
            Lane::Long | Lane::Search => BACKGROUND.handle().clone(),
        };
        let running = threads.spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        match running.await {
            Ok(result) => result,
            Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
            // The runtime is shutting down, and the caller with it.
            Err(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn brief_work_does_not_wait_for_searches() {
        let (memory, mut senders) = (Memory::of_process(drop), Vec::new());
        while let Some(turn) = memory.turn(Lane::Search).now_or_never() {
            let (sender, receiver) = mpsc::channel::<()>();
            senders.push(sender);
            tokio::spawn(turn.run(move || receiver.recv()));
        }
        let here = std::thread::current().id();
        for lane in [Lane::Brief, Lane::Long] {
            assert_ne!(memory.turn(lane).await.run(|| std::thread::current().id()).await, here);
        }
    }
}
