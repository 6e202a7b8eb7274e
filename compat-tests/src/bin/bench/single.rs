//! GET and SET on one node without fsync, against Redis and Valkey without persistence.

use crate::case::{BenchResult, Case, Measure};
use crate::keys;
use crate::redis_benchmark::Load;
use crate::rivals::Rivals;
use crate::server::{Server, WITHOUT_FSYNC};

/// Clients, pipeline, and commands per round, which take about a second.
const LOADS: [(usize, usize, u64); 5] =
    [(1, 1, 20_000), (50, 1, 100_000), (50, 16, 800_000), (50, 64, 1_600_000), (500, 1, 100_000)];

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut rivals = Rivals::new(rounds)?;
    let servers = Server::start_all(WITHOUT_FSYNC);
    let all = Load::new("SET", 1, 1, 1);
    servers.iter().try_for_each(|server| keys::fill(server.port(), all.range, all.value_bytes))?;
    for (clients, pipeline, requests) in LOADS {
        for command in ["GET", "SET"] {
            let load = Load::new(command, clients, pipeline, requests);
            rivals
                .measure(&load.to_string(), &[goal(&load)], |side| servers[side].measure(&load))?;
        }
    }
    servers.iter().try_for_each(|server| keys::check(server.port(), all.range, all.value_bytes))?;
    Ok(rivals.cases)
}

fn goal(load: &Load) -> (Measure, f64) {
    match (load.command, load.clients, load.pipeline) {
        ("SET", 1, 1) => (Measure::PerSecond, 0.9),
        (.., 1) => (Measure::ServerUs, 0.9),
        (.., 16) => (Measure::ServerUs, 0.6),
        ("GET", ..) => (Measure::ServerUs, 0.45),
        _ => (Measure::ServerUs, 0.5),
    }
}
