//! Leadership is transferred while clients work.

use std::time::Duration;

use compat_tests::cluster::Cluster;

use super::expect_no_disruption;
use super::steady::SteadyLoad;

/// Leadership transfers of each shard.
const ROUNDS: usize = 4;
/// Longer than a client takes to learn of a new leader.
const PAUSE: Duration = Duration::from_millis(500);

#[test]
#[ignore = "cargo xtask long: python, node, alone"]
fn clients_work_undisturbed_while_leadership_is_transferred() {
    let cluster = Cluster::start(3, 3, &[]);
    let load = SteadyLoad::start(cluster.nodes[0].port, &cluster.tags());
    for _ in 0..ROUNDS {
        for shard in 0..cluster.shards {
            std::thread::sleep(PAUSE);
            let (moved, output) = cluster.admin(&["transfer-leader", &shard.to_string()]);
            assert!(moved, "{output}");
        }
    }
    let report = load.stop();
    expect_no_disruption(&report, &mut cluster.cluster_client());
    cluster.wait_until_replicas_agree();
}
