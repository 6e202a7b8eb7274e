//! Tasks in place of a simulated machine's log threads. They run the same rounds and jobs, each after the time that the
//! disk takes for it, since no lock may be held while simulated time passes.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::sleep;

use super::{Job, LogThreads, Pool, State};
use crate::log::journal::{self, Journal, Place};
use crate::log::queue::Shared;
use crate::log::{LogError, TICK, log_file, replay};
use crate::{Hang, SimDisk};

/// So small that a few seconds of writes go round it.
const JOURNAL_BYTES: u64 = 64 << 10;
/// Fewer than a machine has logs, so that some wait.
const JOBS_MAX: usize = 2;

pub(super) struct Tasks {
    disk: SimDisk,
    work: Notify,
}

impl Tasks {
    pub(super) fn wake(&self) {
        self.work.notify_waiters();
    }
}

impl LogThreads {
    /// For a simulated machine, until this runtime ends. `disk` has the journal, and its delays apply to all logs.
    pub fn simulated(disk: &SimDisk) -> LogThreads {
        let pool = Arc::new(Pool {
            jobs_max: JOBS_MAX,
            journal: Some(Journal::new(Place::Disk(Arc::new(disk.clone()), JOURNAL_BYTES))),
            tasks: Some(Tasks { disk: disk.clone(), work: Notify::new() }),
            ..Pool::default()
        });
        pool.state.lock().threads = JOBS_MAX + 1;
        tokio::spawn(Worker(Arc::clone(&pool)).run_ticks());
        tokio::spawn(Worker(Arc::clone(&pool)).run_rounds());
        for _ in 0..JOBS_MAX {
            tokio::spawn(Worker(Arc::clone(&pool)).run_jobs());
        }
        LogThreads(pool)
    }

    pub(in crate::log) fn simulated_disk(&self) -> Option<&SimDisk> {
        self.0.tasks.as_ref().map(|tasks| &tasks.disk)
    }

    /// Completes a log's files from the simulated journal.
    pub(crate) fn replay_into(&self, log: &SimDisk) -> Result<(), LogError> {
        replay(log, |id| {
            let read = |disk: &SimDisk| log_file::read_all(disk, &journal::file_name(id), false);
            self.simulated_disk().map(read).transpose()
        })
    }
}

struct Worker(Arc<Pool>);

impl Worker {
    async fn run_ticks(self) {
        loop {
            sleep(TICK).await;
            let logs = self.0.state.lock().open_logs();
            logs.iter().for_each(Shared::request_tick);
        }
    }

    async fn run_rounds(self) {
        loop {
            let take = |state: &mut State| {
                Some(std::mem::take(&mut state.round)).filter(|logs| !logs.is_empty())
            };
            let logs = self.next(take).await;
            self.0.round_progress.advance();
            self.after_delay(logs, |open| self.0.round(open)).await;
        }
    }

    async fn run_jobs(self) {
        loop {
            let job = self.next(|state| state.jobs.pop_front()).await;
            self.0.begin_job(&job);
            match job {
                Job::Turn(log) => {
                    self.after_delay(vec![log], |open| open.iter().for_each(Shared::turn)).await
                }
                Job::Call(_) => self.0.do_job(job),
                Job::OpenJournal | Job::FreeHalf(_) => {
                    self.wait_for_disk(true).await;
                    self.0.do_job(job);
                }
            }
        }
    }

    fn tasks(&self) -> &Tasks {
        self.0.tasks.as_ref().expect("the pool is simulated")
    }

    async fn next<T>(&self, take: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            let woken = self.tasks().work.notified();
            if let Some(work) = take(&mut self.0.state.lock()) {
                return work;
            }
            woken.await;
        }
    }

    /// Waits for the disk, and then writes what these logs have queued now, unless they were closed.
    async fn after_delay(&self, logs: Vec<Arc<Shared>>, write: impl FnOnce(&[Arc<Shared>])) {
        let (counts, syncs): (Vec<_>, Vec<_>) = logs.iter().map(|log| log.queued()).unzip();
        self.wait_for_disk(syncs.contains(&true)).await;
        let split = |(log, count): (Arc<Shared>, usize)| Some((log.take_after(count)?, log));
        let (later, open): (Vec<_>, Vec<_>) =
            logs.into_iter().zip(counts).filter_map(split).unzip();
        write(&open);
        for (log, items) in open.iter().zip(later) {
            // It fails only if the log has, which its groups have just been told.
            let _ = items.into_iter().try_for_each(|item| log.submit(item));
        }
    }

    async fn wait_for_disk(&self, syncs: bool) {
        let disk = &self.tasks().disk;
        if syncs {
            sleep(disk.sync_time()).await;
        }
        disk.wait_while(Hang::Timed).await;
    }
}

impl Drop for Worker {
    /// The process has ended. Jobs that wait would keep their storage, and so its folder locked.
    fn drop(&mut self) {
        let left = std::mem::take(&mut *self.0.state.lock());
        drop(left);
    }
}
