//! Three replicas against a redis-server with two replicas, whose clients WAIT for one of them.
//!
//! That is the closest equivalent in Redis. WAIT only says that a replica received the writes, not that they
//! are on its disk, and a failover may still lose them.

use std::time::Duration;

use compat_tests::cluster::info_field;
use compat_tests::redis::Redis;
use compat_tests::wait;

use crate::case::{BenchResult, Case, Measure};
use crate::load::{Load, Operation};
use crate::replicas::Replicas;
use crate::server::WITH_FSYNC;
use crate::target::Target;

const CLIENTS: usize = 50;
/// Pipeline depths, and goals for the ratio of throughput. One WAIT after the last write covers the whole
/// pipeline.
const DEPTHS: [(usize, f64); 3] = [(1, 2.0), (16, 3.0), (64, 4.0)];
const KEYS: usize = 10_000;
const VALUE_BYTES: usize = 64;
const SYNCED_LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut ours = Replicas::start(1, 3)?;
    let theirs = replicated_redis(Redis::start);
    let processes = theirs.each_ref().map(|redis| redis.process.id());
    let mut cases = Vec::new();
    let all = Load {
        operation: Operation::Set,
        clients: CLIENTS,
        pipeline: 1,
        keys: KEYS,
        value_bytes: VALUE_BYTES,
    };
    for (pipeline, goal) in DEPTHS {
        let load = Load { pipeline, ..all };
        let goals = [(Measure::PerSecond, goal)];
        let sides = ["ringfort", "redis with WAIT 1"];
        cases.push(Case::measure(load.to_string(), sides, &goals, rounds, |side| {
            if side == 0 {
                return ours.measure(|leader, nodes| load.run(Target::Node(leader), nodes));
            }
            load.run(Target::NodeAndReplica(theirs[0].port), &processes)
        })?);
    }
    all.fill(Target::NodeAndReplica(theirs[0].port))?;
    all.check(Target::Node(theirs[1].port))?;
    all.fill(Target::Node(ours.leader()))?;
    all.check(Target::Node(ours.leader()))?;
    Ok(cases)
}

/// A redis-server, and two that replicate it.
pub(crate) fn replicated_redis(start: fn(&[&str]) -> Redis) -> [Redis; 3] {
    let first = start(WITH_FSYNC.theirs);
    let port = first.port.to_string();
    let arguments = [WITH_FSYNC.theirs, &["--replicaof", "127.0.0.1", &port]].concat();
    let replicas = [(); 2].map(|()| start(&arguments));
    for replica in &replicas {
        wait::until_true("a replica to have caught up", SYNCED_LIMIT, || {
            let state = info_field(replica.port, "replication", "master_link_status");
            state.as_deref() == Some("up")
        });
    }
    let [second, third] = replicas;
    [first, second, third]
}
