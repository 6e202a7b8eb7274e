//! After the faults have ended, the data of all replicas of a shard become equal, and no memory is held for
//! clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyspace::slot::SLOTS;
use memory::Account;

use ringfort::node::Node;

/// The first difference between replicas, if there is one. A replica that lags differs too.
pub fn differences(nodes: &[Arc<Node>]) -> Option<String> {
    let mut digests: BTreeMap<u32, (u64, u64, Vec<u64>)> = BTreeMap::new();
    for (node, (account, name)) in nodes.iter().flat_map(|node| Account::ALL.map(|it| (node, it))) {
        if let bytes @ 1.. = node.shard.memory().held_bytes(account) {
            return Some(format!("node {} holds {bytes} bytes for {name}", node.router.node_id()));
        }
    }
    // A shard that left the cluster stays as it is.
    for node in nodes.iter().filter(|node| node.router.is_in_cluster()) {
        let applied = node.shard.group().status().applied;
        let slots: Vec<u64> =
            (0..SLOTS).map(|slot| node.shard.keyspace().digest(0, slot)).collect();
        let Some((other, upto, theirs)) = digests.get(&node.shard.id()) else {
            digests.insert(node.shard.id(), (node.router.node_id(), applied, slots));
            continue;
        };
        if *upto != applied {
            return Some(format!(
                "node {other} applied {upto}, node {} {applied}",
                node.router.node_id()
            ));
        }
        if let Some(slot) = (0..slots.len()).find(|slot| theirs[*slot] != slots[*slot]) {
            return Some(format!(
                "nodes {other} and {} differ in slot {slot}",
                node.router.node_id()
            ));
        }
    }
    None
}
