//! Three replicas against etcd with three members; both write to the disks of a quorum.

use compat_tests::etcd::Etcd;

use crate::case::{BenchResult, Case, Measure};
use crate::load::{Load, Operation, runtime};
use crate::replicas::{Replicas, with_stable_leader};
use crate::target::Target;

const MEMBERS: u16 = 3;
/// Sizes of values, with the numbers of clients. Size matters when clients share the disk and the network, so
/// larger values are measured with a medium number of clients.
const SIZES: [(usize, &[usize]); 3] = [(64, &[1, 50, 200]), (1024, &[50]), (16 * 1024, &[50])];
/// Few keys, since etcd keeps every version of each.
const KEYS: usize = 1_000;

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut ours = Replicas::start(1, MEMBERS)?;
    let mut theirs = Etcd::start(MEMBERS);
    let runtime = runtime()?;
    let mut cases = Vec::new();
    for (value_bytes, clients) in SIZES {
        let all =
            Load { operation: Operation::Set, clients: 1, pipeline: 1, keys: KEYS, value_bytes };
        all.fill(Target::Node(ours.leader()))?;
        all.fill(Target::Etcd(theirs.leader(&runtime)))?;
        for &clients in clients {
            for operation in Operation::ALL {
                let load = Load { operation, clients, ..all };
                cases.push(against_etcd(&mut ours, &mut theirs, load, goals(load), rounds)?);
            }
        }
        all.check(Target::Node(ours.leader()))?;
        all.check(Target::Etcd(theirs.leader(&runtime)))?;
    }
    Ok(cases)
}

/// Only several clients that write have any.
fn goals(load: Load) -> &'static [(Measure, f64)] {
    match (load.operation, load.clients, load.value_bytes) {
        (Operation::Set, 2.., 64) => &[(Measure::PerSecond, 10.0), (Measure::P99Ms, 1.0)],
        (Operation::Set, 2.., 16_384) => &[(Measure::PerSecond, 5.0)],
        _ => &[],
    }
}

/// Runs a load against both leaders in turn.
pub(crate) fn against_etcd(
    ours: &mut Replicas,
    theirs: &mut Etcd,
    load: Load,
    goals: &[(Measure, f64)],
    rounds: usize,
) -> BenchResult<Case> {
    let members = theirs.processes();
    let runtime = runtime()?;
    Case::measure(load.to_string(), ["ringfort", "etcd"], goals, rounds, |side| {
        if side == 0 {
            return ours.measure(|leader, nodes| load.run(Target::Node(leader), nodes));
        }
        with_stable_leader(
            || theirs.leader(&runtime),
            |leader| load.run(Target::Etcd(leader), &members),
        )
    })
}
