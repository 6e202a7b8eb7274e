//! Three machines with three shards and TLS, each in a cgroup with the memory that the manual advises, and clients that
//! try to overload them.
//!
//! After each round no process has been killed, no leader has changed, the bystanders have had only right replies, and
//! the accounts of the memory budget return to zero.

mod bystanders;
mod cases;
mod connection;
mod load;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use self::bystanders::Bystanders;
pub use self::cases::{CASES, Case};
use self::connection::Ports;
use self::load::{Load, MB};
use crate::gray::Testbed;
use crate::machines::{LIMIT, Machines};
use crate::random::Random;
use crate::{bare_sync, cgroup, ports, wait};

const MACHINES: usize = 3;
const SHARDS: usize = 3;

/// Of each shard, at full size.
const MAXMEMORY_BYTES: usize = 200 * MB;

/// Of the threads that run a case.
const CLIENTS_NICENESS: i32 = 19;

/// The cases of one mix.
const MIXED: usize = 3;

/// A running cluster with the data of the cases.
pub struct Overload {
    /// They end before the processes do.
    _limits: Vec<cgroup::Limit>,
    testbed: Testbed,
    load: Load,
    /// Of each machine.
    pub limit_bytes: usize,
}

/// What a round has cost.
pub struct Cost {
    /// Its duration.
    pub time: Duration,
    /// The bystanders' longest SET.
    pub set: Duration,
    /// Their longest GET or HGETALL.
    pub read: Duration,
    /// The longest that a write and sync of another program took on the machines' disk.
    pub bare_sync: Duration,
    /// The most resident memory of a machine.
    pub peak_mb: u64,
    /// The most that one has added.
    pub extra_mb: u64,
}

impl Overload {
    /// Starts the machines. Counts and sizes are those of the cases divided by `divisor`.
    pub fn start(divisor: usize) -> Overload {
        let open_files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        let most = rustix::process::Rlimit { current: open_files.maximum, ..open_files };
        rustix::process::setrlimit(rustix::process::Resource::Nofile, most).expect("anyone may");
        separate_heaps();
        // The values of 1 MB are the same at every size.
        let maxmemory = (MAXMEMORY_BYTES - 5 * MB) / divisor + 5 * MB;
        let limit_bytes = SHARDS * (maxmemory * 4 / 3 + 30 * MB) + 256 * MB;
        let mut testbed = Testbed::new(Machines::create(MACHINES, MACHINES), MACHINES);
        testbed.form_with(SHARDS, &format!("--single-redis --set maxmemory={maxmemory}"));
        let machines = &testbed.machines;
        let limit = |host| cgroup::Limit::memory(machines.started(host).id(), limit_bytes as u64);
        let _limits = (0..MACHINES).map(limit).collect();
        wait::until_true("the machines to know their limits", LIMIT, || {
            let knows = |host| {
                metric_of(machines, host, "ringfort_memory_limit_bytes")[0] <= limit_bytes as f64
            };
            (0..MACHINES).all(knows)
        });
        let addresses = (0..MACHINES).map(|host| ports::address(machines.port(host), 0)).collect();
        let load = Load::new(Ports::new(addresses, &machines.authority()), divisor);
        Overload { _limits, testbed, load, limit_bytes }
    }

    /// Some different cases that can run together.
    pub fn mix(random: &mut Random) -> Vec<&'static Case> {
        let (mut left, mut mix): (Vec<_>, Vec<&Case>) = (CASES.iter().collect(), Vec::new());
        left.retain(|case| case.name != "large-index");
        for _ in 0..MIXED {
            mix.push(left.swap_remove(random.index(left.len())));
            left.retain(|case| !(case.is_exclusive && mix.iter().any(|it| it.is_exclusive)));
        }
        mix
    }

    /// Runs cases at once, and panics if the machines have not withstood them.
    pub fn round(&self, cases: &[&Case]) -> Cost {
        let (processes, terms) = (
            [0, 1, 2].map(|host| self.testbed.machines.started(host)),
            self.metric("ringfort_raft_term"),
        );
        processes.iter().for_each(|it| it.reset_peak());
        let (before, bystanders, began) =
            (processes.map(|it| it.resident_bytes()), &Bystanders::default(), Instant::now());
        let probe = self.testbed.machines.data_dir(0).with_file_name("probe");
        let bare_sync = std::thread::scope(|scope| {
            let bare_sync = scope.spawn(|| bare_sync::longest(&probe, &bystanders.is_over));
            for machine in 0..MACHINES {
                scope.spawn(move || bystanders.write(&self.load.ports, machine));
                scope.spawn(move || bystanders.read(&self.load.ports, machine));
            }
            let run = |case: &Case| {
                // Real clients have processors of their own. Here, sixty threads would leave the machines none.
                rustix::process::nice(CLIENTS_NICENESS).expect("anyone may yield");
                (case.run)(&self.load);
            };
            let running: Vec<_> = cases.iter().map(|case| scope.spawn(move || run(case))).collect();
            let failed = running.into_iter().filter_map(|case| case.join().err()).count();
            let is_released =
                || self.metric("ringfort_memory_held_bytes").iter().all(|bytes| *bytes == 0.0);
            let has_ended =
                || (is_released() && bystanders.rounds.load(Ordering::Relaxed) > 0).then_some(());
            let has_ended = failed == 0 && wait::within(LIMIT, has_ended).is_some();
            bystanders.is_over.store(true, Ordering::Relaxed);
            assert!(
                has_ended,
                "{failed} cases failed; held: {:?}",
                self.metric("ringfort_memory_held_bytes")
            );
            bare_sync.join().expect("the disk works")
        });
        let (time, peaks) = (began.elapsed(), processes.map(|it| it.peak_bytes()));
        assert_eq!(self.metric("ringfort_raft_term"), terms, "load has caused an election");
        let extra_mb = peaks
            .iter()
            .zip(before)
            .map(|(peak, before)| peak.saturating_sub(before) >> 20)
            .max()
            .unwrap_or(0);
        assert!(
            cases.len() > 1 || extra_mb <= cases[0].extra_mb_max,
            "{} took {extra_mb} MB",
            cases[0].name
        );
        let [set, read] = [&bystanders.longest_set, &bystanders.longest_read]
            .map(|it| Duration::from_micros(it.load(Ordering::Relaxed)));
        let peak_mb = peaks.into_iter().max().unwrap_or(0) >> 20;
        Cost { time, set, read, bare_sync, peak_mb, extra_mb }
    }

    fn metric(&self, name: &str) -> Vec<f64> {
        (0..MACHINES).flat_map(|host| metric_of(&self.testbed.machines, host, name)).collect()
    }
}

/// Gives each thread a heap of its own. A client at a low priority can keep the lock of a shared one for a second, and
/// a bystander would count that as the machine's delay.
#[cfg_attr(
    target_env = "gnu",
    expect(unsafe_code, reason = "no library has a safe function for this")
)]
fn separate_heaps() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes two numbers, and locks what it changes.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1024);
    }
}

/// A machine's series. If it does not answer, it has one that equals nothing.
fn metric_of(machines: &Machines, host: usize, name: &str) -> Vec<f64> {
    let page = machines.page(host, "/metrics").unwrap_or_default();
    let values = page
        .lines()
        .filter(|line| line.starts_with(name))
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok());
    Some(values.collect::<Vec<f64>>()).filter(|it| !it.is_empty()).unwrap_or_else(|| vec![f64::NAN])
}
