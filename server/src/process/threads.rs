//! The runtimes of a process. Their threads follow the cores, however many nodes it hosts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use base::long_work;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

/// How many threads can run at once.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// The runtime for Raft, gRPC and apply. During long work another thread replaces a worker: `long_work`. Without
/// workers, it runs on the thread that waits for it. Threads for blocking work end after `keep_alive` without any.
pub fn raft_runtime(workers: usize, keep_alive: Duration) -> io::Result<Runtime> {
    let mut threads =
        if workers == 0 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    threads
        .worker_threads(workers.max(1))
        .thread_name("raft")
        .on_thread_start(long_work::mark_raft_thread)
        .thread_keep_alive(keep_alive)
        .enable_all()
        .build()
}

/// Aborts the process when any thread panics: a stopped replica is better than a wrong one.
pub fn stop_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}

/// The threads that serve the clients of all nodes. Each has a runtime of its own, and starts when it is first needed.
#[derive(Default)]
pub struct ClientThreads {
    /// The clients on Raft's runtime.
    pub on_raft: Arc<AtomicUsize>,
    io: Mutex<Vec<(Handle, Arc<AtomicUsize>)>>,
    probes: Mutex<Option<Handle>>,
}

impl ClientThreads {
    /// Without threads: probes are answered on the current runtime.
    pub fn none() -> ClientThreads {
        ClientThreads { probes: Mutex::new(Some(Handle::current())), ..ClientThreads::default() }
    }

    /// The first I/O threads, each with the number of its clients.
    pub fn io(&self, count: usize) -> io::Result<Vec<(Handle, Arc<AtomicUsize>)>> {
        let mut threads = self.io.lock();
        for number in threads.len()..count {
            threads.push((start(format!("io-{number}"))?, Arc::default()));
        }
        Ok(threads[..count].to_vec())
    }

    /// The clients of all threads.
    pub fn clients(&self) -> usize {
        let threads = self.io.lock();
        let counts = threads.iter().map(|(_, count)| count).chain([&self.on_raft]);
        counts.map(|count| count.load(std::sync::atomic::Ordering::Relaxed)).sum()
    }

    /// A thread that only answers probes. Loading may keep the others busy for minutes, and whatever watches the
    /// process would take it for dead.
    pub fn probes(&self) -> io::Result<Handle> {
        let mut probes = self.probes.lock();
        let running = probes.take().map_or_else(|| start("probes".into()), Ok)?;
        Ok(probes.insert(running).clone())
    }
}

/// Starts a thread that runs tasks until the process ends.
fn start(name: String) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name(name)
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}
