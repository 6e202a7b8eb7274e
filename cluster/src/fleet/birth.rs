//! The shards with which a fleet begins.

use super::{Fleet, Health};
use crate::plan::{Cluster, Occupant};
use crate::topology::{Replica, Shard};

impl Fleet {
    /// Gives a fleet without seats all that it wants. Each shard's first replica is to lead it.
    pub fn born(&self) -> (Fleet, Vec<Shard>) {
        let nothing = Cluster {
            epoch: 0,
            next_node_id: 1,
            shards: Vec::new(),
            migration: None,
            is_balanced: true,
            better_weights: None,
        };
        let fleet = self.placed(&self.situation(nothing, |_| Occupant::Silent), &|_| Health::Up);
        let (mut node_ids, mut leads) = (1.., vec![0; fleet.machines.len()]);
        let shards = (0..fleet.shards).map(|id| {
            let seats = fleet.machines.iter().enumerate();
            let seats = seats.filter_map(|(index, machine)| Some((index, machine.seat_id(id)?.1)));
            let mut seats: Vec<_> = seats.zip(&mut node_ids).collect();
            seats.sort_by_key(|((index, _), _)| leads[*index]);
            seats.iter().take(1).for_each(|((index, _), _)| leads[*index] += 1);
            let replica = |((_, client), node_id)| Replica::with_usual_ports(node_id, client);
            Shard { id, weight: 1, replicas: seats.into_iter().map(replica).collect() }
        });
        let shards = shards.collect();
        (fleet, shards)
    }
}
