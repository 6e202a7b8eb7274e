//! Measures pauses and a lack of processor time, for the failure detector.
//!
//! Raft's threads are also late when they have much to do. A thread without work is late only if the whole process is.

use std::time::Duration;

use raft::Health;

use super::threads::cores;

/// Runs for ever, on a thread that has hardly any other work.
pub async fn measure(health: Health) {
    let (cores, mut used) = (u32::try_from(cores()).unwrap_or(u32::MAX), processor_time());
    loop {
        let late = base::timed_tick(health::TICK).await;
        let before = std::mem::replace(&mut used, processor_time());
        health.detector().scheduled(late, used.saturating_sub(before), cores);
    }
}

#[cfg(unix)]
fn processor_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Without that clock, the process counts as always busy.
#[cfg(not(unix))]
fn processor_time() -> Duration {
    raft::uptime()
}
