//! Names for addresses, from the cluster's topology and from pods. No I/O.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// A replica in the topology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its node's id.
    pub node: u64,
    /// Its shard.
    pub shard: u32,
    /// The host that clients connect to: a host name or an IP address.
    pub host: String,
    /// Where clients connect.
    pub client: Vec<SocketAddr>,
    /// Where nodes connect.
    pub peer: Vec<SocketAddr>,
    /// The port of its machine, which carries the calls for it too.
    pub machine: Vec<SocketAddr>,
}

/// Addresses of pods and containers that are remembered: as many as connections are traced.
const POD_ADDRESSES_MAX: usize = 65_536;

/// Names of nodes by id and address, and of pods by address.
#[derive(Debug, Default)]
pub struct Names {
    by_node: HashMap<u64, NamedNode>,
    by_address: HashMap<SocketAddr, u64>,
    /// By the port of a machine: its nodes, each with its peer address.
    carried: HashMap<SocketAddr, Vec<(u64, SocketAddr)>>,
    /// Pods that are not in the topology: clients, and nodes if there is no topology.
    pods: HashMap<SocketAddr, Rc<str>>,
    /// The addresses in `pods`, oldest first.
    pod_addresses: VecDeque<SocketAddr>,
}

/// A node's name and shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedNode {
    /// The node's id.
    pub node: u64,
    /// `s0/n1`, or the pod's name.
    pub name: Rc<str>,
    /// Its shard.
    pub shard: u32,
}

impl Names {
    /// Replaces the names of the cluster's replicas; names of pods stay.
    pub fn set_replicas(&mut self, replicas: &[Replica]) {
        self.by_node.clear();
        self.by_address.clear();
        self.carried.clear();
        for replica in replicas {
            let name = match replica.host.parse::<IpAddr>() {
                Ok(_) => format!("s{}/n{}", replica.shard, replica.node),
                // A pod's name is the first part of its host name.
                Err(_) => match replica.host.split_once('.') {
                    Some((pod, _)) => pod.to_owned(),
                    None => format!("s{}/n{}", replica.shard, replica.node),
                },
            };
            let named = NamedNode { node: replica.node, name: name.into(), shard: replica.shard };
            self.by_node.insert(replica.node, named);
            for address in replica.client.iter().chain(&replica.peer) {
                self.by_address.insert(*address, replica.node);
            }
            for (machine, peer) in replica.machine.iter().zip(&replica.peer) {
                self.carried.entry(*machine).or_default().push((replica.node, *peer));
            }
        }
    }

    /// Remembers that a pod has a socket with this address.
    pub fn add_pod(&mut self, address: SocketAddr, pod: Rc<str>) {
        if self.pods.insert(address, pod).is_none() {
            self.pod_addresses.push_back(address);
        }
        if self.pod_addresses.len() > POD_ADDRESSES_MAX
            && let Some(oldest) = self.pod_addresses.pop_front()
        {
            self.pods.remove(&oldest);
        }
    }

    /// The node with this id.
    pub fn node(&self, node: u64) -> Option<&NamedNode> {
        self.by_node.get(&node)
    }

    /// The node that listens on this address.
    pub fn at(&self, address: SocketAddr) -> Option<&NamedNode> {
        self.by_address.get(&address).and_then(|node| self.by_node.get(node))
    }

    /// The peer address of the node that a call to a machine's port is for, by that node's id or else its shard.
    pub fn carried(
        &self,
        machine: SocketAddr,
        to: Option<u64>,
        shard: Option<u32>,
    ) -> Option<SocketAddr> {
        let is_meant = |node: u64| {
            to.map_or_else(|| self.node(node).map(|it| it.shard) == shard, |to| to == node)
        };
        self.carried.get(&machine)?.iter().find(|(node, _)| is_meant(*node)).map(|(_, peer)| *peer)
    }

    /// The name of the node or pod with this address, else the address.
    pub fn of(&self, address: SocketAddr) -> Rc<str> {
        let pod = || self.pods.get(&address).cloned();
        let known = self.at(address).map(|named| named.name.clone()).or_else(pod);
        known.unwrap_or_else(|| address.to_string().into())
    }

    /// How many replicas a shard has.
    pub fn replicas(&self, shard: u32) -> usize {
        self.by_node.values().filter(|named| named.shard == shard).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node: u64, host: &str, port: u16) -> Replica {
        let at = |port| vec![SocketAddr::from(([10, 0, 0, node as u8], port))];
        let client = at(port);
        Replica {
            node,
            shard: 1,
            host: host.into(),
            client,
            peer: at(port + 10_000),
            machine: Vec::new(),
        }
    }

    #[test]
    fn replicas_are_named_after_their_pod_or_node_id() {
        let pod = "shop-shard-1-0.shop-shard-1.default.svc";
        let mut names = Names::default();
        names.set_replicas(&[replica(4, "10.0.0.4", 6379), replica(5, pod, 6379)]);
        assert_eq!(&*names.of("10.0.0.4:6379".parse().unwrap()), "s1/n4");
        assert_eq!(&*names.of("10.0.0.5:16379".parse().unwrap()), "shop-shard-1-0");
        let client = "10.0.0.9:1".parse().unwrap();
        assert_eq!(&*names.of(client), "10.0.0.9:1");
        names.add_pod(client, "checkout".into());
        assert_eq!(&*names.of(client), "checkout");
        assert_eq!(names.replicas(1), 2);
    }
}
