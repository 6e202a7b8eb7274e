//! The patterns of programs, with every write on disk before its reply: one node, and three replicas.
//!
//! The closest equivalent of three replicas in Redis is a master with two replicas, whose clients WAIT for one of
//! them. WAIT only says that a replica received the writes, and a failover may still lose them.

use std::time::Duration;

use compat_tests::cluster::info_field;
use compat_tests::redis::Redis;
use compat_tests::wait;

use crate::case::{BenchResult, Case, Measure, is_wanted};
use crate::patterns::{Endpoint, Pattern};
use crate::redis_benchmark::Load;
use crate::replicas::Replicas;
use crate::rivals::Rivals;
use crate::server::{Server, WITH_FSYNC};

/// The default of redis-benchmark.
const CLIENTS: usize = 50;
/// Replicas without data need a fraction of a second.
const SYNCED_LIMIT: Duration = Duration::from_secs(30);

/// The patterns, and goals for the ratio of throughput on one node and on three replicas.
const ROWS: [(Pattern, f64, f64); 7] = [
    (Pattern::Set, 1.2, 2.2),
    (Pattern::Limiter, 1.1, 2.0),
    (Pattern::Mixed, 1.1, 2.0),
    (Pattern::Watched, 1.1, 1.5),
    (Pattern::Stream, 1.2, 1.6),
    (Pattern::Queue(1_000), 1.1, 2.0),
    (Pattern::Queue(1_000_000), 1.1, 2.0),
];

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut rivals = Rivals::new(rounds)?;
    one_node(&mut rivals)?;
    three_replicas(&mut rivals)?;
    Ok(rivals.cases)
}

fn one_node(rivals: &mut Rivals) -> BenchResult {
    let servers = Server::start_all(WITH_FSYNC);
    let at = servers.each_ref().map(|server| Endpoint::at(server.port()));
    for (pattern, goal, _) in ROWS {
        let name = format!("One node, turns/s: {}", pattern.name());
        if is_wanted(&name) {
            at.into_iter().try_for_each(|server| pattern.prepare(server))?;
        }
        rivals.measure(&name, &[(Measure::PerSecond, goal)], |side| {
            pattern.run(at[side], CLIENTS, None, &[servers[side].process().id()])
        })?;
    }
    // Users measure with it, and it takes less of the processors than most programs.
    let load = Load::new("SET", CLIENTS, 1, 60_000);
    rivals.measure(
        "One node, turns/s: SET from redis-benchmark",
        &[(Measure::PerSecond, 1.1)],
        |side| servers[side].measure(&load),
    )
}

fn three_replicas(rivals: &mut Rivals) -> BenchResult {
    let mut ours = Replicas::start(1, 3)?;
    let theirs = [Redis::start_newer, Redis::start_valkey].map(replicated_redis);
    let leader = |port| Endpoint::at(port);
    let master =
        |rival: usize| Endpoint { appends_wait: true, ..Endpoint::at(theirs[rival][0].port) };
    for (pattern, _, goal) in ROWS {
        let name = format!("Three replicas, turns/s: {}", pattern.name());
        if is_wanted(&name) {
            let all = [leader(ours.leader()), master(0), master(1)];
            all.into_iter().try_for_each(|server| pattern.prepare(server))?;
        }
        rivals.measure(&name, &[(Measure::PerSecond, goal)], |side| {
            let Some(rival) = side.checked_sub(1) else {
                return ours.measure(|port, nodes| pattern.run(leader(port), CLIENTS, None, nodes));
            };
            let processes = theirs[rival].each_ref().map(|redis| redis.process.id());
            pattern.run(master(rival), CLIENTS, None, &processes)
        })?;
    }
    Ok(())
}

/// A master, and two servers that replicate it.
fn replicated_redis(start: fn(&[&str]) -> Redis) -> [Redis; 3] {
    let master = start(&[WITH_FSYNC.theirs, &["--repl-diskless-sync-delay", "0"]].concat());
    let port = master.port.to_string();
    let arguments = [WITH_FSYNC.theirs, &["--replicaof", "127.0.0.1", &port]].concat();
    let [second, third] = [(); 2].map(|()| start(&arguments));
    for replica in [&second, &third] {
        wait::until_true("a replica to have caught up", SYNCED_LIMIT, || {
            let state = info_field(replica.port, "replication", "master_link_status");
            state.as_deref() == Some("up")
        });
    }
    [master, second, third]
}
