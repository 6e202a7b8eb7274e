//! One replica against one redis-server, and against Redis 8.8, Valkey and kevy.

use crate::case::{BenchResult, Case, Measure};
use crate::redis_benchmark::Load;
use crate::server::{Pair, Rival, ServerOptions, WITH_FSYNC, WITHOUT_FSYNC};

/// Clients, pipeline, and commands per round, which take about a second.
const LOADS: [(usize, usize, u64); 9] = [
    (1, 1, 20_000),
    (1, 16, 200_000),
    (1, 64, 400_000),
    (50, 1, 100_000),
    (50, 16, 800_000),
    (50, 64, 1_600_000),
    (500, 1, 100_000),
    (500, 16, 800_000),
    (500, 64, 1_600_000),
];

/// The rivals other than Debian's Redis get only the loads of this many clients, to save time.
const USUAL_CLIENTS: usize = 50;

/// With fsync, a round has fewer commands by this factor.
const FSYNC_SLOWER: u64 = 8;
/// Goal for the ratio of throughput with fsync, where several clients share a sync.
const FSYNC_GOAL: f64 = 1.2;

/// `fsync no` against no persistence.
pub(crate) fn without_fsync(rounds: usize) -> BenchResult<Vec<Case>> {
    let loads = LOADS.iter().flat_map(|&(clients, pipeline, requests)| {
        ["GET", "SET"].map(|command| Load::new(command, clients, pipeline, requests))
    });
    let usual = loads.clone().filter(|load| load.clients == USUAL_CLIENTS);
    let mut cases = run(&Rival::redis(), WITHOUT_FSYNC, loads, goal_beside_redis, rounds)?;
    for rival in [Rival::newer_redis(), Rival::valkey()] {
        cases.extend(run(&rival, WITHOUT_FSYNC, usual.clone(), goal_beside_newer, rounds)?);
    }
    let unpipelined = usual.filter(|load| load.pipeline == 1);
    let ahead = |_: &Load| Some((Measure::PerSecond, 1.0));
    cases.extend(run(&Rival::kevy()?, WITHOUT_FSYNC, unpipelined, ahead, rounds)?);
    Ok(cases)
}

fn goal_beside_redis(load: &Load) -> Option<(Measure, f64)> {
    Some(match (load.command, load.clients, load.pipeline) {
        ("SET", 1, 1) => (Measure::PerSecond, 0.9),
        (.., 1) => (Measure::ServerUs, 0.9),
        (.., 16) => (Measure::ServerUs, 0.55),
        _ => (Measure::ServerUs, 0.45),
    })
}

fn goal_beside_newer(load: &Load) -> Option<(Measure, f64)> {
    let ratio = match (load.command, load.pipeline) {
        (_, 1) => 0.9,
        (_, 16) => 0.6,
        ("GET", _) => 0.45,
        _ => 0.5,
    };
    Some((Measure::ServerUs, ratio))
}

/// Every write is on disk before its reply, on both sides.
pub(crate) fn with_fsync(rounds: usize) -> BenchResult<Vec<Case>> {
    let loads = LOADS.iter().map(|&(clients, pipeline, requests)| {
        Load::new("SET", clients, pipeline, requests / FSYNC_SLOWER)
    });
    let goal = |load: &Load| {
        let shares = load.clients > 1 && load.pipeline == 1;
        shares.then_some((Measure::PerSecond, FSYNC_GOAL))
    };
    run(&Rival::redis(), WITH_FSYNC, loads, goal, rounds)
}

fn run(
    rival: &Rival,
    options: ServerOptions,
    loads: impl Iterator<Item = Load>,
    goal: impl Fn(&Load) -> Option<(Measure, f64)>,
    rounds: usize,
) -> BenchResult<Vec<Case>> {
    let all = Load::new("SET", 1, 1, 1);
    let pair = Pair::filled(rival, options, &all)?;
    let cases: BenchResult<Vec<Case>> =
        loads.map(|load| pair.measure(&load, goal(&load).as_slice(), rounds, |_| Ok(()))).collect();
    pair.check(&all)?;
    cases
}
