//! Instructions per command, counted by valgrind. The figure is the same on every machine, but includes
//! neither the kernel's instructions nor the cost of waiting.

use compat_tests::cost::Instructions;
use compat_tests::redis::Redis;
use compat_tests::standalone::Standalone;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::keys;
use crate::redis_benchmark::Load;
use crate::server::{Server, WITHOUT_FSYNC};

const CLIENTS: usize = 50;
/// Pipeline depths, and commands per round; valgrind makes a server some fifty times slower.
const DEPTHS: [(usize, u64); 3] = [(1, 10_000), (16, 50_000), (64, 50_000)];
const KEYS: usize = 10_000;

/// Both servers under valgrind, without persistence.
pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let instructions = Instructions::new()?;
    let valgrind = instructions.prefix();
    let flags: Vec<&str> = WITHOUT_FSYNC.ours.iter().flat_map(|set| ["--set", set]).collect();
    let servers = [
        Server::Ours(Standalone::start_through(&valgrind, &flags)),
        Server::Theirs(Redis::start_program(
            &[&valgrind[..], &["redis-server"]].concat(),
            WITHOUT_FSYNC.theirs,
        )),
    ];
    for server in &servers {
        keys::fill(server.port(), KEYS, Load::new("SET", 1, 1, 1).value_bytes)?;
    }
    let mut cases = Vec::new();
    for (pipeline, requests) in DEPTHS {
        for command in ["GET", "SET"] {
            let load = Load { range: KEYS, ..Load::new(command, CLIENTS, pipeline, requests) };
            let sides = ["ringfort", "Debian's redis"];
            cases.push(Case::measure(load.to_string(), sides, &[], rounds, |side| {
                count(&instructions, &servers[side], &load)
            })?);
        }
    }
    Ok(cases)
}

fn count(instructions: &Instructions, server: &Server, load: &Load) -> BenchResult<Sample> {
    let process = server.process().id();
    instructions.count(process)?;
    load.run(server.port(), &[])?;
    let count = instructions.count(process)?;
    Ok(Sample::from([(Measure::Instructions, count as f64 / load.requests as f64)]))
}
