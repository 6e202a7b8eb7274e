//! Runs segments with scripts before their entry exists (decision 0011).
//!
//! The batcher passes them on with the entries in flight (`propose::drafting`), so that scripts see
//! the data to which their entry will be applied. They run on a thread of their own, so a long
//! script does not delay reads.
//!
//! Leaves out: running a single script (`keyspace::script`).

mod host;
mod run;
mod runner;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use keyspace::entry::{Effects, EntriesInFlight};
use keyspace::script::{Engine, Published, STACK_BYTES};
use keyspace::{Clock, Keyspace};
use metrics::Metrics;
use tokio::sync::oneshot;

pub(crate) use self::host::ShardScriptHost;
pub use self::host::{ClusterRules, ScriptServer};
pub use self::runner::{Ran, Runner, RunnerEvent};
use crate::request::Segment;

/// Segments to run, with their context.
pub(crate) struct Job {
    /// The segments.
    pub segments: Vec<Box<Segment>>,
    /// The time and the random seed that the scripts see.
    pub clock: Clock,
    /// The term in which this node leads.
    pub term: u64,
    /// The number of their batch, by which the gate decides about the slots that scripts access.
    pub batch: u64,
    /// The entries that precede theirs, and may not be applied yet.
    pub before: EntriesInFlight,
}

/// The results of a job.
pub(crate) struct Drafted {
    /// Segments with their replies, to be delivered when the effects are applied.
    pub segments: Vec<Box<Segment>>,
    /// Segments whose script was killed. They changed nothing, and have their replies.
    pub killed: Vec<Box<Segment>>,
    /// Segments whose script met a locked key or another shard's. They changed nothing, and have their outcome.
    pub interrupted: Vec<Box<Segment>>,
    /// Segments that did not run, since the earlier ones changed too much, or they have to wait for the
    /// entries in flight. They are deferred to a later entry.
    pub deferred: Vec<Box<Segment>>,
    /// The writes of the scripts.
    pub effects: Effects,
    /// The messages that the scripts publish.
    pub published: Vec<Published>,
}

/// What the script thread publishes.
#[derive(Default)]
struct Progress {
    /// Number of segments that have started.
    started: AtomicU64,
    /// Memory of the Lua states for scripts and for functions, after the last job.
    memory_bytes: [AtomicU64; 2],
}

/// Sends jobs to the script thread.
pub(crate) struct Scripts {
    jobs: mpsc::Sender<(Job, oneshot::Sender<Drafted>)>,
    keyspace: Arc<Keyspace>,
    server: Arc<dyn ScriptServer>,
    host: Arc<ShardScriptHost>,
    progress: Arc<Progress>,
    /// Whether [`Scripts::run`] waits for the job.
    #[cfg(feature = "sim")]
    in_lockstep: std::sync::atomic::AtomicBool,
}

impl Scripts {
    /// Starts the thread. It ends when the last sender of jobs is dropped.
    pub(crate) fn start(host: ShardScriptHost, metrics: Arc<Metrics>) -> std::io::Result<Scripts> {
        let (jobs, waiting) = mpsc::channel::<(Job, oneshot::Sender<Drafted>)>();
        let (keyspace, server) = (host.keyspace.clone(), host.server.clone());
        let (host, progress) = (Arc::new(host), Arc::<Progress>::default());
        let (published, own_host) = (progress.clone(), host.clone());
        let work = move || {
            let mut engine = Engine::new(host.keyspace.clone(), host.clone());
            while let Ok((job, done)) = waiting.recv() {
                host.set_batch(job.batch);
                let drafted = run::run(&mut engine, job, &host, &published.started, &metrics);
                for (bytes, taken) in published.memory_bytes.iter().zip(engine.memory_bytes()) {
                    bytes.store(taken as u64, Ordering::Relaxed);
                }
                // An error means that the node is stopping.
                let _ = done.send(drafted);
            }
        };
        std::thread::Builder::new().name("scripts".into()).stack_size(STACK_BYTES).spawn(work)?;
        Ok(Scripts {
            jobs,
            keyspace,
            server,
            host: own_host,
            progress,
            #[cfg(feature = "sim")]
            in_lockstep: false.into(),
        })
    }

    /// Queues a job. Jobs run one after the other.
    pub(crate) fn run(&self, job: Job) -> oneshot::Receiver<Drafted> {
        let (done, drafted) = oneshot::channel();
        // If the thread has ended, the receiver gets an error.
        let _ = self.jobs.send((job, done));
        #[cfg(feature = "sim")]
        while self.in_lockstep.load(Ordering::Relaxed) && drafted.is_empty() {
            std::thread::yield_now();
        }
        drafted
    }

    /// Lets no time pass while scripts run, so that a simulation does not depend on the scheduler.
    #[cfg(feature = "sim")]
    pub(crate) fn run_in_lockstep(&self) {
        self.in_lockstep.store(true, Ordering::Relaxed);
    }

    fn is_in_lockstep(&self) -> bool {
        #[cfg(feature = "sim")]
        return self.in_lockstep.load(Ordering::Relaxed);
        #[cfg(not(feature = "sim"))]
        false
    }

    /// Number of segments that have started. While it does not change, the same segment is running.
    pub(crate) fn started(&self) -> u64 {
        self.progress.started.load(Ordering::Relaxed)
    }

    /// Memory of the Lua states for scripts and for functions.
    pub(crate) fn memory_bytes(&self) -> [u64; 2] {
        self.progress.memory_bytes.each_ref().map(|bytes| bytes.load(Ordering::Relaxed))
    }

    /// What scripts use of the server.
    pub(crate) fn server(&self) -> &dyn ScriptServer {
        &*self.server
    }

    /// Kills the running script.
    pub(crate) fn kill(&self) {
        self.keyspace.kill_script();
    }

    /// Sends messages that scripts published, after their effects were applied.
    pub(crate) fn publish(&self, published: &[Published]) {
        published.iter().for_each(|published| self.server.publish(published));
    }
}
