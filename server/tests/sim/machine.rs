//! A simulated machine: its clocks, and the one process that runs on it.

use std::future::Future;
use std::sync::Arc;

use tls::Resolver;
use tokio::runtime::Runtime;
use tokio::task::LocalSet;

use super::net::Host;
use super::os::{self, Clocks};
use super::{names, threads};

/// Machines were started some time before the simulation: clocks near zero would hide mistakes.
const STARTED_NS: u64 = 1_000_000_000_000;
/// A day in 2026.
const UNIX_NS: u64 = 1_790_000_000_000_000_000;
const MILLION: u64 = 1_000_000;

/// See the module's documentation.
pub struct Machine {
    /// Its number.
    pub host: Host,
    /// The speed of its clocks; a million is exact.
    rate: u64,
    /// When the rate was set: the true time, and what the clock showed.
    since: (u64, u64),
    /// How long it was asleep.
    asleep_ns: u64,
    /// How far its wall clock is ahead or behind.
    unix_offset_ns: i64,
    /// Until then it does nothing, because it is stopped or asleep.
    frozen_until_ns: u64,
    process: Option<Process>,
}

struct Process {
    runtime: Runtime,
    tasks: LocalSet,
    resolver: Arc<Resolver>,
    /// When its next timer is due.
    wakes_ns: u64,
}

impl Machine {
    /// A machine on which nothing runs.
    pub fn new(host: Host) -> Machine {
        Machine {
            host,
            rate: MILLION,
            since: (0, STARTED_NS),
            asleep_ns: 0,
            unix_offset_ns: 0,
            frozen_until_ns: 0,
            process: None,
        }
    }

    fn clocks(&self, now_ns: u64) -> Clocks {
        let (since, shown) = self.since;
        let passed =
            u128::from(now_ns.saturating_sub(since)) * u128::from(self.rate) / u128::from(MILLION);
        let monotonic_ns = shown + passed as u64;
        let boot_ns = monotonic_ns + self.asleep_ns;
        let unix_ns = (UNIX_NS + boot_ns).saturating_add_signed(self.unix_offset_ns);
        Clocks { monotonic_ns, boot_ns, unix_ns }
    }

    /// Sets the speed of its clocks from now on; a million is exact.
    pub fn set_rate(&mut self, now_ns: u64, rate: u64) {
        if self.frozen_until_ns > now_ns {
            return;
        }
        self.since = (now_ns, self.clocks(now_ns).monotonic_ns);
        self.rate = rate;
        self.wake(now_ns);
    }

    /// Sets its wall clock forward or back.
    pub fn jump(&mut self, by_ns: i64) {
        self.unix_offset_ns += by_ns;
    }

    /// Sets its wall clock right again.
    pub fn correct_clock(&mut self) {
        self.unix_offset_ns = 0;
    }

    /// Stops its process for a while, as SIGSTOP does.
    pub fn freeze(&mut self, now_ns: u64, for_ns: u64) {
        self.frozen_until_ns = self.frozen_until_ns.max(now_ns + for_ns);
        self.wake(now_ns);
    }

    /// Suspends it, like a virtual machine. The monotonic clock, which tokio reads, does not count that time;
    /// the boot clock does if `counts`.
    pub fn sleep(&mut self, now_ns: u64, for_ns: u64, counts: bool) {
        if self.frozen_until_ns > now_ns {
            return;
        }
        self.freeze(now_ns, for_ns);
        if counts {
            self.asleep_ns += for_ns;
        }
        self.since = (now_ns + for_ns, self.clocks(now_ns).monotonic_ns);
    }

    /// Starts its process with this task.
    pub fn start<F: Future<Output = ()> + 'static>(&mut self, now_ns: u64, main: F) {
        assert!(self.process.is_none(), "a machine has one process");
        self.enter(now_ns);
        let (runtime, tasks) = (threads::runtime(), LocalSet::new());
        tasks.spawn_local(main);
        self.process = Some(Process {
            runtime,
            tasks,
            resolver: Resolver::new(names::look_up),
            wakes_ns: now_ns,
        });
    }

    /// Adds a task to its process.
    pub fn spawn<F: Future<Output = ()> + 'static>(&mut self, now_ns: u64, task: F) {
        if let Some(process) = &mut self.process {
            process.tasks.spawn_local(task);
            process.wakes_ns = now_ns;
        }
    }

    fn wake(&mut self, now_ns: u64) {
        if let Some(process) = &mut self.process {
            process.wakes_ns = now_ns;
        }
    }

    /// Makes the simulated system calls answer for this machine.
    pub fn enter(&self, now_ns: u64) {
        os::enter(self.host, self.clocks(now_ns));
    }

    /// When it next has something to do, if ever.
    pub fn next_event_ns(&self) -> Option<u64> {
        let process = self.process.as_ref()?;
        let has_news = os::net(|net| net.has_news(self.host));
        let wants = if has_news { 0 } else { process.wakes_ns };
        (wants < u64::MAX).then(|| wants.max(self.frozen_until_ns))
    }

    /// If its process has something to do, runs it until it is idle, and returns `true`.
    pub fn turn_if_due(&mut self, now_ns: u64) -> bool {
        let is_due = self.next_event_ns().is_some_and(|next_ns| next_ns <= now_ns);
        is_due.then(|| self.turn(now_ns)).is_some()
    }

    fn turn(&mut self, now_ns: u64) {
        self.enter(now_ns);
        let Some(process) = &mut self.process else { return };
        process.resolver.use_on_this_thread();
        let rest_ms = os::turn(&process.runtime, &process.tasks);
        process.wakes_ns = rest_ms.map_or(u64::MAX, |rest| {
            let rest_ns = u128::from(rest) * u128::from(MILLION) * u128::from(MILLION);
            now_ns + (rest_ns / u128::from(self.rate)) as u64 + 1
        });
    }

    /// Ends its process without warning.
    pub fn kill(&mut self, now_ns: u64) {
        self.enter(now_ns);
        self.frozen_until_ns = 0;
        let Some(Process { runtime, tasks, .. }) = self.process.take() else { return };
        threads::run_held();
        threads::run_all_during(|| {
            let entered = runtime.enter();
            drop(tasks);
            drop(entered);
            drop(runtime);
        });
    }
}
