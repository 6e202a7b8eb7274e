//! Which replica of a shard joins or leaves next.

use super::{Change, Occupant, Replica, Shard, Situation, Step};

impl<S: Clone + Ord> Situation<S> {
    /// The next replica to add to an existing shard, or to remove from it.
    pub fn member_step(&self, number: u32) -> Option<Step<S>> {
        let shard = self.cluster.shards.get(number as usize)?;
        let replicas = || shard.replicas.iter();
        let remove = |replica: &Replica<S>| {
            self.has_quorum_without(shard, replica.id)
                .then_some(Step::Change(Change::Remove(replica.id)))
        };
        if let Some(lost) = replicas().find(|replica| self.is_lost(replica)) {
            return remove(lost);
        }
        // Surplus replicas that are no voters yet leave at once: they might be receiving a snapshot for nothing.
        let learners = replicas().filter(|replica| !shard.voters.contains(&replica.id));
        if let Some(step) = learners.clone().filter(|one| self.is_surplus(one)).find_map(remove) {
            return Some(step);
        }
        let runs = |replica: &&Replica<S>| {
            self.seat(replica).is_some_and(|seat| matches!(seat.occupant, Occupant::Node { .. }))
        };
        if shard.leader.is_some()
            && let Some(joining) = learners.filter(runs).find(|one| self.is_wanted(one))
        {
            return Some(Step::Change(Change::Add(joining.id)));
        }
        let on = |seat: &S| replicas().find(|replica| replica.seat.as_ref() == Some(seat));
        let mut vacant = self.wanted_seats(number).filter(|(seat, _)| on(seat).is_none());
        if number < self.shards
            && !self.new_shard_needs_next_id()
            && let Some(step) = vacant.find_map(|(seat, place)| match &place.occupant {
                Occupant::Empty(volume) => {
                    Some(Step::Reserve { seat: seat.clone(), volume: volume.clone() })
                }
                _ => None,
            })
        {
            return Some(step);
        }
        // A surplus voter leaves only while all replicas that stay are serving.
        let mut staying = self.wanted_seats(number);
        let is_spare = staying.clone().count() >= self.replicas as usize
            && staying.all(|(seat, _)| on(seat).is_some_and(|replica| self.serves(shard, replica)));
        let last = replicas().filter(|one| self.is_surplus(one)).max_by_key(|one| &one.seat);
        last.filter(|_| is_spare).and_then(remove)
    }

    /// Whether the shard can commit this replica's removal, and has a quorum without it.
    fn has_quorum_without(&self, shard: &Shard<S>, id: u64) -> bool {
        let serving = shard.replicas.iter().filter(|replica| self.serves(shard, replica));
        let all = serving.clone().count();
        let others = serving.filter(|replica| replica.id != id).count();
        let voters = shard.voters.len();
        let agree = all > voters / 2 && (!shard.voters.contains(&id) || others > (voters - 1) / 2);
        shard.leader.is_some() && agree
    }
}
