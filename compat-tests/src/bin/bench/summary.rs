//! The figures of the page about performance: common loads, and those at which Ringfort is slow.
//!
//! A case is named `table: row`. Redis and Valkey are compared with the same samples of Ringfort. Three rounds
//! take about five minutes on two cores.

use std::process::Command;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::info_field;
use compat_tests::etcd::Etcd;
use compat_tests::redis::Redis;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::load::{self, Operation, runtime};
use crate::redis_benchmark::Load;
use crate::replicas::Replicas;
use crate::server::{Rival, Server, ServerOptions, WITH_FSYNC, WITHOUT_FSYNC};
use crate::target::Target;
use crate::{keys, memory, replicated, waiting};

pub(crate) const NAME: &str = "summary";

/// The default of redis-benchmark.
const CLIENTS: usize = 50;
const PIPELINE: usize = 16;
/// Elements of a large key.
const LARGE: u64 = 500_000;
/// Duration of a load whose speed differs too much between the servers for a fixed number of commands.
const TIMED_ROUND: Duration = Duration::from_secs(1);
/// The load of three replicas. Few keys, since etcd keeps every version of each.
const REPLICATED: load::Load = load::Load {
    operation: Operation::Set,
    clients: CLIENTS,
    pipeline: 1,
    keys: 1_000,
    value_bytes: 64,
};

/// Without spaces, at which a load's command is split into arguments.
const QUEUE_SCRIPT: &str = "EVAL redis.call('lpush',KEYS[1],ARGV[1]);return(redis.call('rpop',KEYS[1])) \
                            1 queue job:__rand_int__";

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut summary = Summary { rounds, rivals: rival_names()?, cases: Vec::new() };
    summary.without_fsync()?;
    summary.scripts_and_queues()?;
    summary.with_fsync()?;
    summary.three_replicas()?;
    summary.beside_etcd()?;
    summary.memory()?;
    Ok(summary.cases)
}

struct Summary {
    rounds: usize,
    /// The names and versions of Redis and Valkey.
    rivals: [String; 2],
    cases: Vec<Case>,
}

impl Summary {
    fn without_fsync(&mut self) -> BenchResult {
        let table = "One node without fsync, commands/s";
        let servers = start_all(WITHOUT_FSYNC);
        let set = Load::new("SET", CLIENTS, 1, 100_000);
        let pipelined = |command, requests| Load::new(command, CLIENTS, PIPELINE, requests);
        for server in &servers {
            keys::fill(server.port(), set.range, set.value_bytes)?;
        }
        let loads = [
            ("GET", Load { command: "GET", ..set }),
            ("SET", set),
            ("SET, one client", Load::new("SET", 1, 1, 20_000)),
            ("GET, pipelined", pipelined("GET", 800_000)),
            ("SET, pipelined", pipelined("SET", 800_000)),
            ("HSET, pipelined", pipelined("HSET hash field:__rand_int__ value", 400_000)),
            ("ZADD, pipelined", pipelined("ZADD zset __rand_int__ member:__rand_int__", 400_000)),
        ];
        for (row, load) in loads {
            self.measure(table, row, |side| servers[side].measure(&load))?;
        }
        for server in &servers {
            keys::check(server.port(), set.range, set.value_bytes)?;
        }
        let large = Load { requests: 20_000, range: 1_000, value_bytes: 64 * 1024, ..set };
        self.measure(table, "SET, 64 KiB values", |side| servers[side].measure(&large))
    }

    fn scripts_and_queues(&mut self) -> BenchResult {
        let table = "Scripts and queues, commands/s";
        let servers = start_all(WITHOUT_FSYNC);
        let loads = [
            (
                "LPUSH, pipelined",
                Load::new("LPUSH jobs job:__rand_int__", CLIENTS, PIPELINE, 400_000),
            ),
            ("script that pushes and pops a job", Load::new(QUEUE_SCRIPT, CLIENTS, 1, 50_000)),
        ];
        for (row, load) in loads {
            self.measure(table, row, |side| servers[side].measure(&load))?;
        }
        for fill in ["XADD stream * job __rand_int__", "HSET hash field:__rand_int__ value"] {
            // A range in which hardly any field repeats.
            let load = Load { range: 1 << 30, ..Load::new(fill, CLIENTS, PIPELINE, LARGE) };
            servers.iter().try_for_each(|server| server.measure(&load).map(drop))?;
        }
        let xadd = ["EVAL", "return redis.call('xadd', KEYS[1], '*', 'job', 'x')", "1", "stream"];
        let row = "script with XADD to 500,000 entries, one client";
        self.measure(table, row, |side| repeat(servers[side].port(), &[&xadd]))?;
        let hset = ["EVAL", "return redis.call('hset', KEYS[1], 'a', 'x')", "1", "hash"];
        let row = "script and HSET in turn on 500,000 fields, one client";
        let plain = ["HSET", "hash", "b", "x"];
        self.measure(table, row, |side| repeat(servers[side].port(), &[&hset, &plain]))
    }

    fn with_fsync(&mut self) -> BenchResult {
        let servers = start_all(WITH_FSYNC);
        let loads = [
            ("SET", Load::new("SET", CLIENTS, 1, 40_000)),
            ("SET, one client", Load::new("SET", 1, 1, 4_000)),
        ];
        loads.into_iter().try_for_each(|(row, load)| {
            self.measure("One node with fsync, commands/s", row, |side| {
                servers[side].measure(&load)
            })
        })
    }

    fn three_replicas(&mut self) -> BenchResult {
        let mut ours = Replicas::start(1, 3)?;
        let theirs = [Redis::start_newer, Redis::start_valkey].map(waiting::replicated_redis);
        for (row, pipeline) in [("SET", 1), ("SET, pipelined", PIPELINE)] {
            let load = load::Load { pipeline, ..REPLICATED };
            self.measure("Three replicas, commands/s", row, |side| {
                let Some(rival) = side.checked_sub(1).map(|rival| &theirs[rival]) else {
                    return ours.measure(|leader, nodes| load.run(Target::Node(leader), nodes));
                };
                let processes = rival.each_ref().map(|redis| redis.process.id());
                load.run(Target::NodeAndReplica(rival[0].port), &processes)
            })?;
        }
        Ok(())
    }

    fn beside_etcd(&mut self) -> BenchResult {
        let (mut ours, mut theirs) = (Replicas::start(1, 3)?, Etcd::start(3));
        REPLICATED.fill(Target::Node(ours.leader()))?;
        REPLICATED.fill(Target::Etcd(theirs.leader(&runtime()?)))?;
        let sides = ["Ringfort".to_owned(), etcd_name()?];
        for (row, operation) in [("GET", Operation::Get), ("SET", Operation::Set)] {
            let load = load::Load { operation, ..REPLICATED };
            let case = replicated::against_etcd(&mut ours, &mut theirs, load, &[], self.rounds)?;
            let name = format!("Three replicas beside etcd, commands/s: {row}");
            self.cases.push(Case { name, sides: sides.clone(), ..case });
        }
        Ok(())
    }

    fn memory(&mut self) -> BenchResult {
        const KEYS: usize = 1_000_000;
        let table = "Memory, less is better";
        self.measure(table, "bytes per key (16-byte name, 32-byte value)", |side| {
            let server = start(side, WITHOUT_FSYNC);
            let before = server.process().resident_bytes();
            keys::fill(server.port(), KEYS, 32)?;
            let bytes = memory::grown(server.process(), before) / KEYS as f64;
            Ok(Sample::from([(Measure::BytesPerKey, bytes)]))
        })?;
        self.measure(table, "MiB of an empty node", |side| {
            let bytes = start(side, WITHOUT_FSYNC).process().resident_bytes();
            Ok(Sample::from([(Measure::ResidentMib, bytes as f64 / f64::from(1 << 20))]))
        })
    }

    /// Measures Ringfort, Redis and Valkey in turn, as the sides 0 to 2, and adds a case for each rival.
    fn measure(
        &mut self,
        table: &str,
        row: &str,
        mut load: impl FnMut(usize) -> BenchResult<Sample>,
    ) -> BenchResult {
        let name = format!("{table}: {row}");
        let mut rounds = Vec::new();
        for round in 1..=self.rounds {
            eprintln!("{name}: round {round} of {}", self.rounds);
            rounds.push((load(0)?, [load(1)?, load(2)?]));
        }
        for (rival, rival_name) in self.rivals.iter().enumerate() {
            let rounds = rounds.iter().map(|(ours, theirs)| [ours.clone(), theirs[rival].clone()]);
            self.cases.push(Case {
                name: name.clone(),
                point: None,
                sides: ["Ringfort".to_owned(), rival_name.clone()],
                goals: Vec::new(),
                rounds: rounds.collect(),
            });
        }
        Ok(())
    }
}

fn start_all(options: ServerOptions) -> [Server; 3] {
    [0, 1, 2].map(|side| start(side, options))
}

fn start(side: usize, options: ServerOptions) -> Server {
    match side {
        0 => Server::ours(options),
        1 => Server::theirs(&Rival::newer_redis(), options),
        _ => Server::theirs(&Rival::valkey(), options),
    }
}

/// Sends these commands again and again from one client, and waits for each reply.
fn repeat(port: u16, commands: &[&[&str]]) -> BenchResult<Sample> {
    let mut client = Client::connect(port).map_err(|error| error.to_string())?;
    let (started, mut sent) = (Instant::now(), 0_u32);
    while started.elapsed() < TIMED_ROUND {
        for command in commands {
            let reply = client.call(command);
            if reply.is_error() {
                return Err(format!("{command:?} answered {reply}"));
            }
            sent += 1;
        }
    }
    Ok(Sample::from([(Measure::PerSecond, f64::from(sent) / started.elapsed().as_secs_f64())]))
}

fn rival_names() -> BenchResult<[String; 2]> {
    let name = |side, product: &str| {
        let field = format!("{}_version", product.to_lowercase());
        let server = start(side, WITHOUT_FSYNC);
        let version = info_field(server.port(), "server", &field);
        version.map(|version| format!("{product} {version}")).ok_or(format!("INFO has no {field}"))
    };
    Ok([name(1, "Redis")?, name(2, "Valkey")?])
}

fn etcd_name() -> BenchResult<String> {
    let output = Command::new("etcd").arg("--version").output();
    let output = output.map_err(|error| format!("etcd: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    version.map(|version| format!("etcd {version}")).ok_or(format!("etcd names no version: {text}"))
}
