//! The cost of tracing for a node and its clients, and the tracer's own CPU time and memory.
//!
//! A machine's speed changes within seconds, and by more than tracing costs. So a round consists of many
//! short loads, alternately traced and untraced.

use compat_tests::process::cpu_seconds;
use compat_tests::standalone::Standalone;
use compat_tests::tracer::{Cgroup, Tracer};

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::cpu_time::load_seconds;
use crate::keys;
use crate::redis_benchmark::Load;

const CLIENTS: usize = 50;

/// Loads per side in a round; two rounds of them show a difference of some percent.
const PAIRS: usize = 12;
/// Pipeline depths, and commands per load, which take about a quarter of a second. In much shorter loads, the
/// time to start them would distort the figures.
const DEPTHS: [(usize, u64); 2] = [(1, 15_000), (16, 150_000)];
/// Limits on the additional CPU time, and on the loss of throughput.
const GOALS: [(Measure, f64); 2] = [(Measure::BothUs, 1.10), (Measure::PerSecond, 0.93)];

/// Traces a node without fsync, where network I/O is the largest part of the work. The node has a cgroup of
/// its own, as services and pods do, so that the clients' sockets are not traced.
pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let cgroup = Cgroup::create(&[]);
    let node = Standalone::start_through(&cgroup.prefix(), &["--set", "fsync=no"]);
    let all = Load::new("SET", 1, 1, 1);
    keys::fill(node.port, all.range, all.value_bytes)?;
    let mut cases = Vec::new();
    for (pipeline, requests) in DEPTHS {
        for command in ["GET", "SET"] {
            let load = Load::new(command, CLIENTS, pipeline, requests);
            let sides = ["traced", "untraced"];
            cases.push(Case::measure(load.to_string(), sides, &GOALS, rounds * PAIRS, |side| {
                match side {
                    0 => measure_traced(&node, load, cgroup.path()),
                    _ => measure(&node, load),
                }
            })?);
        }
    }
    keys::check(node.port, all.range, all.value_bytes)?;
    Ok(cases)
}

fn measure_traced(node: &Standalone, load: Load, cgroup: &str) -> BenchResult<Sample> {
    let port = node.port.to_string();
    let tracer = Tracer::start(&["--port", &port, "--cgroup", cgroup, "--top"]);
    let before = cpu_seconds(tracer.id());
    let mut sample = measure(node, load)?;
    let spent = cpu_seconds(tracer.id()) - before;
    sample.insert(Measure::TracerUs, spent * 1e6 / load.requests as f64);
    sample.insert(Measure::TracerMib, (tracer.memory_bytes() >> 20) as f64);
    let trace = tracer.stop();
    // A tracer that loses segments would appear cheaper than it is.
    if trace.count("segments were lost") > 0 {
        return Err(format!("the tracer lost segments:\n{}", trace.summary()));
    }
    Ok(sample)
}

fn measure(node: &Standalone, load: Load) -> BenchResult<Sample> {
    let spent = || node.process.cpu_seconds() + load_seconds();
    let before = spent();
    let mut sample = load.run(node.port, &[node.process.id()])?;
    sample.insert(Measure::BothUs, (spent() - before) * 1e6 / load.requests as f64);
    sample.insert(Measure::TracerUs, 0.0);
    sample.insert(Measure::TracerMib, 0.0);
    Ok(sample)
}
