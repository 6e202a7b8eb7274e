//! Between the plan and the admin protocol: reads the nodes' answers, and writes the assignments of new nodes.

use super::{Cluster, Migration, Occupant, Replica, Shard};
use crate::admin::{Greeting, proto};
use crate::ring::{SLOTS, SlotMap, Weighted};
use crate::survey::Survey;

/// Nodes that a new node is given to join through; it learns of the others from them.
const SEED_NODES_MAX: usize = 16;

impl<S> Cluster<S> {
    /// What a survey shows. `seat_of` gets a shard's number and one of its replicas.
    pub fn of(survey: &Survey, seat_of: impl Fn(u32, &proto::Replica) -> Option<S>) -> Cluster<S> {
        let topology = &survey.topology;
        let shards = topology.shards.iter().map(|shard| {
            let replica = |one: &proto::Replica| Replica {
                id: one.node_id,
                seat: seat_of(shard.id, one),
                is_announced: true,
            };
            Shard {
                replicas: shard.replicas.iter().map(replica).collect(),
                leader: survey.leader(shard.id).map(|leader| leader.node_id),
                voters: survey.voters(shard.id),
                has_slots: !shard.slots.is_empty(),
            }
        });
        let migration = topology.migration.as_ref();
        Cluster {
            epoch: topology.epoch,
            next_node_id: topology.next_node_id,
            shards: shards.collect(),
            migration: migration
                .map(|one| Migration { shards: one.shards, cancelled: one.cancelled }),
            is_balanced: is_spread(topology, u32::MAX),
            better_weights: None,
        }
    }
}

impl Occupant {
    /// The node that has answered like this.
    pub fn of(greeting: &Greeting) -> Occupant {
        match greeting {
            Greeting::Placed(status) => {
                Occupant::Node { id: status.node_id, is_ready: status.ready }
            }
            Greeting::Unplaced(answer) => Occupant::Empty(answer.volume.clone()),
        }
    }
}

/// The assignment of an empty node to a running cluster: to an existing shard, or to a new one that it `forms`.
pub fn assignment(
    topology: &proto::Topology,
    (shard, replica): (u32, proto::Replica),
    volume: &str,
    forms: bool,
) -> proto::PlaceRequest {
    // Those of the first shard come first: they form the meta group, which learns of every change first.
    let others = topology.shards.iter().flat_map(|shard| &shard.replicas);
    let others =
        others.filter(|other| other.node_id != replica.node_id && other.peer != replica.peer);
    proto::PlaceRequest {
        volume: volume.to_owned(),
        cluster_id: topology.cluster_id.clone(),
        node_id: replica.node_id,
        bootstrap: forms,
        join: others.take(SEED_NODES_MAX).cloned().collect(),
        shards: vec![proto::Shard {
            id: shard,
            weight: 1,
            replicas: vec![replica],
            slots: Vec::new(),
        }],
        ..proto::PlaceRequest::default()
    }
}

/// The first `shards` shards with their weights.
pub fn weighted(topology: &proto::Topology, shards: u32) -> Vec<Weighted> {
    let kept = topology.shards.iter().take(shards as usize);
    kept.map(|shard| Weighted { shard: shard.id, weight: shard.weight }).collect()
}

/// The present owner of every slot.
pub fn owned_slots(topology: &proto::Topology) -> Option<SlotMap> {
    let mut owners = vec![u32::MAX; usize::from(SLOTS)];
    for shard in &topology.shards {
        for range in &shard.slots {
            owners.get_mut(range.first as usize..=range.last as usize)?.fill(shard.id);
        }
    }
    SlotMap::of_owners(owners)
}

/// Whether the slots are spread over the first `shards` shards as the ring assigns them, and over no others.
pub fn is_spread(topology: &proto::Topology, shards: u32) -> bool {
    owned_slots(topology).is_some_and(|slots| slots == SlotMap::new(&weighted(topology, shards)))
}
