//! Jobs a second of BullMQ and Sidekiq: one node and three replicas, both beside a single Redis and Valkey.
//!
//! Each program fills a queue, lets a worker empty it, checks the result, and prints the worker's jobs a second.

use std::process::Command;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::clients::{installed, node, source};
use compat_tests::cluster::Cluster;
use compat_tests::process::Process;
use compat_tests::wait;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::rivals::Rivals;
use crate::server::{Server, WITH_FSYNC};

/// Jobs in a round, which take a second or two.
const BULLMQ_JOBS: usize = 5_000;
const SIDEKIQ_JOBS: usize = 2_000;
/// A program that takes longer fails, as the server cannot be healthy.
const PROGRAM_LIMIT: Duration = Duration::from_secs(120);
/// The rows of a framework: a name, the side with Ringfort, and the goal for the ratio of throughput.
const ROWS: [(&str, usize, f64); 2] = [("one node", 0, 1.0), ("three replicas", 3, 0.8)];

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut rivals = Rivals::new(rounds)?;
    let servers = Server::start_all(WITH_FSYNC);
    let cluster = Cluster::start(1, 3, &["single-redis=yes"]);
    let leader = || cluster.nodes[cluster.leader(0)].port;
    let mut bullmq = node("bullmq-bench.js");
    bullmq.env("JOBS", BULLMQ_JOBS.to_string());
    let mut sidekiq = Command::new(installed("ruby/ruby"));
    sidekiq.arg(source("ruby/sidekiq_bench.rb")).env("JOBS", SIDEKIQ_JOBS.to_string());
    for (framework, mut program) in [("BullMQ", bullmq), ("Sidekiq", sidekiq)] {
        let name = format!("Job queues, jobs/s: {framework}");
        let rounds: Vec<[Sample; 4]> = rivals.interleave(&name, |side| {
            work(&mut program, servers.get(side).map_or_else(leader, Server::port))
        })?;
        for (row, ours, goal) in ROWS {
            let sides = |round: &[Sample; 4]| [ours, 1, 2].map(|side| round[side].clone());
            let rounds: Vec<_> = rounds.iter().map(sides).collect();
            rivals.add(&format!("{name}, {row}"), &[(Measure::PerSecond, goal)], &rounds);
        }
    }
    Ok(rivals.cases)
}

fn work(program: &mut Command, port: u16) -> BenchResult<Sample> {
    Client::connect(port).map_err(|error| error.to_string())?.call(&["FLUSHALL"]);
    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    program.env("REDIS_URL", format!("redis://127.0.0.1:{port}"));
    let mut process = Process::start("worker", program, dir.path());
    let status = wait::until("the worker to end", PROGRAM_LIMIT, || process.exit_status());
    let log = process.log();
    match log.lines().last().and_then(|line| line.parse().ok()) {
        Some(jobs) if status.success() => Ok(Sample::from([(Measure::PerSecond, jobs)])),
        _ => Err(format!("{program:?}: {status}\n{}", process.tail())),
    }
}
