//! The gateway: a node without a replica, which serves a machine's clients while no replica does.
//!
//! It is the only member of a shard that has no slots and that no topology lists. So it forwards or redirects like any
//! node, and its folder has nothing that counts.

use std::sync::atomic::Ordering;

use cluster::fleet::{GATEWAY_SHARD, State};
use cluster::topology::Topology;
use routing::META_SHARD;

use super::folder::Folder;
use crate::config::{ClusterConfig, Origin, ReplicaConfig, SeedNode, ShardConfig};
use crate::node::Host;
use crate::node::host::{Hosted, Phase};

/// Whether the gateway is to run. It starts if no replica is about to serve, and stops once one does.
pub(super) fn is_wanted(folder: &Folder, host: &Host, is_running: bool) -> bool {
    let takes_over = |hosted: &Hosted| match &hosted.phase {
        _ if hosted.is_new || hosted.is_leaving => false,
        // A replica that has left is still known for a moment, when its seat already waits for the next one.
        _ if is_running => hosted
            .node()
            .is_some_and(|node| node.is_open.load(Ordering::Relaxed) && !node.drain.is_leaving()),
        Phase::Starting(_) | Phase::Running(_) => true,
        Phase::Stopped(_) => false,
    };
    folder.own_entry().is_some_and(|own| own.state == State::Active)
        && !host.replicas().values().any(takes_over)
}

/// Its place in a cluster that has this machine.
pub(super) fn assignment(topology: &Topology, machine: &cluster::fleet::Machine) -> ClusterConfig {
    let (node_id, at) = (machine.gateway_id(), || machine.address.clone());
    // Nobody calls it.
    let own = ReplicaConfig { node_id, client: at(), peer: at(), http: at() };
    let meta = topology.shard(META_SHARD).into_iter().flat_map(|shard| &shard.replicas);
    ClusterConfig {
        cluster_id: topology.cluster_id().to_owned(),
        node_id,
        bootstrap: true,
        shards: vec![ShardConfig { id: GATEWAY_SHARD, weight: 1, replicas: vec![own] }],
        join: meta
            .map(|replica| SeedNode { node_id: replica.node_id, peer: replica.peer.clone() })
            .collect(),
        origin: Origin { topology: topology.encode(), ..Origin::default() },
    }
}
