//! Measures CPU time while a load runs.

use std::time::Instant;

use compat_tests::process::{self, TICKS_PER_SECOND};

use crate::case::{BenchResult, Measure};

/// Measures the CPU time of the servers, of the load (this program and the processes that it starts), and of
/// the whole machine.
pub(crate) struct CpuTime {
    servers: Vec<u32>,
    since: Instant,
    servers_seconds: f64,
    load_seconds: f64,
    machine_seconds: f64,
}

impl CpuTime {
    /// Starts counting.
    pub(crate) fn start(servers: &[u32]) -> BenchResult<CpuTime> {
        Ok(CpuTime {
            servers: servers.to_vec(),
            since: Instant::now(),
            servers_seconds: servers.iter().map(|id| process::cpu_seconds(*id)).sum(),
            load_seconds: load_seconds(),
            machine_seconds: machine_seconds()?,
        })
    }

    /// Stops; returns the servers' microseconds per command, and the share of the machine's CPU time that
    /// other processes used, in percent.
    pub(crate) fn stop(self, commands: u64) -> BenchResult<[(Measure, f64); 2]> {
        let spent: f64 = self.servers.iter().map(|id| process::cpu_seconds(*id)).sum();
        let servers = spent - self.servers_seconds;
        let load = load_seconds() - self.load_seconds;
        let machine = machine_seconds()? - self.machine_seconds;
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let all = self.since.elapsed().as_secs_f64() * cores as f64;
        // The kernel's counts are sampled, so a small difference may be negative.
        let others = ((machine - servers - load) / all * 100.0).max(0.0);
        Ok([(Measure::ServerUs, servers * 1e6 / commands as f64), (Measure::OthersPercent, others)])
    }
}

/// CPU time of this program and of its children that have exited. That is the load, since the servers are
/// still running.
pub(crate) fn load_seconds() -> f64 {
    process::cpu_seconds(std::process::id())
}

/// CPU time that all processes used.
fn machine_seconds() -> BenchResult<f64> {
    let stat = read("/proc/stat")?;
    let line = stat.lines().next().unwrap_or_default();
    // user, nice, system, idle, iowait, irq, softirq, steal: all but idle and iowait.
    let ticks = line.split_whitespace().skip(1).take(8).enumerate();
    let busy = ticks.filter(|(index, _)| !matches!(index, 3 | 4));
    Ok(busy.filter_map(|(_, n)| n.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND)
}

/// Reads a file of the kernel.
pub(crate) fn read(path: &str) -> BenchResult<String> {
    std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}
