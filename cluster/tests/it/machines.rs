//! A model of machines under the planner. Between any two steps a machine may stop, return, die for good, come back
//! with an empty disk, join or be drained, and the wanted size may change. Steps are left out, done in half, or done
//! late.
//!
//! Faults never take a majority of a shard's disks, which only a recovery could mend. The planner must not either.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::fleet::{Fleet, Health, Machine, Seat, SeatId, State};
use cluster::plan::{self, Change, Cluster, Migration, Occupant, Situation, Step};
use fastrand::Rng;

const SEEDS: u64 = 300;
const STORMY_ROUNDS: usize = 120;
const CALM_ROUNDS_MAX: usize = 600;

#[derive(Default)]
struct Shard {
    replicas: BTreeMap<u64, SeatId>,
    voters: BTreeSet<u64>,
    has_slots: bool,
}

/// A machine as it really is.
struct Host {
    described: Machine,
    health: Health,
    /// By shard: the volume's name, and its node.
    disk: BTreeMap<u32, (String, Option<u64>)>,
}

struct World {
    fleet: Fleet,
    hosts: Vec<Host>,
    shards: Vec<Shard>,
    migration: Option<Migration>,
    epoch: u64,
    next_node_id: u64,
    /// Machines and volumes that were named.
    named: u32,
    random: Rng,
}

#[test]
fn machines_may_fail_at_any_step() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut world = World::new(seed);
        let mut late = Vec::new();
        for _ in 0..STORMY_ROUNDS {
            let mut steps = world.plan();
            // Those of a planner that has lost its lead.
            steps.extend(late.pop().filter(|_| world.random.bool()));
            for step in steps {
                world.disturb();
                match world.random.u8(..8) {
                    0 => late.push(step),
                    chance => world.take(&step, chance == 1),
                }
            }
            world.disturb();
        }
        world.calm_down();
        let is_settled = (0..CALM_ROUNDS_MAX).any(|_| {
            let before = world.fleet.clone();
            let (was_finished, steps) = (world.situation().unfinished().is_none(), world.plan());
            steps.iter().for_each(|step| world.take(step, false));
            was_finished && steps.is_empty() && world.fleet == before
        });
        assert!(is_settled, "{:?}\n{:#?}", world.situation().unfinished(), world.fleet);
        world.expect_well_placed();
    }
}

impl World {
    fn new(seed: u64) -> World {
        let fleet = Fleet {
            version: 1,
            id: "fleet".into(),
            shards: 3,
            replicas: 3,
            rebuild_after: Duration::ZERO,
            settings: BTreeMap::new(),
            machines: Vec::new(),
            drained: Vec::new(),
        };
        let random = Rng::with_seed(seed);
        let mut world = World {
            fleet,
            hosts: Vec::new(),
            shards: Vec::new(),
            migration: None,
            epoch: 1,
            next_node_id: 2,
            named: 0,
            random,
        };
        (0..3).for_each(|_| world.add_host());
        world.run_machines();
        world.fleet.machines[0].seats.insert(0, Seat { offset: 0, is_leaving: false });
        world.hosts[0].disk.insert(0, ("first".into(), Some(1)));
        let replicas = [(1, world.fleet.machines[0].seat_id(0).unwrap())].into();
        world.shards.push(Shard { replicas, voters: [1].into(), has_slots: true });
        world
    }

    fn add_host(&mut self) {
        self.named += 1;
        let (id, zone) = (format!("m{}", self.named), format!("zone-{}", self.random.u8(..3)));
        let address = format!("{id}:6379").parse().unwrap();
        let described = Machine {
            name: id.clone(),
            id,
            address,
            zone,
            state: State::Active,
            seats: BTreeMap::new(),
        };
        self.hosts.push(Host { described, health: Health::Up, disk: BTreeMap::new() });
    }

    fn disturb(&mut self) {
        let index = self.random.usize(..self.hosts.len());
        let nodes: Vec<u64> =
            self.hosts[index].disk.values().filter_map(|(_, node)| *node).collect();
        let may_lose_disk =
            self.shards.iter().all(|shard| !shard.has_slots || self.has_data(shard, &nodes));
        match self.random.u8(..60) {
            0..3 => self.hosts[index].health = Health::Down,
            3 => self.hosts[index].health = Health::Gone,
            4..12 => self.hosts[index].health = Health::Up,
            12 if may_lose_disk && self.hosts.len() > 1 => drop(self.hosts.remove(index)),
            13 if may_lose_disk => {
                self.named += 1;
                self.hosts[index].described.id = format!("m{}", self.named);
                self.hosts[index].disk.clear();
            }
            14 | 15 if self.hosts.len() < 8 => self.add_host(),
            16 => {
                let drained = self
                    .fleet
                    .machines
                    .iter_mut()
                    .filter(|one| one.id == self.hosts[index].described.id);
                drained.for_each(|machine| machine.state = State::Draining);
            }
            17 => self.fleet.shards = self.random.u32(1..=5),
            18 => self.fleet.replicas = self.random.u32(1..=5),
            _ => {}
        }
    }

    /// Every machine that is left runs, and there are enough of them.
    fn calm_down(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.health = Health::Up);
        (0..self.fleet.replicas).for_each(|_| self.add_host());
    }

    /// What `ringfort start` does, and the nodes by themselves.
    fn run_machines(&mut self) {
        let has_meta_leader = self.shards.first().is_none_or(|shard| self.leader(shard).is_some());
        for host in self.hosts.iter_mut().filter(|host| host.health == Health::Up) {
            if has_meta_leader {
                self.fleet = self.fleet.with(&host.described).unwrap();
            }
            let seats = self
                .fleet
                .machine(&host.described.id)
                .map(|own| own.seats.clone())
                .unwrap_or_default();
            host.disk.retain(|shard, (_, node)| match node {
                Some(id) => self.shards.iter().any(|one| one.replicas.contains_key(id)),
                None => seats.contains_key(shard),
            });
            for shard in seats.into_keys() {
                self.named += 1;
                host.disk.entry(shard).or_insert((format!("v{}", self.named), None));
            }
        }
        let is_led =
            self.shards.iter().all(|shard| !shard.has_slots || self.leader(shard).is_some());
        if let Some(migration) =
            self.migration.take_if(|_| is_led && self.random.bool()).filter(|one| !one.cancelled)
        {
            self.shards.truncate(migration.shards as usize);
            let led = self.shards.iter().take_while(|shard| self.leader(shard).is_some()).count();
            self.shards[..led].iter_mut().for_each(|shard| shard.has_slots = true);
            self.epoch += 1;
        }
    }

    /// One round of the planner, which runs only beside the leader of shard 0.
    fn plan(&mut self) -> Vec<Step<SeatId>> {
        self.run_machines();
        if self.leader(&self.shards[0]).is_none() {
            return Vec::new();
        }
        let health = |machine: &Machine| {
            self.hosts
                .iter()
                .find(|host| host.described.id == machine.id)
                .map_or(Health::Gone, |host| host.health)
        };
        let situation = self.situation();
        let placed = self.fleet.placed(&situation, &health);
        if placed == self.fleet {
            return situation.steps().into_iter().map(|(_, step)| step).collect();
        }
        // A replica has the address of its seat.
        for (old, new) in
            self.fleet.machines.iter().filter_map(|old| Some((old, placed.machine(&old.id)?)))
        {
            for seat in self.shards.iter_mut().flat_map(|shard| shard.replicas.values_mut()) {
                if let Some(moved) =
                    new.seat_id(seat.0).filter(|_| old.seat_id(seat.0).as_ref() == Some(seat))
                {
                    *seat = moved;
                }
            }
        }
        self.fleet = placed;
        Vec::new()
    }

    /// The index of the running host that has a seat.
    fn host_at(&self, seat: &SeatId) -> Option<usize> {
        let has_seat = |host: &Host| {
            self.fleet
                .machine(&host.described.id)
                .is_some_and(|own| own.seat_id(seat.0).as_ref() == Some(seat))
        };
        self.hosts.iter().position(|host| host.health == Health::Up && has_seat(host))
    }

    fn runs(&self, node: u64) -> bool {
        let mut running = self.hosts.iter().filter(|host| host.health == Health::Up);
        running.any(|host| host.disk.values().any(|(_, id)| *id == Some(node)))
    }

    fn leader(&self, shard: &Shard) -> Option<u64> {
        let running: Vec<u64> = shard.voters.iter().copied().filter(|id| self.runs(*id)).collect();
        (running.len() * 2 > shard.voters.len()).then(|| running[0])
    }

    /// Whether a majority of the voters is on disks, without these nodes.
    fn has_data(&self, shard: &Shard, without: &[u64]) -> bool {
        let stored =
            self.hosts.iter().flat_map(|host| host.disk.values()).filter_map(|(_, node)| *node);
        stored.filter(|id| shard.voters.contains(id) && !without.contains(id)).count() * 2
            > shard.voters.len()
    }

    fn situation(&self) -> Situation<SeatId> {
        let shards = self.shards.iter().map(|shard| plan::Shard {
            replicas: shard
                .replicas
                .iter()
                .map(|(id, seat)| plan::Replica {
                    id: *id,
                    seat: Some(seat.clone()),
                    is_announced: true,
                })
                .collect(),
            leader: self.leader(shard),
            voters: self.leader(shard).map(|_| shard.voters.clone()).unwrap_or_default(),
            has_slots: shard.has_slots,
        });
        let cluster = Cluster {
            epoch: self.epoch,
            next_node_id: self.next_node_id,
            shards: shards.collect(),
            migration: self.migration,
            is_balanced: self.shards.iter().all(|shard| shard.has_slots),
            better_weights: None,
        };
        self.fleet.situation(cluster, |seat| {
            match self.host_at(seat).and_then(|host| self.hosts[host].disk.get(&seat.0)) {
                None => Occupant::Silent,
                Some((volume, None)) => Occupant::Empty(volume.clone()),
                Some((_, Some(id))) => {
                    let is_ready = self
                        .shards
                        .get(seat.0 as usize)
                        .is_some_and(|shard| self.leader(shard).is_some());
                    Occupant::Node { id: *id, is_ready }
                }
            }
        })
    }

    /// Refuses what the real cluster refuses.
    fn take(&mut self, step: &Step<SeatId>, is_half: bool) {
        if self.leader(&self.shards[0]).is_none() {
            return;
        }
        let of = |world: &World, id| {
            world.shards.iter().position(|shard| shard.replicas.contains_key(id))
        };
        let is_taken = |seat: &SeatId| {
            self.shards
                .iter()
                .flat_map(|shard| shard.replicas.values())
                .any(|other| other.1 == seat.1)
        };
        match step {
            Step::Form { seat, volume, id } => {
                let is_next = seat.0 as usize == self.shards.len()
                    && *id == self.next_node_id
                    && self.migration.is_none();
                if is_next && !is_taken(seat) && self.assign(seat, volume, *id) {
                    self.shards.push(Shard {
                        replicas: [(*id, seat.clone())].into(),
                        voters: [*id].into(),
                        has_slots: false,
                    });
                    self.next_node_id += 1;
                }
            }
            Step::Reserve { seat, volume }
                if !is_taken(seat) && (seat.0 as usize) < self.shards.len() =>
            {
                self.shards[seat.0 as usize].replicas.insert(self.next_node_id, seat.clone());
                let _ = !is_half && self.assign(seat, volume, self.next_node_id);
                self.next_node_id += 1;
            }
            Step::Change(Change::Add(id)) => {
                if let Some(shard) = of(self, id)
                    .filter(|shard| self.runs(*id) && self.leader(&self.shards[*shard]).is_some())
                {
                    self.shards[shard].voters.insert(*id);
                }
            }
            Step::Change(Change::Remove(id)) => {
                of(self, id).into_iter().for_each(|shard| self.remove(shard, *id, is_half))
            }
            Step::Change(Change::Scale { shards, epoch, .. })
                if *epoch == self.epoch && self.migration.is_none() =>
            {
                self.migration = Some(Migration { shards: *shards, cancelled: false });
            }
            Step::Change(Change::CancelScale) => {
                self.migration.iter_mut().for_each(|one| one.cancelled = true)
            }
            Step::Reserve { .. } | Step::Change(Change::Scale { .. }) => return,
        }
        self.epoch += 1;
        assert!(
            self.shards.iter().all(|shard| !shard.has_slots || self.has_data(shard, &[])),
            "{step:?} lost data"
        );
    }

    fn assign(&mut self, seat: &SeatId, volume: &str, id: u64) -> bool {
        let there = self.host_at(seat).and_then(|host| self.hosts[host].disk.get_mut(&seat.0));
        there
            .filter(|(name, node)| name == volume && node.is_none())
            .map(|(_, node)| *node = Some(id))
            .is_some()
    }

    /// Raft needs a majority of the voters before and after.
    fn remove(&mut self, shard: usize, id: u64, is_half: bool) {
        let voters = &self.shards[shard].voters - &[id].into();
        let after = Shard { voters, ..Shard::default() };
        if self.leader(&self.shards[shard]).and(self.leader(&after)).is_some() {
            self.shards[shard].voters = after.voters;
            self.shards[shard].replicas.retain(|other, _| is_half || *other != id);
        }
    }

    fn expect_well_placed(&self) {
        let exists =
            |machine: &&Machine| self.hosts.iter().any(|host| host.described.id == machine.id);
        assert!(
            self.fleet.machines.iter().all(|machine| machine.state == State::Active),
            "{:#?}",
            self.fleet
        );
        let machines: Vec<&Machine> = self.fleet.machines.iter().filter(exists).collect();
        let zones =
            |of: &[&Machine]| of.iter().map(|machine| &machine.zone).collect::<BTreeSet<_>>().len();
        assert_eq!(self.shards.len(), self.fleet.shards as usize);
        for (number, shard) in (0..).zip(&self.shards) {
            let holders: Vec<&Machine> =
                machines.iter().copied().filter(|one| one.seats.contains_key(&number)).collect();
            let wanted = self.fleet.replicas as usize;
            assert_eq!(
                [holders.len(), shard.voters.len(), shard.replicas.len()],
                [wanted; 3],
                "{:#?}",
                self.fleet
            );
            assert_eq!(
                zones(&holders),
                zones(&machines).min(wanted),
                "shard {number}: {:#?}",
                self.fleet
            );
        }
    }
}
