//! How cost grows: the same loads with increasing numbers of keys, bytes, clients, replicas and shards.

use compat_tests::etcd::Etcd;

use crate::case::{BenchResult, Case, Measure};
use crate::connections::MANY_CLIENTS;
use crate::keys;
use crate::load::{self, Operation, runtime};
use crate::redis_benchmark::Load;
use crate::replicas::Replicas;
use crate::replicated::against_etcd;
use crate::server::{Server, ServerOptions, WITHOUT_FSYNC};
use crate::target::Target;

/// Clients in the scenarios that vary something else.
const CLIENTS: usize = 50;

/// The load for scenarios with several nodes.
const REPLICATED: load::Load = load::Load {
    operation: Operation::Set,
    clients: CLIENTS,
    pipeline: 1,
    keys: 1_000,
    value_bytes: 64,
};

pub(crate) fn by_keys(rounds: usize) -> BenchResult<Vec<Case>> {
    let points = [10_000, 100_000, 1_000_000, 4_000_000]
        .map(|keys| (keys, Load { range: keys, ..Load::new("SET", CLIENTS, 16, 400_000) }));
    against_redis("keys", &points, WITHOUT_FSYNC, rounds)
}

pub(crate) fn by_value(rounds: usize) -> BenchResult<Vec<Case>> {
    let points = [(16, 50_000), (256, 50_000), (4 * 1024, 50_000), (64 * 1024, 10_000)];
    let points = points.map(|(value_bytes, requests)| {
        let load = Load::new("SET", CLIENTS, 1, requests);
        (value_bytes, Load { value_bytes, range: 1_000, ..load })
    });
    against_redis("bytes a value", &points, WITHOUT_FSYNC, rounds)
}

pub(crate) fn by_connections(rounds: usize) -> BenchResult<Vec<Case>> {
    let points = [(1, 10_000), (10, 50_000), (100, 50_000), (1_000, 50_000), (10_000, 50_000)];
    let points =
        points.map(|(clients, requests)| (clients, Load::new("SET", clients, 1, requests)));
    against_redis("connections", &points, MANY_CLIENTS, rounds)
}

/// Starts and fills a new pair of servers for each point, then reads and writes.
fn against_redis(
    of: &'static str,
    points: &[(usize, Load)],
    options: ServerOptions,
    rounds: usize,
) -> BenchResult<Vec<Case>> {
    let mut cases = Vec::new();
    for &(count, all) in points {
        let servers = [0, 1].map(|side| Server::start(side, options));
        for server in &servers {
            keys::fill(server.port(), all.range, all.value_bytes)?;
        }
        for command in ["GET", "SET"] {
            let load = Load { command, ..all };
            let sides = ["ringfort", "redis"];
            let case = Case::measure(command.to_owned(), sides, goals(&load), rounds, |side| {
                let mut sample = servers[side].measure(&load)?;
                let resident = servers[side].process().resident_bytes();
                sample.insert(Measure::ResidentMib, resident as f64 / f64::from(1 << 20));
                Ok(sample)
            })?;
            cases.push(case.at(count, of));
        }
        for server in &servers {
            keys::check(server.port(), all.range, all.value_bytes)?;
        }
    }
    Ok(cases)
}

/// Only the largest values and the most writers have any.
fn goals(load: &Load) -> &'static [(Measure, f64)] {
    match (load.command, load.value_bytes, load.clients) {
        ("GET", 65_536, _) => &[(Measure::PerSecond, 1.0)],
        ("SET", 65_536, _) => &[(Measure::PerSecond, 0.7)],
        ("SET", _, 1_000..) => &[(Measure::P99Ms, 1.0)],
        _ => &[],
    }
}

pub(crate) fn by_replicas(rounds: usize) -> BenchResult<Vec<Case>> {
    let runtime = runtime()?;
    let mut cases = Vec::new();
    for replicas in [1, 3, 5] {
        let mut ours = Replicas::start(1, replicas)?;
        let mut theirs = Etcd::start(replicas);
        REPLICATED.fill(Target::Node(ours.leader()))?;
        REPLICATED.fill(Target::Etcd(theirs.leader(&runtime)))?;
        for operation in [Operation::Get, Operation::Set] {
            let load = load::Load { operation, ..REPLICATED };
            let case = against_etcd(&mut ours, &mut theirs, load, &[], rounds)?;
            cases.push(case.at(replicas.into(), "replicas"));
        }
    }
    Ok(cases)
}

/// Several shards of three replicas against one shard, with clients that route commands by slot.
pub(crate) fn by_shards(rounds: usize) -> BenchResult<Vec<Case>> {
    let one = Replicas::start(1, 3)?;
    REPLICATED.fill(Target::Cluster(&one.ports()))?;
    let mut cases = Vec::new();
    for shards in [1, 2, 3] {
        let several = Replicas::start(shards, 3)?;
        REPLICATED.fill(Target::Cluster(&several.ports()))?;
        let clusters = [&several, &one];
        for operation in Operation::ALL {
            let load = load::Load { operation, ..REPLICATED };
            let sides = ["so many shards", "one"];
            let case = Case::measure(load.to_string(), sides, &[], rounds, |side| {
                let cluster = clusters[side];
                load.run(Target::Cluster(&cluster.ports()), cluster.processes())
            })?;
            cases.push(case.at(shards.into(), "shards"));
        }
        REPLICATED.check(Target::Cluster(&several.ports()))?;
    }
    Ok(cases)
}
