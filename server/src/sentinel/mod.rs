//! The cluster as Sentinel would show it, for programs that know no cluster and ask Sentinels for
//! their master.
//!
//! With `redirect forward` every node serves all keys, so any of them could be the master. It is a
//! shard's leader: all nodes agree on it, ROLE confirms it, and it stays until it dies or stops. The
//! first of the configured names stands for the first shard's leader, the second for the next one's.
//! While a shard has lost its leader, the next shard's is named instead, which can still serve the
//! other keys.
//!
//! Every node is a Sentinel: `commands::sentinel` answers its commands, and `events` notifies its
//! subscribers.
//!
//! Leaves out: everything that a Sentinel does about failures. The Raft groups elect their leaders.

mod events;

use std::net::SocketAddr;
use std::sync::Arc;

use cluster::Address;
use cluster::topology::{Replica, Shard, Side, Topology};
use raft::NodeId;
use routing::Presence;

pub use self::events::announce;
use crate::clients::Client;
use crate::node::Node;

/// What a node's Sentinel knows.
pub struct View {
    /// The topology that it comes from.
    pub topology: Arc<Topology>,
    /// In the order of their names in the settings.
    pub masters: Vec<Master>,
    /// All other nodes.
    pub sentinels: Vec<Instance>,
}

/// A master with the replicas of its shard.
pub struct Master {
    /// The name by which programs ask for it.
    pub name: String,
    /// Its node.
    pub instance: Instance,
    /// The other nodes of its shard.
    pub replicas: Vec<Instance>,
}

/// A node in one of its roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The node's id.
    pub node_id: NodeId,
    /// Its address for the clients of one side.
    pub address: Address,
    /// Whether it does not answer this node.
    pub is_down: bool,
}

/// What this node knows about the other nodes.
struct Knowledge<'k> {
    me: NodeId,
    /// The last known leader of a shard.
    leader_of: &'k dyn Fn(u32) -> Option<NodeId>,
    is_down: &'k dyn Fn(NodeId) -> bool,
}

impl View {
    /// What this client may see.
    pub fn of_client(node: &Node, client: &Client) -> View {
        if node.mode().is_clustered() {
            return View::of_side(node, client.listener.side);
        }
        let mut view = View::of_side(node, Side::Inside);
        for master in &mut view.masters {
            // The node may listen on all addresses. The client has reached this one.
            master.instance.address = address(client.laddr);
        }
        view
    }

    /// What the clients of a side may see.
    fn of_side(node: &Node, side: Side) -> View {
        let (router, leaders) = (&node.router, node.router.leaders());
        let known = Knowledge {
            me: router.node_id(),
            // During an election of its own group, the other replicas' reports have the last leader.
            leader_of: &|id| router.leader_of(id).or_else(|| leaders.of(id)),
            is_down: &|node_id| leaders.presence(node_id) != Presence::Reachable,
        };
        let names = node.config.settings.sentinel_master_names();
        View::new(router.topology(), &names, side, &known)
    }

    fn new(topology: Arc<Topology>, names: &[String], side: Side, known: &Knowledge<'_>) -> View {
        let instance = |replica: &Replica| {
            let (node_id, address) = (replica.node_id, topology.address(replica, side)?.clone());
            Some(Instance { node_id, address, is_down: (known.is_down)(node_id) })
        };
        let named = |(index, name): (usize, &String)| {
            let (shard, leader) = master(topology.shards(), index, known, &instance)?;
            let replicas = shard.replicas.iter().filter(|other| other.node_id != leader.node_id);
            let replicas = replicas.filter_map(instance).collect();
            Some(Master { name: name.clone(), instance: leader, replicas })
        };
        let masters = names.iter().enumerate().filter_map(named).collect();
        let others = topology.replicas().filter(|(_, replica)| replica.node_id != known.me);
        let sentinels = others.filter_map(|(_, replica)| instance(replica)).collect();
        View { masters, sentinels, topology }
    }

    /// The master of that name.
    pub fn master(&self, name: &[u8]) -> Option<&Master> {
        self.masters.iter().find(|master| master.name.as_bytes() == name)
    }
}

/// The master for the name at `index`, with its shard. `None`: these clients can reach no leader.
fn master<'t>(
    shards: &'t [Shard],
    index: usize,
    known: &Knowledge<'_>,
    instance: &dyn Fn(&Replica) -> Option<Instance>,
) -> Option<(&'t Shard, Instance)> {
    let mut found = None;
    for step in 0..shards.len() {
        let shard = &shards[(index + step) % shards.len()];
        let leader = (known.leader_of)(shard.id);
        let leads = shard.replicas.iter().find(|replica| Some(replica.node_id) == leader);
        // While no leader is known, the first replica will know it early.
        let Some(master) = leads.or(shard.replicas.first()).and_then(instance) else { continue };
        if !master.is_down {
            return Some((shard, master));
        }
        found = found.or(Some((shard, master)));
    }
    found
}

fn address(socket: SocketAddr) -> Address {
    Address { host: socket.ip().to_canonical().to_string(), port: socket.port() }
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::sentinel::*;

    /// Two shards: nodes 1 and 2, and nodes 3 and 4.
    pub(crate) fn topology() -> Arc<Topology> {
        let replica = |node_id: u64| {
            let address = |base: u64| Address { host: "h".into(), port: (base + node_id) as u16 };
            Replica { node_id, client: address(0), peer: address(100), http: address(200) }
        };
        let shard =
            |id, nodes: [u64; 2]| Shard { id, weight: 1, replicas: nodes.map(replica).into() };
        Arc::new(Topology::new("test", 3, vec![shard(0, [1, 2]), shard(1, [3, 4])]).unwrap())
    }

    /// What node 1 sees if these nodes lead, and these are down.
    pub(crate) fn seen(names: &[&str], leaders: [Option<u64>; 2], down: &[u64]) -> View {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let known = Knowledge {
            me: 1,
            leader_of: &|shard| leaders[shard as usize],
            is_down: &|node| down.contains(&node),
        };
        View::new(topology(), &names, Side::Inside, &known)
    }

    fn masters(view: &View) -> Vec<u64> {
        view.masters.iter().map(|master| master.instance.node_id).collect()
    }

    #[test]
    fn each_name_stands_for_the_leader_of_another_shard() {
        let view = seen(&["a", "b", "c"], [Some(2), Some(3)], &[4]);
        assert_eq!(masters(&view), [2, 3, 2]);
        let nodes = |instances: &[Instance]| {
            instances.iter().map(|one| (one.node_id, one.is_down)).collect::<Vec<_>>()
        };
        assert_eq!(nodes(&view.master(b"b").unwrap().replicas), [(4, true)]);
        assert_eq!(nodes(&view.sentinels), [(2, false), (3, false), (4, true)]);
        assert!(view.master(b"d").is_none());
    }

    #[test]
    fn another_shard_stands_in_for_one_without_a_leader() {
        assert_eq!(masters(&seen(&["a"], [None, Some(3)], &[])), [1], "it will know the leader");
        assert_eq!(masters(&seen(&["a"], [Some(2), Some(3)], &[2])), [3]);
        assert_eq!(masters(&seen(&["a"], [Some(2), Some(3)], &[2, 3])), [2]);
    }

    #[test]
    fn clients_outside_see_only_announced_nodes() {
        let announced = |nodes: &[u64]| {
            let mut topology = (*topology()).clone();
            for node_id in nodes {
                let address = Some("kv.example.com:1".parse().unwrap());
                let change = cluster::topology::Change::Announce { node_id: *node_id, address };
                topology = Topology::after(Some(&topology), &change).unwrap();
            }
            let known = Knowledge {
                me: 1,
                leader_of: &|shard| [Some(1), Some(3)][shard as usize],
                is_down: &|_| false,
            };
            masters(&View::new(Arc::new(topology), &["a".to_owned()], Side::Outside, &known))
        };
        assert_eq!(announced(&[]), [0; 0]);
        assert_eq!(announced(&[3, 4]), [3]);
    }
}
