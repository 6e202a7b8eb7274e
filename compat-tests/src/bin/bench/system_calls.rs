//! What a replicated SET asks of the kernel: system calls and context switches, counted by perf.
//!
//! They are most of what a write costs, and hardly depend on the machine. The commands of a log entry share them.

use compat_tests::cluster::info_field;
use compat_tests::cost;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::redis_benchmark::Load;
use crate::replicas::Replicas;

const EVENTS: [&str; 2] = [cost::SYSTEM_CALLS, "context-switches"];
/// What they are in the table.
const MEASURES: [Measure; 2] = [Measure::SystemCalls, Measure::Switches];
/// Clients, and commands per round, which take some seconds.
const LOADS: [(usize, u64); 2] = [(1, 5_000), (50, 100_000)];

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut replicas = Replicas::start(1, 3)?;
    let mut cases = Vec::new();
    for (clients, requests) in LOADS {
        let load = Load::new("SET", clients, 1, requests);
        cases.push(Case::measure(load.to_string(), ["leader", "follower"], &[], rounds, |side| {
            let leader = replicas.leader();
            count(if side == 0 { leader } else { replicas.follower() }, leader, &load)
        })?);
    }
    Ok(cases)
}

/// Counts what the node at `port` does while the leader gets a load.
fn count(port: u16, leader: u16, load: &Load) -> BenchResult<Sample> {
    let process = info_field(port, "server", "process_id").and_then(|id| id.parse().ok());
    let process = process.ok_or("a node does not tell its process")?;
    let entries = || {
        let applied = info_field(port, "stats", "total_entries_applied");
        applied
            .and_then(|count| count.parse::<f64>().ok())
            .ok_or("a node does not count its entries")
    };
    let entries_before = entries()?;
    let counts = cost::kernel_events(process, EVENTS, || load.run(leader, &[]).map(drop))?;
    let each = counts.map(|count| count as f64 / load.requests as f64);
    let per_entry = load.requests as f64 / (entries()? - entries_before);
    Ok(MEASURES.into_iter().zip(each).chain([(Measure::PerEntry, per_entry)]).collect())
}
