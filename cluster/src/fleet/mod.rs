//! The machines of a cluster that `ringfort start` runs, the seats on them, and the wanted size. Decision 0041.
//!
//! The fleet is part of the topology. Each machine runs a node on each of its seats, `placement` decides where the
//! seats are, and [`crate::plan`] gets replicas onto them.
//!
//! Invariant: a machine has at most one seat for a shard, and no two seats have the same address.

mod birth;
mod observe;
mod placement;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::observe::{Breakdown, Observation};
pub use self::placement::Health;
use crate::Address;
use crate::plan::{self, Cluster, Occupant, Situation};

/// Most machines of a cluster. The planner asks each of them every few seconds.
pub const MACHINES_MAX: usize = 256;

/// Up to this many machines, each stays connected to all others.
const ALL_CLOSE_MAX: usize = 16;

/// The shard of a *gateway*: the node that serves a machine's clients while it has no replica. No topology lists it.
pub const GATEWAY_SHARD: u32 = u32::MAX - 1;

/// The ids of gateways begin here. Those of a fleet's replicas count up from 1.
const GATEWAY_ID_MIN: u64 = 1 << 48;

/// See the module's documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fleet {
    /// Increases with every change.
    pub version: u64,
    /// Random. Clusters with the same certificates have the same name, but not the same fleet.
    pub id: String,
    /// The wanted number of shards.
    pub shards: u32,
    /// The wanted number of replicas of each.
    pub replicas: u32,
    /// How long a machine may be dead before its replicas are rebuilt elsewhere.
    pub rebuild_after: Duration,
    /// Every node starts with these.
    pub settings: BTreeMap<String, String>,
    /// In the order in which they have joined.
    pub machines: Vec<Machine>,
    /// The ids of the machines that were drained last. They do not join again.
    pub drained: Vec<String>,
}

/// A `ringfort start` with its data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// Random, and stored in its data folder.
    pub id: String,
    /// What its operating system calls it.
    pub name: String,
    /// Its first address for clients. The other ports follow from it.
    pub address: Address,
    /// Empty: it shares its zone with no other.
    pub zone: String,
    /// Whether it stays.
    pub state: State,
    /// By shard.
    pub seats: BTreeMap<u32, Seat>,
}

/// Whether a machine stays in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It does.
    Active,
    /// It leaves when others have its replicas.
    Draining,
    /// A machine with another data folder has its address now, and takes over its seats.
    Replaced,
}

/// A machine's place for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The distance of its ports from the machine's first ones.
    pub offset: u16,
    /// Its replica is to be removed.
    pub is_leaving: bool,
}

/// Names a seat by its shard and its address for clients, as the topology has them.
pub type SeatId = (u32, Address);

impl Machine {
    /// `up`, `down`, `draining` or `replaced`.
    pub fn state_in_words(&self, is_alive: bool) -> &'static str {
        match self.state {
            State::Active if is_alive => "up",
            State::Active => "down",
            State::Draining => "draining",
            State::Replaced => "replaced",
        }
    }

    /// The node id of its gateway.
    pub fn gateway_id(&self) -> u64 {
        let digits = self.id.chars().filter_map(|letter| letter.to_digit(16));
        GATEWAY_ID_MIN + digits.fold(0, |id, digit| (id * 16 + u64::from(digit)) % GATEWAY_ID_MIN)
    }

    /// Its seats.
    pub fn seat_ids(&self) -> impl Iterator<Item = (SeatId, Seat)> {
        self.seats.iter().map(|(shard, seat)| ((*shard, self.address.higher(seat.offset)), *seat))
    }

    /// Its seat for a shard.
    pub fn seat_id(&self, shard: u32) -> Option<SeatId> {
        Some((shard, self.address.higher(self.seats.get(&shard)?.offset)))
    }
}

impl Fleet {
    /// The machine with this id.
    pub fn machine(&self, id: &str) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.id == id)
    }

    /// Whether a node of this cluster is a machine's gateway.
    pub fn is_gateway(&self, node: u64) -> bool {
        node >= GATEWAY_ID_MIN
    }

    /// Whether two machines stay connected while nothing happens. In a large fleet, they need a common shard for that,
    /// or one needs shard 0.
    pub fn are_close(&self, one: &Machine, other: &Machine) -> bool {
        self.machines.len() <= ALL_CLOSE_MAX
            || other.seats.contains_key(&0)
            || one.seats.keys().any(|shard| *shard == 0 || other.seats.contains_key(shard))
    }

    /// The machines that stay.
    pub fn active(&self) -> impl Iterator<Item = &Machine> + Clone {
        self.machines.iter().filter(|machine| machine.state == State::Active)
    }

    /// The fleet with a machine as it describes itself now; `None`: it has no room for it. A machine that was drained
    /// changes nothing.
    pub fn with(&self, own: &Machine) -> Option<Fleet> {
        let mut next = self.clone();
        if self.drained.contains(&own.id) {
            return Some(next);
        }
        for other in next.machines.iter_mut().filter(|other| other.id != own.id) {
            if other.address == own.address && other.state == State::Active {
                other.state = State::Replaced;
            }
        }
        match next.machines.iter_mut().find(|known| known.id == own.id) {
            Some(known) => {
                let state =
                    if known.state == State::Draining { State::Draining } else { State::Active };
                *known = Machine { state, seats: std::mem::take(&mut known.seats), ..own.clone() };
            }
            None if self.machines.len() >= MACHINES_MAX => return None,
            None => next.machines.push(own.clone()),
        }
        next.free_ports_of_others(&own.id);
        Some(next)
    }

    /// A machine that takes the address of another one moves its seats to ports that the other does not have.
    fn free_ports_of_others(&mut self, id: &str) {
        let index =
            self.machines.iter().position(|machine| machine.id == id).expect("it was added");
        let (own, others) =
            (&self.machines[index], self.machines.iter().filter(|other| other.id != id));
        let taken: BTreeSet<Address> =
            others.flat_map(Machine::seat_ids).map(|((_, at), _)| at).collect();
        let clashing = own.seat_ids().filter(|((_, at), _)| taken.contains(at));
        for shard in clashing.map(|((shard, _), _)| shard).collect::<Vec<u32>>() {
            let offset = self.free_offset(index, &BTreeSet::new());
            self.machines[index].seats.entry(shard).and_modify(|seat| seat.offset = offset);
        }
    }

    /// The lowest offset on a machine whose address no seat has, and that is not among `taken`.
    fn free_offset(&self, index: usize, taken: &BTreeSet<Address>) -> u16 {
        let seats = self.machines.iter().flat_map(Machine::seat_ids);
        let seats: BTreeSet<Address> = seats.map(|((_, address), _)| address).collect();
        let first = &self.machines[index].address;
        let is_free = |at: Address| !seats.contains(&at) && !taken.contains(&at);
        (0..u16::MAX)
            .find(|offset| is_free(first.higher(*offset)))
            .expect("there are fewer seats than ports")
    }

    /// The seats that have another address in `next`, with that address.
    pub(crate) fn addresses_moved_by(&self, next: &Fleet) -> BTreeMap<SeatId, Address> {
        let both = self.machines.iter().filter_map(|old| Some((old, next.machine(&old.id)?)));
        let seats = both.flat_map(|(old, new)| {
            old.seat_ids().filter_map(|(seat, _)| Some((seat.clone(), new.seat_id(seat.0)?.1)))
        });
        seats.filter(|((_, old), new)| old != new).collect()
    }

    /// What the planner needs. `occupant` tells what has answered on a seat.
    pub fn situation(
        &self,
        cluster: Cluster<SeatId>,
        occupant: impl Fn(&SeatId) -> Occupant,
    ) -> Situation<SeatId> {
        let seat = |id: SeatId, is_wanted: bool| {
            let occupant = match occupant(&id) {
                Occupant::Silent if !is_wanted => Occupant::Lost,
                occupant => occupant,
            };
            (id.clone(), plan::Seat { shard: id.0, is_wanted, occupant })
        };
        // A replica without a seat was reserved by an outdated plan.
        let replicas = cluster.shards.iter().flat_map(|shard| &shard.replicas);
        let mut seats: BTreeMap<_, _> =
            replicas.filter_map(|replica| Some(seat(replica.seat.clone()?, false))).collect();
        for machine in &self.machines {
            let stays = machine.state != State::Replaced;
            seats
                .extend(machine.seat_ids().map(|(id, place)| seat(id, stays && !place.is_leaving)));
        }
        Situation { shards: self.shards, replicas: self.replicas, seats, cluster }
    }
}
