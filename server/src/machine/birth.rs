//! A cluster that is born with all its shards: a machine gives its empty folders the ids of the first topology.
//!
//! Invariant: a folder does so only once, and only for the fleet for which `init` has claimed it. So no id is used with
//! a second disk.

use cluster::admin::proto;
use cluster::topology::{Replica, Shard, Topology};
use raft::NodeRecord;
use routing::META_SHARD;

use super::error::MachineError;
use super::folder::Folder;
use crate::serve::{ServeError, assignment};

/// Assigns the machine's seats, if it was claimed for its cluster. Call it before any of their nodes starts.
pub(super) fn assign_seats(folder: &mut Folder) -> Result<(), MachineError> {
    let claimed_for = &folder.record().claimed_for;
    let Some(topology) = folder.topology().filter(|_| !claimed_for.is_empty()) else {
        return Ok(());
    };
    // A machine that comes after the cluster has changed its replicas is treated as any new one.
    let has_first_replicas = topology.next_node_id() == topology.replicas().count() as u64 + 1;
    let is_claimed = topology.fleet().is_some_and(|fleet| fleet.id == *claimed_for);
    let seats = folder.own_entry().filter(|_| is_claimed && has_first_replicas);
    for ((shard, client), _) in seats.into_iter().flat_map(|own| own.seat_ids()) {
        let (dir, shard) = (folder.replica(shard), topology.shard(shard));
        let replica =
            shard.and_then(|shard| shard.replicas.iter().find(|replica| replica.client == client));
        let Some((shard, replica)) = shard.zip(replica).filter(|_| !raft::Storage::exists(&dir))
        else {
            continue;
        };
        std::fs::create_dir_all(&dir).map_err(MachineError::file("create", &dir))?;
        let record = NodeRecord::open(&dir).map_err(ServeError::from)?;
        if record.get().assignment.is_none() {
            assignment::store(&record, &first_assignment(topology, shard, replica))
                .map_err(ServeError::from)?;
        }
    }
    folder.update(|record| record.claimed_for.clear())
}

fn first_assignment(topology: &Topology, shard: &Shard, replica: &Replica) -> proto::PlaceRequest {
    let replicas = |shard: &Shard| shard.replicas.iter().map(Replica::to_status).collect();
    let meta = topology.shard(META_SHARD).filter(|_| shard.id != META_SHARD);
    proto::PlaceRequest {
        cluster_id: topology.cluster_id().to_owned(),
        node_id: replica.node_id,
        bootstrap: true,
        shards: vec![proto::Shard {
            id: shard.id,
            weight: shard.weight,
            replicas: replicas(shard),
            slots: Vec::new(),
        }],
        // The other shards get the topology from shard 0.
        topology: if meta.is_none() { topology.encode() } else { Default::default() },
        join: meta.map(replicas).unwrap_or_default(),
        ..proto::PlaceRequest::default()
    }
}
