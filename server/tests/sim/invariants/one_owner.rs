//! At every moment, at most one shard serves a slot.

use std::sync::Arc;

use cluster::migration::SlotSet;

use ringfort::node::Node;

/// Checks the nodes that may answer reads now.
pub(super) fn check(serving: &[Arc<Node>]) -> Result<(), String> {
    let mut served: Vec<(u32, SlotSet)> = Vec::new();
    for node in serving {
        let gate = node.shard.gate();
        let own: SlotSet = (0..keyspace::slot::SLOTS).filter(|slot| gate.serves(*slot)).collect();
        let other =
            served.iter().find(|(shard, slots)| *shard != node.shard.id() && slots.overlaps(&own));
        if let Some((other, _)) = other {
            let this = node.shard.id();
            return Err(format!("one owner: shards {other} and {this} both serve a slot"));
        }
        served.push((node.shard.id(), own));
    }
    Ok(())
}
