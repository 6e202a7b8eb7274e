//! The cost of transactions across shards: the same commands with keys of several shards, and under one hash tag.
//!
//! All clients are connected to the leader of the shard that has the hash tag, so the second side forwards nothing.

use compat_tests::cluster::Cluster;

use crate::case::{BenchResult, Case, Measure, is_wanted};
use crate::patterns::{Endpoint, Pattern};

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let cluster = Cluster::start(3, 3, &["redirect=forward"]);
    let tags = cluster.tags();
    let [here, there] = [0, 1].map(|shard| &*format!("{{{}}}", tags[shard]).leak());
    let processes: Vec<u32> =
        cluster.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.id())).collect();
    let loads: [(_, _, &[_]); 5] = [
        ([Pattern::Pair([here, there]), Pattern::Pair([here, here])], 1, &[(Measure::P50Ms, 2.5)]),
        ([Pattern::Pair([here, there]), Pattern::Pair([here, here])], 50, &[]),
        ([Pattern::Enqueue(""), Pattern::Enqueue(here)], 50, &[(Measure::PerSecond, 0.33)]),
        ([Pattern::Mset(""), Pattern::Mset(here)], 50, &[]),
        ([Pattern::Mget(""), Pattern::Mget(here)], 50, &[]),
    ];
    let mut cases = Vec::new();
    for (patterns, clients, goals) in loads {
        let name = format!("{}, c={clients}", patterns[0].name());
        if is_wanted(&name) {
            cases.push(Case::measure(
                name,
                ["several shards", "one hash tag"],
                goals,
                rounds,
                |side| {
                    let server = Endpoint::at(cluster.nodes[cluster.leader(0)].port);
                    patterns[side].run(server, clients, None, &processes)
                },
            )?);
        }
    }
    Ok(cases)
}
