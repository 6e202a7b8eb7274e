//! Writes while half of a million keys migrate to a second shard, which is removed again before the next round.

use std::time::{Duration, Instant};

use compat_tests::cluster::Cluster;
use compat_tests::process::Process;

use crate::case::{BenchResult, Case, Sample};
use crate::keys;
use crate::load::{Load, Operation};
use crate::memory;
use crate::target::Target;

const REPLICAS: usize = 3;
const LOAD: Load =
    Load { operation: Operation::Set, clients: 20, pipeline: 1, keys: 1_000_000, value_bytes: 100 };
/// Migrating half a million keys takes some seconds.
const MIGRATION_LIMIT: Duration = Duration::from_secs(120);

/// Has no goals: the ratio shows what a migration costs the clients.
pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    // The load's connections do not route by slot.
    let mut cluster = Cluster::start(1, REPLICAS, &["redirect=forward"]);
    let leader = cluster.nodes[cluster.leader(0)].port;
    keys::fill(leader, LOAD.keys, LOAD.value_bytes)?;
    let name = format!("{LOAD}, {} keys", LOAD.keys);
    let sides = ["while half of them move", "quiet"];
    let case = Case::measure(name, sides, &[], rounds, |side| {
        let (target, servers) = load_target(&cluster);
        if side == 1 {
            return LOAD.run(target, &servers);
        }
        while cluster.shards > 1 {
            scale(&cluster, 1)?;
            cluster.remove_shard();
        }
        cluster.add_shard();
        during_migration(&cluster)
    })?;
    Ok(vec![case])
}

/// Runs the load during a migration, and prints the migration's own figures.
fn during_migration(cluster: &Cluster) -> BenchResult<Sample> {
    let leaders = [0, 1].map(|shard| process(cluster, cluster.leader(shard)));
    let before = leaders.map(Process::resident_bytes);
    leaders.iter().try_for_each(|leader| memory::reset_peak(leader.id()))?;
    let (target, servers) = load_target(cluster);
    let (sample, seconds) = LOAD.run_during(target, &servers, || {
        let started = Instant::now();
        scale(cluster, 2)?;
        Ok(started.elapsed().as_secs_f64())
    })?;
    let keys = LOAD.keys / 2;
    println!("{keys} keys in {seconds:.1} s: {:.0} keys/s", keys as f64 / seconds);
    for (leader, (before, who)) in leaders.iter().zip(before.iter().zip(["source", "target"])) {
        let peak = memory::peak_bytes(leader.id())?;
        println!("  {who} leader: {} MiB before, {} MiB at its peak", before >> 20, peak >> 20);
    }
    Ok(sample)
}

/// The first shard's leader, and all processes.
fn load_target(cluster: &Cluster) -> (Target, Vec<u32>) {
    let servers = (0..cluster.nodes.len()).map(|index| process(cluster, index).id()).collect();
    (Target::Node(cluster.nodes[cluster.leader(0)].port), servers)
}

fn scale(cluster: &Cluster, shards: usize) -> BenchResult {
    let started = Instant::now();
    let (done, output) = cluster.admin(&["scale", "--wait", "--shards", &shards.to_string()]);
    match done && started.elapsed() < MIGRATION_LIMIT {
        true => Ok(()),
        false => Err(format!("scaling to {shards} shards: {output}")),
    }
}

fn process(cluster: &Cluster, index: usize) -> &Process {
    cluster.nodes[index].process.as_ref().expect("a running node")
}
