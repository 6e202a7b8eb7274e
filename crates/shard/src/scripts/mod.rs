//! Runs segments with scripts before their entry exists (decision 0011).
//!
//! The batcher passes them on with the entries in flight (`propose::drafting`), so that scripts see
//! the data to which their entry will be applied. They run on other threads (`threads`), so a long
//! script does not delay reads.
//!
//! Leaves out: running a single script (`keyspace::script`).

mod host;
mod run;
mod runner;
mod threads;
mod touched;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyspace::Published;
use keyspace::entry::{Effects, EntriesInFlight};
use keyspace::script::Engine;
use keyspace::{Clock, Keyspace};
use metrics::Metrics;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use transaction::Scope;

pub(crate) use self::host::ShardScriptHost;
pub use self::host::{ClusterRules, ScriptServer};
pub use self::runner::{Predict, Ran, Runner, RunnerEvent};
use self::threads::Tenant;
use crate::request::{Caller, Segment};

/// Transactions across shards do not wait for a script that has run for this long: they keep keys of other shards
/// locked.
const LONG: Duration = Duration::from_millis(100);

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

/// Sends jobs to the script thread.
pub(crate) struct Scripts {
    tenant: Tenant,
    metrics: Arc<Metrics>,
    keyspace: Arc<Keyspace>,
    server: Arc<dyn ScriptServer>,
    host: Arc<ShardScriptHost>,
    /// Since when the same script runs, once it has done so for a moment.
    running_since: Mutex<Option<Instant>>,
    has_turned_away: AtomicBool,
    /// Whether [`Scripts::run`] waits for the job.
    #[cfg(feature = "sim")]
    in_lockstep: AtomicBool,
}

impl Scripts {
    /// Finds a thread.
    pub(crate) fn start(host: ShardScriptHost, metrics: Arc<Metrics>) -> std::io::Result<Scripts> {
        Ok(Scripts {
            tenant: Tenant::new()?,
            metrics,
            keyspace: host.keyspace.clone(),
            server: host.server.clone(),
            host: Arc::new(host),
            running_since: Mutex::default(),
            has_turned_away: AtomicBool::new(false),
            #[cfg(feature = "sim")]
            in_lockstep: false.into(),
        })
    }

    /// Queues a job, after the last one has ended.
    pub(crate) fn run(&self, job: Job) -> oneshot::Receiver<Drafted> {
        let (done, drafted) = oneshot::channel();
        let (host, metrics) = (self.host.clone(), self.metrics.clone());
        self.tenant.run(Box::new(move |engine| {
            if done.is_closed() {
                return;
            }
            let engine =
                engine.get_or_insert_with(|| Engine::new(host.keyspace.clone(), host.clone()));
            host.set_batch(job.batch);
            let drafted = run::run(engine, job, &host, &metrics);
            keyspace::script::ScriptHost::note_memory(&*host, engine.memory_bytes());
            // An error means that the node is stopping.
            let _ = done.send(drafted);
        }));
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

    /// Called while a job takes long: lets it pass another shard's long script.
    pub(crate) fn overtake(&self) {
        self.tenant.overtake();
    }

    /// Number of scripts and other commands that have started. While it does not change, the same one is running.
    pub(crate) fn started(&self) -> u64 {
        self.host.started()
    }

    pub(crate) fn running_since(&self) -> Option<Instant> {
        *self.running_since.lock()
    }

    pub(crate) fn set_running_since(&self, since: Option<Instant>) {
        *self.running_since.lock() = since;
    }

    /// Whether a transaction across shards has to come again, since a long script runs.
    pub(crate) fn turns_away(&self) -> bool {
        let is_long = self.running_since().is_some_and(|since| since.elapsed() >= LONG);
        if is_long {
            self.has_turned_away.store(true, Ordering::Relaxed);
        }
        is_long
    }

    /// Whether that has happened since the last call.
    pub(crate) fn take_turned_away(&self) -> bool {
        self.has_turned_away.swap(false, Ordering::Relaxed)
    }

    /// Whether the last job may have used something that was just locked.
    pub(crate) fn have_touched(&self, scope: &Scope) -> bool {
        self.host.touched.overlaps(scope)
    }

    /// Memory of the Lua states for scripts and for functions.
    pub(crate) fn memory_bytes(&self) -> [u64; 2] {
        self.host.lua_bytes.each_ref().map(|bytes| bytes.load(Ordering::Relaxed))
    }

    /// What scripts use of the server.
    pub(crate) fn server(&self) -> &dyn ScriptServer {
        &*self.server
    }

    /// Kills the running script.
    pub(crate) fn kill(&self) {
        self.keyspace.kill_script();
    }

    /// Kills it if its client has left.
    pub(crate) fn kill_if_abandoned(&self) {
        let caller = self.host.caller.lock();
        if caller.as_ref().is_some_and(Caller::has_hung_up) {
            self.kill();
        }
    }

    /// Sends messages that scripts published, after their effects were applied.
    pub(crate) fn publish(&self, published: &[Published]) {
        published.iter().for_each(|published| self.server.publish(published));
    }
}

impl Drop for Scripts {
    fn drop(&mut self) {
        // The other nodes of the process go on.
        self.kill();
    }
}
