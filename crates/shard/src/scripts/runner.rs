//! A thread that runs requests across shards whose commands depend on each other's replies: scripts, ONCE, LMOVE.
//!
//! It blocks while the coordinator carries its parts to the shards, unless their replies can be predicted. So each
//! batch in flight has a runner of its own.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use keyspace::Published;
use keyspace::across::{Shards, ShardsState};
use keyspace::entry::EntryWriter;
use keyspace::script::{Engine, STACK_BYTES};
use keyspace::{Clock, DATABASES_MAX, Keyspace};
use metrics::{Meter, Metrics};
use parking_lot::Mutex;
use resp::Reply;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::Scripts;
use super::host::ShardScriptHost;
use super::run::{KILLED, run_request};
use super::threads::IDLE;
use crate::request::Segment;

/// Gives the replies to parts on the runner's thread; `None`: the shards have to be asked.
pub type Predict = Arc<dyn Fn(&EntryWriter) -> Option<Vec<Reply<'static>>> + Send + Sync>;

/// What a runner needs next. It then waits, so at most one is queued.
pub enum RunnerEvent {
    /// [`Shards::run`]
    Run(EntryWriter),
    /// [`Shards::find_script`], to be answered with a string or null.
    FindScript(Vec<u8>),
    /// The request has ended.
    Ended(Box<Segment>, Ran),
}

/// How a request ended. After all but the first, the shards' drafts may have a part of its writes.
pub enum Ran {
    /// The segment has its replies. These messages are to be published if the batch commits.
    Whole(Vec<Published>),
    /// It was interrupted, or killed. The reply is for the latter.
    Stopped(Reply<'static>),
    /// It exceeded its limit of bytes.
    TooLarge,
    /// It would have moved or added a value while one of its shards refuses more data.
    OutOfMemory,
}

struct Job {
    segment: Box<Segment>,
    /// For the first request of a batch.
    clock: Option<Clock>,
    bytes_max: usize,
}

/// See the module's documentation. Its thread ends when this is dropped.
pub struct Runner {
    jobs: mpsc::Sender<Job>,
    answers: mpsc::Sender<Option<Vec<Reply<'static>>>>,
    events: UnboundedReceiver<RunnerEvent>,
    state: Arc<Mutex<ShardsState>>,
    predict: Arc<Mutex<Option<Predict>>>,
    host: Arc<ShardScriptHost>,
    keyspace: Arc<Keyspace>,
    is_in_lockstep: bool,
}

impl Scripts {
    pub(crate) fn start_runner(&self, metrics: Arc<Metrics>) -> std::io::Result<Runner> {
        let ((jobs, waiting), (answers, answered)) = (mpsc::channel::<Job>(), mpsc::channel());
        let (sender, events) = unbounded_channel();
        let (state, keyspace) =
            (Arc::<Mutex<ShardsState>>::default(), Arc::new(Keyspace::new(DATABASES_MAX)));
        let predict = Arc::<Mutex<Option<Predict>>>::default();
        let shards = Coordinator {
            events: sender.clone(),
            answered,
            state: state.clone(),
            predict: predict.clone(),
        };
        let host = Arc::new(self.host.across(state.clone()));
        let shared = (host.clone(), keyspace.clone(), predict.clone());
        let work = move || {
            let (host, empty, predict) = shared;
            let mut engine = Engine::across(empty, host.clone(), Box::new(shards));
            while let Some(mut job) = next_job(&waiting, &mut engine) {
                let ran = run(&mut engine, &mut job, &host, &metrics);
                *predict.lock() = None;
                // An error means that the node is stopping.
                let _ = sender.send(RunnerEvent::Ended(job.segment, ran));
            }
        };
        std::thread::Builder::new()
            .name("transactions".into())
            .stack_size(STACK_BYTES)
            .spawn(work)?;
        let is_in_lockstep = self.is_in_lockstep();
        Ok(Runner { jobs, answers, events, state, predict, host, keyspace, is_in_lockstep })
    }
}

fn next_job(waiting: &mpsc::Receiver<Job>, engine: &mut Engine) -> Option<Job> {
    waiting.recv_timeout(IDLE).ok().or_else(|| {
        base::trimming(|| engine.rest());
        waiting.recv().ok()
    })
}

fn run(engine: &mut Engine, job: &mut Job, host: &ShardScriptHost, metrics: &Arc<Metrics>) -> Ran {
    if let Some(clock) = job.clock {
        engine.begin_across(clock, &host.keyspace);
    }
    engine.limit_bytes(job.bytes_max);
    let (mut meter, term) = (Meter::new(metrics.clone()), job.segment.request.watch_term());
    let is_whole = run_request(engine, &mut job.segment, term, host, &mut meter);
    let is_whole = engine.end_request(is_whole);
    let (_, published) = engine.finish();
    match is_whole {
        true => Ran::Whole(published),
        false if engine.is_too_large() => Ran::TooLarge,
        false if engine.lacks_room() => Ran::OutOfMemory,
        false => Ran::Stopped(KILLED),
    }
}

impl Runner {
    /// Begins a request. `clock` is for the first one of a batch.
    pub fn begin(
        &self,
        segment: Box<Segment>,
        clock: Option<Clock>,
        bytes_max: usize,
        (state, predict): (ShardsState, Option<Predict>),
    ) {
        *self.predict.lock() = predict;
        *self.state.lock() = state;
        self.host.is_stopped.store(false, Ordering::Relaxed);
        self.jobs
            .send(Job { segment, clock, bytes_max })
            .expect("the thread lives as long as this");
    }

    /// Waits for what it needs next. Cancel-safe.
    pub async fn next(&mut self) -> RunnerEvent {
        while self.is_in_lockstep && self.events.is_empty() {
            std::thread::yield_now();
        }
        self.events
            .recv()
            .await
            .expect("the thread lives as long as this, and a panic stops the node")
    }

    /// Answers the last event; `None` interrupts the request.
    pub fn answer(&self, replies: Option<Vec<Reply<'static>>>, state: ShardsState) {
        *self.state.lock() = state;
        self.answers.send(replies).expect("the thread lives as long as this");
    }

    /// Whether a function is running rather than a script; `None`: neither is.
    pub fn runs_function(&self) -> Option<bool> {
        self.keyspace.runs_function()
    }

    /// How many scripts and other commands it has started.
    pub fn started(&self) -> u64 {
        self.host.started()
    }

    /// Kills the running script, and lets no further command of its request begin.
    pub fn kill(&self) {
        self.host.is_stopped.store(true, Ordering::Relaxed);
        self.keyspace.kill_script();
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The runner's view of the shards.
struct Coordinator {
    events: UnboundedSender<RunnerEvent>,
    answered: mpsc::Receiver<Option<Vec<Reply<'static>>>>,
    state: Arc<Mutex<ShardsState>>,
    predict: Arc<Mutex<Option<Predict>>>,
}

impl Coordinator {
    fn ask(&self, event: RunnerEvent) -> Option<Vec<Reply<'static>>> {
        self.events.send(event).ok()?;
        self.answered.recv().ok()?
    }
}

impl Shards for Coordinator {
    fn run(&mut self, parts: EntryWriter) -> Option<Vec<Reply<'static>>> {
        let predicted = self.predict.lock().as_ref().and_then(|predict| predict(&parts));
        predicted.or_else(|| self.ask(RunnerEvent::Run(parts)))
    }

    fn find_script(&mut self, sha: &[u8]) -> Option<Option<Vec<u8>>> {
        match self.ask(RunnerEvent::FindScript(sha.to_vec()))?.pop() {
            Some(Reply::Bulk(text)) => Some(Some(text.into_owned())),
            _ => Some(None),
        }
    }

    fn state(&self) -> ShardsState {
        *self.state.lock()
    }
}
