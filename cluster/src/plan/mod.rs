//! Plans the next changes of a cluster's members and shards: a pure function of what is wanted and what is observed.
//! `ringfort start`, `ringfort up` and the operator all use it. Decision 0041.
//!
//! A *seat* is a place for a replica of one shard: a pod, a port of a machine, a folder of `up`. The caller decides
//! which seats are wanted, and runs a process on each. The plan gets replicas onto the wanted seats, and off the
//! others.
//!
//! Level-triggered: no step depends on an earlier one, and a step that was executed twice or in part only leaves
//! another state to plan from. The steps of one plan may run concurrently: each shard gets at most one that changes its
//! group.
//!
//! Invariants: an empty volume gets a new node id. A voter leaves only if the others are a quorum without it.

mod members;
mod observe;
mod shards;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use self::observe::{assignment, is_spread, owned_slots, weighted};

/// What is wanted, and what is observed. `S` names seats.
#[derive(Clone, Debug)]
pub struct Situation<S> {
    /// The wanted number of shards.
    pub shards: u32,
    /// The wanted number of replicas of each.
    pub replicas: u32,
    /// The wanted seats, and those that still have a replica. Lower ones are filled first.
    pub seats: BTreeMap<S, Seat>,
    /// What the nodes report.
    pub cluster: Cluster<S>,
}

/// A place for a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The shard.
    pub shard: u32,
    /// Whether a replica is to be here.
    pub is_wanted: bool,
    /// What runs here.
    pub occupant: Occupant,
}

/// What runs on a seat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// Nothing answers now.
    Silent,
    /// Nothing answers, and nobody waits for it.
    Lost,
    /// A node that waits for an assignment, with this empty volume.
    Empty(String),
    /// A node with an id.
    Node {
        /// Its id.
        id: u64,
        /// It serves linearizable requests.
        is_ready: bool,
    },
}

/// The topology, with the state of the shards' groups.
#[derive(Clone, Debug)]
pub struct Cluster<S> {
    /// The topology's epoch.
    pub epoch: u64,
    /// No node has ever had this id, or a higher one.
    pub next_node_id: u64,
    /// By number.
    pub shards: Vec<Shard<S>>,
    /// The migration in progress.
    pub migration: Option<Migration>,
    /// Every slot is owned by the shard that the ring assigns it to.
    pub is_balanced: bool,
    /// Weights with which the shards are to be balanced by load.
    pub better_weights: Option<Vec<u32>>,
}

/// A shard.
#[derive(Clone, Debug)]
pub struct Shard<S> {
    /// Its replicas in the topology.
    pub replicas: Vec<Replica<S>>,
    /// The leader, if it answers.
    pub leader: Option<u64>,
    /// See [`crate::survey::voters`].
    pub voters: BTreeSet<u64>,
    /// Whether it owns any slot.
    pub has_slots: bool,
}

/// A replica in the topology.
#[derive(Clone, Debug)]
pub struct Replica<S> {
    /// Its node id.
    pub id: u64,
    /// `None`: it is none of the caller's, and stays.
    pub seat: Option<S>,
    /// Whether all clients are given its right address.
    pub is_announced: bool,
}

/// A migration of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migration {
    /// Only the first `shards` shards keep slots.
    pub shards: u32,
    /// Slots that have not moved yet stay.
    pub cancelled: bool,
}

/// An action that brings the cluster closer to what is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<S> {
    /// Let the empty node on a seat form a new shard, as its only replica at first.
    Form {
        /// The seat.
        seat: S,
        /// Its empty volume.
        volume: String,
        /// Its node id: the next free one.
        id: u64,
    },
    /// Reserve a new node id in a shard, and assign it to the empty node on a seat.
    Reserve {
        /// The seat.
        seat: S,
        /// Its empty volume.
        volume: String,
    },
    /// Ask any node for a change.
    Change(Change),
}

/// A change that any node carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Add a reserved replica to its Raft groups, as a voter in the end.
    Add(u64),
    /// Remove a replica from its Raft groups and from the topology.
    Remove(u64),
    /// Start moving slots until the first `shards` shards own all of them.
    Scale {
        /// Number of shards.
        shards: u32,
        /// Their new weights; none: they keep theirs.
        weights: Vec<u32>,
        /// The epoch of the topology that this was planned from.
        epoch: u64,
    },
    /// Cancel the migration: slots that have not moved yet stay.
    CancelScale,
}

impl Change {
    /// The node that should not be the one to carry it out.
    pub fn leaving_node(&self) -> Option<u64> {
        if let Change::Remove(id) = self { Some(*id) } else { None }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add(id) => write!(f, "adding node {id} to its shard"),
            Change::Remove(id) => write!(f, "removing node {id} from its shard"),
            Change::Scale { shards, .. } => {
                write!(f, "moving slots until {shards} shards own all of them")
            }
            Change::CancelScale => f.write_str("cancelling the migration"),
        }
    }
}

impl<S: Clone + Ord> Situation<S> {
    /// The steps that can be taken now, each with the shard that it changes; `None`: the number of shards.
    pub fn steps(&self) -> Vec<(Option<u32>, Step<S>)> {
        let shards = 0..self.cluster.shards.len() as u32;
        let members = shards.filter_map(|shard| Some((Some(shard), self.member_step(shard)?)));
        members.chain(self.shard_step().map(|step| (None, step))).collect()
    }

    /// What the cluster lacks to be as wanted, in a few words; `None`: nothing.
    pub fn unfinished(&self) -> Option<String> {
        let known = self.cluster.shards.len() as u32;
        for (number, shard) in (0..self.shards).zip(&self.cluster.shards) {
            let serves = |one: &&Replica<S>| self.is_wanted(one) && self.serves(shard, one);
            let (serving, wanted) = (shard.replicas.iter().filter(serves).count(), self.replicas);
            if shard.leader.is_none() {
                return Some(format!("shard {number} has no leader"));
            } else if serving < wanted as usize
                && shard.replicas.iter().any(|one| self.is_surplus(one) && self.serves(shard, one))
            {
                return Some(format!("a replica of shard {number} is moving"));
            } else if serving < wanted as usize {
                return Some(format!("shard {number} has {serving} of {wanted} replicas ready"));
            } else if let Some(surplus) = shard.replicas.iter().find(|one| self.is_surplus(one)) {
                return Some(format!("node {} is leaving shard {number}", surplus.id));
            }
        }
        if known < self.shards {
            return Some(format!("shard {known} is being formed"));
        }
        let moves = self.cluster.migration.is_some() || !self.cluster.is_balanced;
        (moves || known > self.shards).then(|| "slots are moving".into())
    }

    fn seat(&self, replica: &Replica<S>) -> Option<&Seat> {
        self.seats.get(replica.seat.as_ref()?)
    }

    fn is_wanted(&self, replica: &Replica<S>) -> bool {
        self.seat(replica).is_some_and(|seat| seat.is_wanted)
    }

    fn is_surplus(&self, replica: &Replica<S>) -> bool {
        self.seat(replica).is_some_and(|seat| !seat.is_wanted)
    }

    /// Whether the replica will not return: its seat has another node now, or nobody waits for it.
    fn is_lost(&self, replica: &Replica<S>) -> bool {
        self.seat(replica).is_some_and(|seat| match seat.occupant {
            Occupant::Silent => false,
            Occupant::Lost | Occupant::Empty(_) => true,
            Occupant::Node { id, .. } => id != replica.id,
        })
    }

    /// Whether it is a voter and ready.
    fn serves(&self, shard: &Shard<S>, replica: &Replica<S>) -> bool {
        let ready = Occupant::Node { id: replica.id, is_ready: true };
        shard.voters.contains(&replica.id)
            && self.seat(replica).is_some_and(|seat| seat.occupant == ready)
    }

    fn wanted_seats(&self, shard: u32) -> impl Iterator<Item = (&S, &Seat)> + Clone {
        self.seats.iter().filter(move |(_, seat)| seat.shard == shard && seat.is_wanted)
    }
}
