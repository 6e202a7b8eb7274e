//! The threads that write the logs of a process.
//!
//! A log with work gets a *turn*. Small writes of linked logs share a *round*, which ends with one sync of the journal.
//! Everything else may take long, and has a thread to itself meanwhile.
//!
//! Invariant: a log is in at most one turn or round, or waits for one. Its queue's flag `is_scheduled` says so.

#[cfg(feature = "sim")]
mod tasks;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::TICK;
use super::disk_wait::Progress;
use super::journal::{Journal, Place};
use super::queue::Shared;

/// Time between two attempts to begin a journal: after a failure, the disk is probably full.
const OPEN_INTERVAL: Duration = Duration::from_secs(60);

/// See the module's documentation. Cheap to clone. The default is one thread, without a journal.
#[derive(Clone)]
pub struct LogThreads(Arc<Pool>);

#[derive(Default)]
struct Pool {
    state: Mutex<State>,
    wake: Condvar,
    /// Jobs that run at once. A round comes on top.
    jobs_max: usize,
    journal: Option<Journal>,
    job_progress: Arc<Progress>,
    round_progress: Arc<Progress>,
    /// What replaces the threads in a simulation.
    #[cfg(feature = "sim")]
    tasks: Option<tasks::Tasks>,
}

#[derive(Default)]
struct State {
    logs: Vec<Weak<Shared>>,
    jobs: VecDeque<Job>,
    running_jobs: usize,
    /// The logs that wait for the next round.
    round: Vec<Arc<Shared>>,
    is_in_round: bool,
    threads: usize,
    next_tick: Option<Instant>,
    opened_at: Option<Instant>,
}

enum Job {
    Turn(Arc<Shared>),
    OpenJournal,
    /// Syncs all logs, so that the older half of the journal with this id is free.
    FreeHalf(u64),
    Call(Box<dyn FnOnce() + Send>),
}

impl Default for LogThreads {
    fn default() -> LogThreads {
        LogThreads::new(1, None)
    }
}

impl std::fmt::Debug for LogThreads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogThreads").field("jobs_max", &self.0.jobs_max).finish_non_exhaustive()
    }
}

impl LogThreads {
    /// For the replicas in a machine's folder, which then share a journal there.
    pub fn of_machine(dir: &Path, jobs_max: usize) -> LogThreads {
        LogThreads::new(jobs_max, Some(Place::Machine(dir.to_owned())))
    }

    pub(super) fn new(jobs_max: usize, place: Option<Place>) -> LogThreads {
        LogThreads(Arc::new(Pool { jobs_max, journal: place.map(Journal::new), ..Pool::default() }))
    }

    pub(super) fn job_progress(&self) -> Arc<Progress> {
        Arc::clone(&self.0.job_progress)
    }

    /// Serves a log from now on.
    pub(super) fn add(&self, log: &Arc<Shared>) -> io::Result<()> {
        let mut state = self.0.state.lock();
        if state.threads == 0 {
            self.0.spawn(&mut state)?;
        }
        state.logs.push(Arc::downgrade(log));
        Ok(())
    }

    /// Forgets a log that was closed. The threads end with the last one.
    pub(super) fn remove(&self, log: &Shared) {
        self.0.state.lock().logs.retain(|known| !std::ptr::eq(known.as_ptr(), log));
        self.0.wake.notify_all();
    }

    /// Runs a short, periodic check of the disk. If every log had a blocking thread for that, they would all stay.
    pub(super) fn call(&self, work: impl FnOnce() + Send + 'static) {
        self.0.push(self.0.state.lock(), Job::Call(Box::new(work)));
    }

    pub(super) fn journal(&self) -> Option<&Journal> {
        self.0.journal.as_ref()
    }

    /// The id of the journal, if there are logs to share it. Begins one in the background if there is none.
    pub(super) fn shared_journal(&self) -> Option<u64> {
        let (id, mut state) = (self.journal()?.id(), self.0.state.lock());
        if state.logs.len() < 2 {
            return None;
        }
        if id.is_none() && state.opened_at.is_none_or(|at| at.elapsed() > OPEN_INTERVAL) {
            state.opened_at = Some(Instant::now());
            self.0.push(state, Job::OpenJournal);
        }
        id
    }

    /// Gives a log its next turn. `linked` is the id of its journal, if its work may be for a round.
    pub(super) fn schedule(&self, log: Arc<Shared>, linked: Option<u64>) {
        let mut state = self.0.state.lock();
        let is_linked = linked.is_some() && linked == self.journal().and_then(Journal::id);
        if !is_linked || state.logs.len() < 2 {
            return self.0.push(state, Job::Turn(log));
        }
        log.disk_wait.schedule(&self.0.round_progress);
        state.round.push(log);
        if state.round.len() == 1 && !state.is_in_round {
            drop(state);
            // The other groups are about to submit their entries.
            base::wake_after_burst(&Waker::from(Arc::new(StartsRound(Arc::clone(&self.0)))));
        }
    }
}

thread_local! {
    /// This thread is about to look for work, so it need not wake another one for what it adds.
    static TAKES_NEXT: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Runs the end of a turn, which may schedule the next one.
pub(super) fn ending_turn(end: impl FnOnce()) {
    TAKES_NEXT.set(true);
    end();
    TAKES_NEXT.set(false);
}

/// A waker that starts the round when it is dropped: after its use, or with a runtime that ends before its burst does.
struct StartsRound(Arc<Pool>);

impl Wake for StartsRound {
    fn wake(self: Arc<StartsRound>) {}
}

impl Drop for StartsRound {
    fn drop(&mut self) {
        self.0.wake_a_thread();
    }
}

impl Pool {
    fn wake_a_thread(self: &Arc<Pool>) {
        #[cfg(feature = "sim")]
        if let Some(tasks) = &self.tasks {
            return tasks.wake();
        }
        if !TAKES_NEXT.get() && !self.wake.notify_one() {
            let mut state = self.state.lock();
            let busy = state.running_jobs + usize::from(state.is_in_round);
            let threads_max = self.jobs_max + usize::from(self.journal.is_some());
            if state.threads == busy && state.threads < threads_max {
                // The threads that exist will get to it.
                let _ = self.spawn(&mut state);
            }
        }
    }

    fn push(self: &Arc<Pool>, mut state: MutexGuard<'_, State>, job: Job) {
        if let Job::Turn(log) = &job {
            log.disk_wait.schedule(&self.job_progress);
        }
        state.jobs.push_back(job);
        // Unlock first. Otherwise parking_lot hands the mutex to the sleeping thread, and the next request spins until
        // that thread runs.
        drop(state);
        self.wake_a_thread();
    }

    fn spawn(self: &Arc<Pool>, state: &mut State) -> io::Result<()> {
        let pool = Arc::clone(self);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || pool.run())?;
        state.threads += 1;
        Ok(())
    }

    fn run(self: Arc<Pool>) {
        let (mut state, mut worked_at) = (self.state.lock(), Instant::now());
        loop {
            let now = Instant::now();
            let next_tick = *state.next_tick.get_or_insert(now + TICK);
            if now >= next_tick {
                state.next_tick = Some(now + TICK);
                let logs = state.open_logs();
                MutexGuard::unlocked(&mut state, || {
                    ending_turn(|| logs.into_iter().for_each(|log| log.request_tick()));
                });
            } else if self.work(&mut state) {
                worked_at = Instant::now();
            } else if state.logs.is_empty() || (state.threads > 1 && now > worked_at + TICK) {
                state.threads -= 1;
                return;
            } else {
                self.wake.wait_until(&mut state, next_tick);
            }
        }
    }

    /// Does a round or a job. Returns whether there was one.
    fn work(self: &Arc<Pool>, state: &mut MutexGuard<'_, State>) -> bool {
        let may_take_job =
            |state: &State| state.running_jobs < self.jobs_max && !state.jobs.is_empty();
        let call_for_help = |is_needed: bool| is_needed.then(|| self.wake_a_thread());
        if !state.is_in_round && !state.round.is_empty() {
            let (logs, has_more) = (std::mem::take(&mut state.round), may_take_job(state));
            state.is_in_round = true;
            MutexGuard::unlocked(state, || {
                call_for_help(has_more);
                self.round_progress.advance();
                self.round(&logs);
            });
            state.is_in_round = false;
        } else if may_take_job(state) {
            let job = state.jobs.pop_front().expect("there is one");
            state.running_jobs += 1;
            let has_more = may_take_job(state);
            MutexGuard::unlocked(state, || {
                call_for_help(has_more);
                self.begin_job(&job);
                self.do_job(job);
            });
            state.running_jobs -= 1;
        } else {
            return false;
        }
        true
    }

    fn round(self: &Arc<Pool>, logs: &[Arc<Shared>]) {
        let journal = self.journal.as_ref().expect("the logs are linked to it");
        let (mut round, mut staged) = (journal.begin_round(), Vec::with_capacity(logs.len()));
        for log in logs {
            match log.stage(&mut round) {
                Some(turn) => staged.push(turn),
                None => self.push(self.state.lock(), Job::Turn(Arc::clone(log))),
            }
        }
        if let Some(id) = journal.id().filter(|_| round.has_turned) {
            self.push(self.state.lock(), Job::FreeHalf(id));
        }
        let is_durable = round.commit();
        let took = self.round_progress.elapsed();
        for turn in staged {
            // Each may need a sync of its own.
            self.round_progress.advance();
            turn.finish(is_durable, took);
        }
    }

    fn begin_job(&self, job: &Job) {
        self.job_progress.advance();
        if let Job::Turn(log) = job {
            log.disk_wait.begin_turn();
        }
    }

    fn do_job(&self, job: Job) {
        match (job, &self.journal) {
            (Job::Turn(log), _) => log.turn(),
            (Job::Call(work), _) => work(),
            (Job::OpenJournal, Some(journal)) => {
                if let Err(error) = journal.open() {
                    tracing::warn!(
                        "each replica syncs its own log, since there is no journal: {error}"
                    );
                }
            }
            (Job::FreeHalf(id), Some(journal)) => {
                let logs = self.state.lock().open_logs();
                // A log that fails abandons the journal.
                logs.iter().for_each(|log| log.sync_if_linked());
                journal.free_other_half(id);
            }
            (Job::OpenJournal | Job::FreeHalf(_), None) => unreachable!("they are for a journal"),
        }
    }
}

impl State {
    fn open_logs(&self) -> Vec<Arc<Shared>> {
        self.logs.iter().filter_map(Weak::upgrade).collect()
    }
}
