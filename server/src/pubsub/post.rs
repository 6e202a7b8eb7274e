//! Takes published messages to all nodes of a process, and to other machines.
//!
//! A machine gets each message once, whatever nodes it has. So its gateway gets them too, and so does a replica that
//! has left.
//!
//! Invariant: a subscriber that moves to another node of the process gets each message at exactly one of the two.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::Address;
use cluster::fleet::{Fleet, Machine};
use parking_lot::{Mutex, RwLock};
use proto::forward::PublishRequest;
use raft::NodeId;

use super::queue::Queue;
use super::{Kind, PubSub};

/// See the module's documentation.
#[derive(Default)]
pub struct Post {
    nodes: RwLock<Vec<Recipient>>,
    /// By the machine's id. They outlive a node, so that its last messages arrive, and in order.
    machines: Mutex<BTreeMap<String, (Address, Queue)>>,
}

struct Recipient {
    node: NodeId,
    shard: u32,
    pubsub: Arc<PubSub>,
}

/// A node gets messages until this is dropped.
pub struct Registration(Arc<Post>, Arc<PubSub>);

impl Post {
    /// Adds a node of this process.
    pub fn register(
        self: &Arc<Post>,
        node: NodeId,
        shard: u32,
        pubsub: Arc<PubSub>,
    ) -> Registration {
        self.nodes.write().push(Recipient { node, shard, pubsub: pubsub.clone() });
        Registration(self.clone(), pubsub)
    }

    /// Gives a message to the subscribers of this process. Returns how many of them the node `origin` has, which gets
    /// the messages of its own clients in any case.
    pub fn deliver(&self, request: &PublishRequest, origin: Option<NodeId>) -> usize {
        let kind = if request.shard { Kind::Shard } else { Kind::Channel };
        let mut at_origin = 0;
        for Recipient { node, shard, pubsub } in self.nodes.read().iter() {
            let publish = || pubsub.publish(kind, &request.channel, &request.message);
            if Some(*node) == origin {
                at_origin = publish();
            } else if is_for(request, *shard) && !request.except_nodes.contains(node) {
                publish();
            }
        }
        at_origin
    }

    /// Runs `work` between two messages.
    pub fn between_messages<T>(&self, work: impl FnOnce() -> T) -> T {
        let _paused = self.nodes.write();
        work()
    }

    /// The queue for a machine of `fleet`.
    pub(super) fn queue(
        &self,
        machine: &Machine,
        fleet: &Fleet,
        start: impl FnOnce() -> Queue,
    ) -> Queue {
        let mut machines = self.machines.lock();
        if let Some((_, queue)) = machines.get(&machine.id).filter(|(at, _)| *at == machine.address)
        {
            return queue.clone();
        }
        machines.retain(|id, _| fleet.machine(id).is_some());
        let queue = start();
        machines.insert(machine.id.clone(), (machine.address.clone(), queue.clone()));
        queue
    }
}

/// Whether the nodes of a shard get a message.
pub(super) fn is_for(request: &PublishRequest, shard: u32) -> bool {
    request.only_shard.is_none_or(|only| only == shard) && request.except_shard != Some(shard)
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.nodes.write().retain(|node| !Arc::ptr_eq(&node.pubsub, &self.1));
    }
}
