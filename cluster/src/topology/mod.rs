//! The cluster's topology: shards, their replicas with addresses, the owner of each slot, the users,
//! and the settings that all nodes share.
//!
//! Invariants: shards are sorted by id, each node belongs to one shard, and every slot has an
//! owner. A topology is immutable: a [`Change`] creates a new one with a higher epoch. While no
//! slots are moving and no migration was cancelled, the owners are those of the ring.
//!
//! Leaves out: a shard's leader, which only its Raft group knows. The topology tells clients where
//! to go; whether a node may serve a slot is decided by its group's own state.

mod change;
mod plan;
mod recovery;
mod settings;
mod users;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::fleet::Fleet;
use crate::ring::{SLOTS, SlotMap, SlotMove, SlotRange, Weighted};
use crate::{Address, HTTP_PORT_OFFSET, PEER_PORT_OFFSET};

pub use self::change::{Change, Refused, SHARDS_MAX};
pub use self::plan::{MOVE_SLOTS_MAX, Migration, Move, MoveState};
pub use self::recovery::Recovery;
pub use self::settings::{SharedSettings, Values};
pub use self::users::{USERS_BYTES_MAX, UserList, UserRecord};
pub use self::wire::Malformed;

/// The name of the founder's version among the settings, where version 0.3.0 keeps it without knowing it.
const FOUNDED_BY: &str = "founded-by";

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
pub struct Topology {
    cluster_id: String,
    epoch: u64,
    shards: Vec<Shard>,
    slots: SlotMap,
    /// By index in `shards`.
    ranges: Vec<Vec<SlotRange>>,
    migration: Option<Migration>,
    /// Higher than every node id that was ever used.
    next_node_id: u64,
    /// Higher than every migration number that was ever used.
    next_migration: u64,
    users: UserList,
    settings: SharedSettings,
    databases: u8,
    /// By node id: the address for clients outside.
    announced: BTreeMap<u64, Address>,
    fleet: Option<Fleet>,
    given_up: BTreeSet<u64>,
}

/// The network that a client connects from; decides which addresses it is redirected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// It can reach the nodes' own addresses.
    Inside,
    /// It can reach only the announced addresses.
    Outside,
}

/// A set of slots with their data, replicated by one Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The number of the shard and of its Raft group.
    pub id: u32,
    /// Its share of the slots, relative to other shards.
    pub weight: u32,
    /// Its replicas.
    pub replicas: Vec<Replica>,
}

/// A node with its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its id, unique in the cluster.
    pub node_id: u64,
    /// The address for clients.
    pub client: Address,
    /// The address for other nodes.
    pub peer: Address,
    /// The address of its HTTP server.
    pub http: Address,
}

impl Replica {
    /// A node whose other ports are at the usual distances from its port for clients.
    pub fn with_usual_ports(node_id: u64, client: Address) -> Replica {
        let (peer, http) = (client.higher(PEER_PORT_OFFSET), client.higher(HTTP_PORT_OFFSET));
        Replica { node_id, client, peer, http }
    }

    /// As the admin protocol has it.
    pub fn to_status(&self) -> crate::admin::proto::Replica {
        crate::admin::proto::Replica {
            node_id: self.node_id,
            client: self.client.to_string(),
            peer: self.peer.to_string(),
            http: self.http.to_string(),
        }
    }

    /// Reads what the admin protocol has.
    pub fn of_status(replica: &crate::admin::proto::Replica) -> Result<Replica, crate::BadAddress> {
        Ok(Replica {
            node_id: replica.node_id,
            client: replica.client.parse()?,
            peer: replica.peer.parse()?,
            http: replica.http.parse()?,
        })
    }
}

/// Why shards do not form a valid topology.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTopology {
    /// There is no shard.
    #[error("there is no shard")]
    Empty,
    /// A shard has no replica.
    #[error("shard {0} has no replica")]
    NoReplica(u32),
    /// A weight is out of range.
    #[error("shard {0} has a weight out of range")]
    Weight(u32),
    /// Two shards have the same number.
    #[error("shard {0} is there twice")]
    ShardTwice(u32),
    /// Two replicas have the same node id.
    #[error("node {0} is there twice")]
    NodeTwice(u64),
    /// A slot's owner does not exist.
    #[error("slot {0} belongs to shard {1}, which does not exist")]
    Owner(u16, u32),
}

impl Topology {
    /// The topology of these shards, which may be in any order; the ring assigns the slots.
    pub fn new(
        cluster_id: impl Into<String>,
        epoch: u64,
        shards: Vec<Shard>,
    ) -> Result<Topology, BadTopology> {
        let mut shards = shards;
        shards.sort_by_key(|shard| shard.id);
        check(&shards)?;
        let slots = ring(&shards);
        let ids = shards.iter().flat_map(|shard| &shard.replicas).map(|replica| replica.node_id);
        let next_node_id = ids.max().unwrap_or(0) + 1;
        Topology {
            cluster_id: cluster_id.into(),
            epoch,
            shards,
            slots,
            ranges: Vec::new(),
            migration: None,
            next_node_id,
            next_migration: 1,
            users: UserList::default(),
            settings: SharedSettings::default(),
            databases: 1,
            announced: BTreeMap::new(),
            fleet: None,
            given_up: BTreeSet::new(),
        }
        .checked()
    }

    /// The first topology of a fleet, with what its only node had before.
    #[must_use]
    pub fn for_fleet(
        self,
        fleet: Fleet,
        users: &UserList,
        values: Values,
        databases: u8,
    ) -> Topology {
        // With version 0, each node would use the users of its own configuration.
        let users = UserList { version: users.version.max(1), ..users.clone() };
        let settings = SharedSettings { version: 1, values, files: BTreeMap::new() };
        Topology { fleet: Some(fleet), users, settings, databases, ..self }
    }

    /// Checks the invariants and computes the shards' ranges.
    fn checked(mut self) -> Result<Topology, BadTopology> {
        check(&self.shards)?;
        let ids: BTreeSet<u64> = self.replicas().map(|(_, replica)| replica.node_id).collect();
        self.announced.retain(|node_id, _| ids.contains(node_id));
        // A node that is about to join has an id that is still free.
        self.settings
            .files
            .retain(|node_id, _| ids.contains(node_id) || *node_id >= self.next_node_id);
        self.ranges = vec![Vec::new(); self.shards.len()];
        for range in self.slots.ranges() {
            let owner = self.index(range.shard);
            let owner = owner.ok_or(BadTopology::Owner(range.first, range.shard))?;
            self.ranges[owner].push(range);
        }
        Ok(self)
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Increases with every change.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// All shards, sorted by id.
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// The shard with this number.
    pub fn shard(&self, id: u32) -> Option<&Shard> {
        self.index(id).map(|index| &self.shards[index])
    }

    /// All replicas with their shards, sorted by shard.
    pub fn replicas(&self) -> impl Iterator<Item = (&Shard, &Replica)> {
        self.shards.iter().flat_map(|shard| shard.replicas.iter().map(move |node| (shard, node)))
    }

    /// The replica with this node id, and its shard.
    pub fn replica(&self, node_id: u64) -> Option<(&Shard, &Replica)> {
        self.replicas().find(|(_, replica)| replica.node_id == node_id)
    }

    /// The replica with this 40-digit name, and its shard.
    pub fn replica_named(&self, name: &str) -> Option<(&Shard, &Replica)> {
        self.replicas().find(|(_, replica)| self.node_name(replica.node_id) == name)
    }

    /// The owner of every slot.
    pub fn slots(&self) -> &SlotMap {
        &self.slots
    }

    /// The number of the shard that owns `slot`.
    pub fn owner(&self, slot: u16) -> u32 {
        self.slots.owner(slot)
    }

    /// The slots that would move if the first `shards` shards were to own all of them, with these weights if there
    /// are any; empty if there are fewer shards.
    pub fn moves_to(&self, shards: u32, weights: &[u32]) -> Vec<SlotMove> {
        let Some(kept @ [_, ..]) = self.shards.get(..shards as usize) else { return Vec::new() };
        let mut kept = kept.to_vec();
        kept.iter_mut().zip(weights).for_each(|(shard, weight)| shard.weight = *weight);
        self.slots.moves(&ring(&kept))
    }

    /// The slots of a shard in order; empty if the shard does not exist.
    pub fn ranges(&self, shard: u32) -> &[SlotRange] {
        self.index(shard).map_or(&[], |index| &self.ranges[index])
    }

    /// The migration in progress.
    pub fn migration(&self) -> Option<&Migration> {
        self.migration.as_ref()
    }

    /// Migrations up to this number are over: all their moves are resolved.
    pub fn migrations_over(&self) -> u64 {
        self.migration.as_ref().map_or(self.next_migration, |migration| migration.id) - 1
    }

    /// The users and their ACL rules.
    pub fn users(&self) -> &UserList {
        &self.users
    }

    /// The settings that belong to the cluster.
    pub fn settings(&self) -> &SharedSettings {
        &self.settings
    }

    /// Notes in the first topology of a single Redis which version forms it.
    pub fn note_founder(&mut self) {
        self.settings.values.insert(FOUNDED_BY.into(), env!("CARGO_PKG_VERSION").as_bytes().into());
    }

    /// Whether the cluster was formed as a single Redis by version 0.4.0 or later, which has stricter defaults.
    pub fn has_noted_founder(&self) -> bool {
        self.settings.values.contains_key(FOUNDED_BY)
    }

    /// The machines, if `ringfort start` runs the nodes.
    pub fn fleet(&self) -> Option<&Fleet> {
        self.fleet.as_ref()
    }

    /// The nodes that a recovery has given up. They may return with another history, so nobody listens to them.
    pub fn given_up(&self) -> &BTreeSet<u64> {
        &self.given_up
    }

    /// Whether the node was in the cluster and is no longer. A node that has yet to join has an id that was never
    /// assigned.
    pub fn has_removed(&self, node_id: u64) -> bool {
        node_id < self.next_node_id && self.replica(node_id).is_none()
    }

    /// Whether another topology has the same nodes, machines, users and settings.
    pub fn differs_only_in_slots(&self, other: &Topology) -> bool {
        (self.shards(), self.fleet(), self.users(), self.settings())
            == (other.shards(), other.fleet(), other.users(), other.settings())
    }

    /// How many databases clients can use.
    pub fn databases(&self) -> u8 {
        self.databases
    }

    /// The shard that owns all slots and is not about to give any away, if there is one.
    pub fn sole_owner(&self) -> Option<u32> {
        let owner = self.owner(0);
        let owns_all = matches!(self.ranges(owner), [only] if only.last == SLOTS - 1);
        (owns_all && self.migration.is_none()).then_some(owner)
    }

    /// The next free node id. Ids are never reused, so a lost disk cannot return under the id of a
    /// newer node.
    pub fn next_node_id(&self) -> u64 {
        self.next_node_id
    }

    /// The address to redirect a client to for a shard: its leader's or, while none is known, its
    /// first replica's, which will know the new leader early. `None`: the shard does not exist, or
    /// the client cannot reach it.
    pub fn client_address(&self, shard: u32, leader: Option<u64>, side: Side) -> Option<&Address> {
        let replicas = &self.shard(shard)?.replicas;
        let leads = replicas.iter().find(|replica| Some(replica.node_id) == leader);
        self.address(leads.or(replicas.first())?, side)
    }

    /// The address of a node for clients of that side, if they can reach it.
    pub fn address<'a>(&'a self, replica: &'a Replica, side: Side) -> Option<&'a Address> {
        match side {
            Side::Inside => Some(&replica.client),
            Side::Outside => self.announced.get(&replica.node_id),
        }
    }

    /// The nodes that clients outside can reach, with their addresses.
    pub fn announced(&self) -> impl Iterator<Item = (u64, &Address)> {
        self.announced.iter().map(|(node_id, address)| (*node_id, address))
    }

    /// A node's name in CLUSTER NODES: 40 hexadecimal digits, the same on every node.
    pub fn node_name(&self, node_id: u64) -> String {
        name(&[self.cluster_id.as_bytes(), b"node", &node_id.to_le_bytes()])
    }

    /// A shard's name in CLUSTER SHARDS and INFO's `master_replid`: 40 hexadecimal digits.
    pub fn shard_name(&self, shard: u32) -> String {
        name(&[self.cluster_id.as_bytes(), b"shard", &shard.to_le_bytes()])
    }

    fn index(&self, shard: u32) -> Option<usize> {
        self.shards.binary_search_by_key(&shard, |shard| shard.id).ok()
    }
}

impl fmt::Display for SlotRange {
    /// The format of CLUSTER NODES: `0-5460`, or `7` for a single slot.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

/// Ranges separated by spaces, as at the end of a line of CLUSTER NODES.
pub fn join_ranges(ranges: &[SlotRange]) -> String {
    ranges.iter().map(SlotRange::to_string).collect::<Vec<_>>().join(" ")
}

/// The ring's slot map for these shards.
fn ring(shards: &[Shard]) -> SlotMap {
    let weighted: Vec<_> =
        shards.iter().map(|shard| Weighted { shard: shard.id, weight: shard.weight }).collect();
    SlotMap::new(&weighted)
}

fn check(shards: &[Shard]) -> Result<(), BadTopology> {
    if shards.is_empty() {
        return Err(BadTopology::Empty);
    }
    if let Some(two) = shards.windows(2).find(|two| two[0].id == two[1].id) {
        return Err(BadTopology::ShardTwice(two[0].id));
    }
    let mut nodes = BTreeSet::new();
    for shard in shards {
        if shard.replicas.is_empty() {
            return Err(BadTopology::NoReplica(shard.id));
        }
        if !(1..=crate::ring::WEIGHT_MAX).contains(&shard.weight) {
            return Err(BadTopology::Weight(shard.id));
        }
        if let Some(twice) = shard.replicas.iter().find(|replica| !nodes.insert(replica.node_id)) {
            return Err(BadTopology::NodeTwice(twice.node_id));
        }
    }
    Ok(())
}

/// Hashes the parts to 160 bits, as 40 hexadecimal digits. Names only have to differ, not to resist
/// attacks, so three 64-bit FNV-1a hashes with different seeds and a final mix are enough.
fn name(parts: &[&[u8]]) -> String {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let hash = |start: u64| {
        let mut hash = crate::ring::mix(start);
        for part in parts {
            // Hash the length first, so that different splits into parts differ.
            for byte in (part.len() as u64).to_le_bytes().iter().chain(*part) {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
            }
        }
        crate::ring::mix(hash)
    };
    let mut digits = format!("{:016x}{:016x}{:016x}", hash(1), hash(2), hash(3));
    digits.truncate(40);
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node_id: u64) -> Replica {
        let address = |port: u64| format!("10.0.0.{node_id}:{port}").parse().unwrap();
        Replica { node_id, client: address(7000), peer: address(17000), http: address(27000) }
    }

    fn shard(id: u32, nodes: &[u64]) -> Shard {
        Shard { id, weight: 1, replicas: nodes.iter().map(|node| replica(*node)).collect() }
    }

    fn three() -> Topology {
        let shards = vec![shard(2, &[7, 8, 9]), shard(0, &[1, 2, 3]), shard(1, &[4, 5, 6])];
        Topology::new("c1", 5, shards).unwrap()
    }

    #[test]
    fn lookups_find_shards_replicas_and_slots() {
        let topology = three();
        assert_eq!((topology.cluster_id(), topology.epoch()), ("c1", 5));
        assert_eq!(topology.shards().iter().map(|s| s.id).collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(topology.shard(1).unwrap().replicas[0].node_id, 4);
        assert!(topology.shard(3).is_none() && topology.replica(10).is_none());
        let (shard, replica) = topology.replica(8).unwrap();
        assert_eq!((shard.id, replica.peer.to_string().as_str()), (2, "10.0.0.8:17000"));
        assert_eq!(topology.slots(), &SlotMap::even(3));
        for range in [0, 1, 2].iter().flat_map(|shard| topology.ranges(*shard)) {
            assert_eq!(topology.owner(range.first), range.shard);
        }
        let slots: u32 = [0, 1, 2, 9]
            .iter()
            .flat_map(|shard| topology.ranges(*shard))
            .map(SlotRange::slots)
            .sum();
        assert_eq!(slots, 16_384);
    }

    #[test]
    fn clients_are_redirected_to_the_leader_if_it_is_known() {
        let topology = three();
        let address = |shard, leader| {
            topology.client_address(shard, leader, Side::Inside).map(Address::to_string)
        };
        assert_eq!(address(1, Some(5)).unwrap(), "10.0.0.5:7000");
        assert_eq!(address(1, None).unwrap(), "10.0.0.4:7000");
        assert_eq!(address(1, Some(1)).unwrap(), "10.0.0.4:7000");
        assert_eq!(address(9, Some(1)), None);
        assert_eq!(topology.client_address(1, Some(5), Side::Outside), None, "none is announced");
    }

    #[test]
    fn names_have_40_digits_and_are_unique_and_stable() {
        let topology = three();
        assert_eq!(topology.node_name(1), NODE_1_OF_C1);
        let mut names: Vec<String> = (0..2000).map(|id| topology.node_name(id)).collect();
        names.extend((0..2000).map(|id| topology.shard_name(id)));
        let other = Topology::new("c2", 1, vec![shard(0, &[1])]).unwrap();
        names.push(other.node_name(1));
        let plain = |name: &String| name.len() == 40 && name.bytes().all(|b| b.is_ascii_hexdigit());
        assert!(names.iter().all(plain));
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
        assert_eq!(topology.replica_named(&topology.node_name(8)).unwrap().1.node_id, 8);
        assert!(topology.replica_named(&other.node_name(1)).is_none());
    }

    /// Clients and scripts store these names, so they must not change in an upgrade.
    const NODE_1_OF_C1: &str = "6d91338ca31de0da522805aaad440ad2e448ef27";

    #[test]
    fn ranges_have_the_format_of_cluster_nodes() {
        let ranges = [
            SlotRange { first: 0, last: 5460, shard: 0 },
            SlotRange { first: 7000, last: 7000, shard: 0 },
        ];
        assert_eq!(join_ranges(&ranges), "0-5460 7000");
        assert_eq!(join_ranges(&[]), "");
    }

    #[test]
    fn invalid_topologies_are_refused() {
        let wrong = |shards| Topology::new("c", 1, shards).unwrap_err();
        assert_eq!(wrong(vec![]), BadTopology::Empty);
        assert_eq!(wrong(vec![shard(1, &[])]), BadTopology::NoReplica(1));
        assert_eq!(wrong(vec![shard(1, &[1]), shard(1, &[2])]), BadTopology::ShardTwice(1));
        assert_eq!(wrong(vec![shard(1, &[1]), shard(2, &[1])]), BadTopology::NodeTwice(1));
        let heavy = Shard { weight: u32::MAX, ..shard(4, &[1]) };
        assert_eq!(wrong(vec![heavy]), BadTopology::Weight(4));
    }
}
