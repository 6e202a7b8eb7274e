//! The figures of the page about performance: what programs send, some single commands, and memory.
//!
//! A case is named `table: row`. Three rounds take less than seven minutes on two cores.

use std::process::Command;

use compat_tests::etcd::Etcd;

use crate::case::{BenchResult, Case, Measure, is_wanted};
use crate::load::{self, Operation, runtime};
use crate::redis_benchmark::Load;
use crate::replicas::Replicas;
use crate::rivals::Rivals;
use crate::server::{Server, WITHOUT_FSYNC};
use crate::target::Target;
use crate::{keys, memory, programs, queues, replicated, zones};

pub(crate) const NAME: &str = "summary";

/// The default of redis-benchmark.
const CLIENTS: usize = 50;
const PIPELINE: usize = 16;
/// The load of three replicas. Few keys, since etcd keeps every version of each.
const REPLICATED: load::Load = load::Load {
    operation: Operation::Set,
    clients: CLIENTS,
    pipeline: 1,
    keys: 1_000,
    value_bytes: 64,
};

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut cases = Vec::new();
    for tables in [programs::run, queues::run, zones::run, commands, beside_etcd, memory::run] {
        cases.extend(tables(rounds)?);
    }
    Ok(cases)
}

fn commands(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut rivals = Rivals::new(rounds)?;
    let servers = Server::start_all(WITHOUT_FSYNC);
    let set = Load::new("SET", CLIENTS, 1, 60_000);
    let pipelined = |command| Load::new(command, CLIENTS, PIPELINE, 400_000);
    let large = Load { requests: 10_000, range: 1_000, value_bytes: 64 * 1024, ..set };
    servers.iter().try_for_each(|server| keys::fill(server.port(), set.range, set.value_bytes))?;
    // With goals for the ratio of throughput.
    let loads = [
        ("GET", Load { command: "GET", ..set }, 1.0),
        ("SET", set, 1.0),
        ("LPUSH, pipelined", pipelined("LPUSH list element:__rand_int__"), 1.1),
        ("SADD, pipelined", pipelined("SADD set member:__rand_int__"), 1.1),
        ("HSET, pipelined", pipelined("HSET hash field:__rand_int__ value"), 1.1),
        ("SET, 64 KiB values", large, 0.7),
    ];
    for (row, load, goal) in loads {
        let name = format!("One node without fsync, commands/s: {row}");
        rivals
            .measure(&name, &[(Measure::PerSecond, goal)], |side| servers[side].measure(&load))?;
    }
    Ok(rivals.cases)
}

fn beside_etcd(rounds: usize) -> BenchResult<Vec<Case>> {
    let (mut ours, mut theirs) = (Replicas::start(1, 3)?, Etcd::start(3));
    REPLICATED.fill(Target::Node(ours.leader()))?;
    REPLICATED.fill(Target::Etcd(theirs.leader(&runtime()?)))?;
    let sides = ["Ringfort".to_owned(), etcd_name()?];
    let mut cases = Vec::new();
    let writes: &[_] = &[(Measure::PerSecond, 7.0)];
    for (row, operation, goals) in
        [("GET", Operation::Get, &[][..]), ("SET", Operation::Set, writes)]
    {
        let name = format!("Three replicas beside etcd, commands/s: {row}");
        if is_wanted(&name) {
            let load = load::Load { operation, ..REPLICATED };
            let case = replicated::against_etcd(&mut ours, &mut theirs, load, goals, rounds)?;
            cases.push(Case { name, sides: sides.clone(), ..case });
        }
    }
    Ok(cases)
}

fn etcd_name() -> BenchResult<String> {
    let output = Command::new("etcd").arg("--version").output();
    let output = output.map_err(|error| format!("etcd: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    version.map(|version| format!("etcd {version}")).ok_or(format!("etcd names no version: {text}"))
}
