//! Runs segments with scripts before their entry exists (decision 0011).
//!
//! The batcher passes them on when nothing is in flight (`batch::drafting`), so that scripts see
//! the data to which their entry will be applied. They run on a thread of their own, so a long
//! script does not delay reads.
//!
//! Leaves out: running a single script (`keyspace::script`).

mod host;
mod run;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use keyspace::entry::Effects;
use keyspace::script::{Engine, Published, STACK_BYTES};
use keyspace::{Clock, Keyspace};
use tokio::sync::oneshot;

pub use self::host::ScriptServer;
use self::host::ShardScriptHost;
use crate::local_shard::LocalShard;
use crate::segment::Segment;

/// Segments to run, with their context.
pub struct Job {
    /// The segments.
    pub segments: Vec<Box<Segment>>,
    /// The time and the random seed that the scripts see.
    pub clock: Clock,
    /// The term in which this node leads.
    pub term: u64,
    /// The number of their batch, by which the gate decides about the slots that scripts access.
    pub batch: u64,
}

/// The results of a job.
pub struct Drafted {
    /// Segments with their replies, to be delivered when the effects are applied.
    pub segments: Vec<Box<Segment>>,
    /// Segments whose script was killed. They changed nothing, and have their replies.
    pub killed: Vec<Box<Segment>>,
    /// Segments that did not run, since the earlier ones changed too much. They are deferred to the
    /// next entry.
    pub deferred: Vec<Box<Segment>>,
    /// The writes of the scripts.
    pub effects: Effects,
    /// The messages that the scripts publish.
    pub published: Vec<Published>,
}

/// Memory of the interpreters for scripts and for functions after the last job in this process.
static MEMORY_BYTES: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Memory of the interpreters for scripts and for functions, in bytes.
pub fn memory_bytes() -> [u64; 2] {
    MEMORY_BYTES.each_ref().map(|bytes| bytes.load(Ordering::Relaxed))
}

/// Sends jobs to the script thread.
pub struct Scripts {
    jobs: mpsc::Sender<(Job, oneshot::Sender<Drafted>)>,
    keyspace: Arc<Keyspace>,
    server: Arc<dyn ScriptServer>,
    /// Number of segments that have started.
    started: Arc<AtomicU64>,
    /// Whether [`Scripts::run`] waits for the job.
    #[cfg(feature = "sim")]
    in_lockstep: std::sync::atomic::AtomicBool,
}

impl Scripts {
    /// Starts the thread. It ends when the last sender of jobs is dropped.
    pub fn start(local: &LocalShard, server: Arc<dyn ScriptServer>) -> std::io::Result<Scripts> {
        let (jobs, waiting) = mpsc::channel::<(Job, oneshot::Sender<Drafted>)>();
        let host = Arc::new(ShardScriptHost::new(local, server.clone()));
        let keyspace = local.keyspace.clone();
        let started = Arc::new(AtomicU64::new(0));
        let counter = started.clone();
        let work = move || {
            let mut engine = Engine::new(keyspace, host.clone());
            while let Ok((job, done)) = waiting.recv() {
                host.set_batch(job.batch);
                let drafted = run::run(&mut engine, job, &host, &counter);
                for (bytes, taken) in MEMORY_BYTES.iter().zip(engine.memory_bytes()) {
                    bytes.store(taken as u64, Ordering::Relaxed);
                }
                // An error means that the node is stopping.
                let _ = done.send(drafted);
            }
        };
        std::thread::Builder::new().name("scripts".into()).stack_size(STACK_BYTES).spawn(work)?;
        Ok(Scripts {
            jobs,
            keyspace: local.keyspace.clone(),
            server,
            started,
            #[cfg(feature = "sim")]
            in_lockstep: false.into(),
        })
    }

    /// Queues a job. Jobs run one after the other.
    pub fn run(&self, job: Job) -> oneshot::Receiver<Drafted> {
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
    pub fn run_in_lockstep(&self) {
        self.in_lockstep.store(true, Ordering::Relaxed);
    }

    /// Number of segments that have started. While it does not change, the same segment is running.
    pub fn started(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }

    /// What scripts use of the server.
    pub fn server(&self) -> &dyn ScriptServer {
        &*self.server
    }

    /// Kills the running script.
    pub fn kill(&self) {
        self.keyspace.kill_script();
    }

    /// Sends messages that scripts published, after their effects were applied.
    pub fn publish(&self, published: &[Published]) {
        published.iter().for_each(|published| self.server.publish(published));
    }
}
