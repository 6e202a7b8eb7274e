//! Decides which machines have seats for which shards: a pure function, applied again and again.
//!
//! A replica moves by getting a second seat, while its first one is leaving. Repairs happen at once. Improvements
//! (zones, even shares) happen one at a time, and only while the cluster is otherwise as wanted.
//!
//! Clients connect to a machine's first port, so the replica there does not move for the sake of even shares.

use std::collections::BTreeSet;

use super::{Fleet, MACHINES_MAX, Machine, Seat, SeatId, State};
use crate::Address;
use crate::plan::Situation;

/// Whether a machine answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It does.
    Up,
    /// It does not, but may return. Or its disk is full.
    Down,
    /// It has not for [`Fleet::rebuild_after`].
    Gone,
}

impl Fleet {
    /// The fleet with the seats that it should have now.
    #[must_use]
    pub fn placed(
        &self,
        situation: &Situation<SeatId>,
        health: &dyn Fn(&Machine) -> Health,
    ) -> Fleet {
        self.placed_without(&BTreeSet::new(), situation, health)
    }

    /// The same, if the replicas on the seats `broken` are to be rebuilt on other machines.
    #[must_use]
    pub fn placed_without(
        &self,
        broken: &BTreeSet<SeatId>,
        situation: &Situation<SeatId>,
        health: &dyn Fn(&Machine) -> Health,
    ) -> Fleet {
        let shards = &situation.cluster.shards;
        let replicas = shards.iter().flat_map(|shard| &shard.replicas);
        let mut placement = Placement {
            fleet: self.clone(),
            occupied: replicas.filter_map(|replica| replica.seat.clone()).collect(),
            broken,
            health,
        };
        placement.drop_vacated_seats(shards.len() as u32);
        (0..self.shards).for_each(|shard| placement.repair(shard));
        if placement.fleet == *self && situation.unfinished().is_none() {
            placement.improve();
        }
        placement.fleet
    }
}

/// Machines are named by their indexes.
struct Placement<'a> {
    fleet: Fleet,
    /// The seats that have a replica in the topology.
    occupied: BTreeSet<SeatId>,
    broken: &'a BTreeSet<SeatId>,
    health: &'a dyn Fn(&Machine) -> Health,
}

impl Placement<'_> {
    /// Forgets the seats whose replicas have left, and then the machines that were to leave.
    fn drop_vacated_seats(&mut self, known_shards: u32) {
        let shards = self.fleet.shards.max(known_shards);
        for index in 0..self.fleet.machines.len() {
            let machine = self.fleet.machines[index].clone();
            for (id @ (shard, _), seat) in machine.seat_ids().collect::<Vec<_>>().iter() {
                let stays = !seat.is_leaving && *shard < shards;
                if self.occupied.contains(id) || (stays && machine.state != State::Replaced) {
                    continue;
                }
                self.fleet.machines[index].seats.remove(shard);
                let is_successor = |other: &&mut Machine| {
                    other.address == machine.address && other.state == State::Active
                };
                if stays && let Some(successor) = self.fleet.machines.iter_mut().find(is_successor)
                {
                    successor.seats.entry(*shard).or_insert(*seat);
                }
            }
        }
        let Fleet { machines, drained, .. } = &mut self.fleet;
        let left =
            machines.extract_if(.., |one| one.state != State::Active && one.seats.is_empty());
        drained.extend(left.filter(|one| one.state == State::Draining).map(|one| one.id));
        drained.drain(..drained.len().saturating_sub(MACHINES_MAX));
    }

    /// Gives a shard the wanted number of seats, on machines that can keep them.
    fn repair(&mut self, shard: u32) {
        let wanted = self.fleet.replicas as usize;
        while self.holders(shard).len() > wanted {
            let worst =
                self.holders(shard).into_iter().max_by_key(|index| self.unfitness(*index, shard));
            self.leave(worst.expect("there are too many"), shard);
        }
        for index in self.holders(shard) {
            if self.must_leave(index, shard)
                && let Some(better) = self.best_machine(shard, Some(index))
            {
                self.move_seat(shard, index, better);
            }
        }
        while self.holders(shard).len() < wanted
            && let Some(best) = self.best_machine(shard, None)
        {
            self.add_seat(best, shard);
        }
    }

    /// Makes at most one change.
    fn improve(&mut self) {
        let shards = 0..self.fleet.shards;
        let moves = shards.flat_map(|shard| {
            let of = |from| Some((shard, from, self.best_machine(shard, Some(from))?));
            self.holders(shard).into_iter().filter_map(of).collect::<Vec<_>>()
        });
        let gain = |&(shard, from, to): &(u32, usize, usize)| {
            let crowding = |index| self.zone_mates(index, shard, Some(from));
            let (zones, share) =
                (crowding(from).cmp(&crowding(to)), self.load(from).saturating_sub(self.load(to)));
            let is_first = self.fleet.machines[from].seats[&shard].offset == 0;
            let is_better = zones.is_gt() || (zones.is_eq() && share >= 2 && !is_first);
            is_better.then_some((zones, !is_first, share))
        };
        let best = moves.filter_map(|planned| Some((gain(&planned)?, planned))).max();
        match best {
            Some((_, (shard, from, to))) => self.move_seat(shard, from, to),
            None => self.fill_first_port(),
        }
    }

    /// If a machine has replicas, but none on its first port, one of them restarts there.
    fn fill_first_port(&mut self) {
        let lacks = |index: &usize| {
            !self.fleet.machines[*index].seats.is_empty() && self.free_offset(*index) == 0
        };
        if let Some(index) = (0..self.fleet.machines.len()).find(lacks) {
            let seats = self.fleet.machines[index].seats.values_mut();
            seats.take(1).for_each(|seat| seat.offset = 0);
        }
    }

    /// The machines whose seats for a shard stay.
    fn holders(&self, shard: u32) -> Vec<usize> {
        let holds =
            |machine: &Machine| machine.seats.get(&shard).is_some_and(|seat| !seat.is_leaving);
        (0..self.fleet.machines.len()).filter(|index| holds(&self.fleet.machines[*index])).collect()
    }

    fn must_leave(&self, index: usize, shard: u32) -> bool {
        let machine = &self.fleet.machines[index];
        let has_replica = machine.seat_id(shard).is_some_and(|seat| self.occupied.contains(&seat));
        let is_broken = machine.seat_id(shard).is_some_and(|seat| self.broken.contains(&seat));
        match (machine.state, (self.health)(machine)) {
            (State::Active, _) if is_broken => true,
            (State::Draining, _) | (State::Active, Health::Gone) => true,
            (State::Active, Health::Down) => !has_replica,
            // The seat of a replaced machine goes to its successor.
            (State::Active, Health::Up) | (State::Replaced, _) => false,
        }
    }

    /// The seat with the highest value is the first to go.
    fn unfitness(&self, index: usize, shard: u32) -> impl Ord + use<> {
        let machine = &self.fleet.machines[index];
        let is_vacant = machine.seat_id(shard).is_none_or(|seat| !self.occupied.contains(&seat));
        let trouble = (machine.state != State::Active, (self.health)(machine), is_vacant);
        (
            trouble,
            self.zone_mates(index, shard, Some(index)),
            machine.seats[&shard].offset > 0,
            self.load(index),
        )
    }

    /// The machine that gets another seat for a shard, in addition or `instead` of one.
    fn best_machine(&self, shard: u32, instead: Option<usize>) -> Option<usize> {
        let (machines, holders) = (&self.fleet.machines, self.holders(shard));
        let can = |index: &usize| {
            let machine = &machines[*index];
            let is_held = |holder: &usize| {
                *holder == *index
                    || (Some(*holder) != instead && machines[*holder].address == machine.address)
            };
            machine.state == State::Active
                && (self.health)(machine) == Health::Up
                && !holders.iter().any(is_held)
        };
        // A seat that was leaving still has the data.
        let is_new = |index: usize| !machines[index].seats.contains_key(&shard);
        let cost = |index: &usize| {
            (self.zone_mates(*index, shard, instead), is_new(*index), self.load(*index))
        };
        (0..machines.len()).filter(can).min_by_key(cost)
    }

    /// How many seats of a shard are in a machine's zone, without that on the machine `except`.
    fn zone_mates(&self, index: usize, shard: u32, except: Option<usize>) -> usize {
        let zone = |index: usize| &self.fleet.machines[index].zone;
        let others = self.holders(shard).into_iter().filter(|other| Some(*other) != except);
        others.filter(|other| !zone(index).is_empty() && zone(*other) == zone(index)).count()
    }

    fn load(&self, index: usize) -> usize {
        let seats = self.fleet.machines[index].seats.range(..self.fleet.shards);
        seats.filter(|(_, seat)| !seat.is_leaving).count()
    }

    fn free_offset(&self, index: usize) -> u16 {
        let taken: BTreeSet<Address> = self.occupied.iter().map(|(_, at)| at.clone()).collect();
        self.fleet.free_offset(index, &taken)
    }

    fn move_seat(&mut self, shard: u32, from: usize, to: usize) {
        self.leave(from, shard);
        self.add_seat(to, shard);
    }

    fn leave(&mut self, index: usize, shard: u32) {
        self.fleet.machines[index].seats.entry(shard).and_modify(|seat| seat.is_leaving = true);
    }

    fn add_seat(&mut self, index: usize, shard: u32) {
        let new = Seat { offset: self.free_offset(index), is_leaving: false };
        self.fleet.machines[index].seats.entry(shard).or_insert(new).is_leaving = false;
    }
}
