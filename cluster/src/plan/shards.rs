//! Adding shards, and moving slots between them.

use super::{Change, Occupant, Replica, Shard, Situation, Step};

impl<S: Clone + Ord> Situation<S> {
    /// The next step towards the wanted number of shards.
    pub fn shard_step(&self) -> Option<Step<S>> {
        let cluster = &self.cluster;
        let scale =
            |shards, weights| Step::Change(Change::Scale { shards, weights, epoch: cluster.epoch });
        if let Some(migration) = cluster.migration {
            // A migration cannot change its target: cancel it. Slots that have moved may move again.
            let has_other_target = migration.shards != self.shards && !migration.cancelled;
            return has_other_target.then_some(Step::Change(Change::CancelScale));
        }
        if let Some(failed) = self.first_failed_new_shard() {
            return Some(scale(failed, Vec::new()));
        }
        let known = cluster.shards.len() as u32;
        if known < self.shards {
            let (seat, first) = self.wanted_seats(known).next()?;
            let Occupant::Empty(volume) = first.occupant.clone() else { return None };
            return Some(Step::Form { seat: seat.clone(), volume, id: cluster.next_node_id });
        }
        if !cluster.shards.iter().take(self.shards as usize).all(|shard| self.is_complete(shard)) {
            return None;
        }
        if known > self.shards || !cluster.is_balanced {
            return Some(scale(self.shards, Vec::new()));
        }
        cluster.better_weights.clone().map(|weights| scale(self.shards, weights))
    }

    /// A shard that has lost its majority before it got slots. It has no data, so it is dropped with those behind it,
    /// and formed again.
    fn first_failed_new_shard(&self) -> Option<u32> {
        let shards = &self.cluster.shards;
        let first_new = shards.iter().rposition(|shard| shard.has_slots)? + 1;
        let has_failed = |shard: &Shard<S>| {
            shard.leader.is_none() && shard.replicas.iter().any(|one| self.is_lost(one))
        };
        Some((first_new + shards[first_new..].iter().position(has_failed)?) as u32)
    }

    /// Whether enough replicas of a shard serve, and clients can reach them. Slots move only once this holds for every
    /// shard that keeps slots.
    fn is_complete(&self, shard: &Shard<S>) -> bool {
        let serves = |replica: &&Replica<S>| self.serves(shard, replica) && replica.is_announced;
        shard.replicas.iter().filter(serves).count() >= self.replicas as usize
    }

    /// Whether the first node of a new shard is about to register the next free node id. No other node may get that id
    /// meanwhile.
    pub(super) fn new_shard_needs_next_id(&self) -> bool {
        let known = self.cluster.shards.len() as u32;
        let needs =
            self.wanted_seats(known).next().is_some_and(|(_, first)| match first.occupant {
                Occupant::Empty(_) => true,
                Occupant::Node { id, .. } => id >= self.cluster.next_node_id,
                Occupant::Silent | Occupant::Lost => false,
            });
        needs && self.cluster.migration.is_none() && known < self.shards
    }
}
