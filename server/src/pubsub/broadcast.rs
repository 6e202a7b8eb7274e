//! Sends a node's published messages to the whole cluster: once to each machine (`post`), and once to each node that
//! no machine's process hosts.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::forward::PublishRequest;
use raft::NodeId;
use routing::{Router, machine_name};

use super::Kind;
use super::post::{Post, Registration, is_for};
use super::queue::{Queue, Receiver};
use crate::process::Tasks;

/// Whose subscribers get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Those of all nodes.
    All,
    /// Those of this node, and of the nodes of a shard.
    Shard(u32),
    /// Those of the nodes of all other shards than this one's.
    OtherShards,
}

/// See the module's documentation.
pub struct ClusterBroadcast {
    post: Arc<Post>,
    _registration: Registration,
    tasks: Tasks,
    by_node: Mutex<HashMap<NodeId, Queue>>,
}

impl ClusterBroadcast {
    /// For a node that is registered with `post`.
    pub fn new(post: Arc<Post>, registration: Registration, tasks: Tasks) -> ClusterBroadcast {
        ClusterBroadcast { post, _registration: registration, tasks, by_node: Mutex::default() }
    }

    /// Publishes a message of the node that has this router and `shard`. Returns how many of its own clients got it.
    pub fn publish(
        &self,
        (router, shard): (&Router, u32),
        audience: Audience,
        kind: Kind,
        (channel, message): (&[u8], &[u8]),
    ) -> usize {
        let mut request = PublishRequest {
            channel: channel.to_vec().into(),
            message: message.to_vec().into(),
            shard: kind == Kind::Shard,
            only_shard: if let Audience::Shard(only) = audience { Some(only) } else { None },
            except_shard: (audience == Audience::OtherShards).then_some(shard),
            except_nodes: Vec::new(),
        };
        let (topology, hosted, own) =
            (router.topology(), router.leaders().hosted(), router.node_id());
        let replicas = topology.replicas().filter(|(shard, _)| is_for(&request, shard.id));
        let nodes = replicas.map(|(_, replica)| replica.node_id);
        let nodes: Vec<NodeId> = nodes.filter(|id| *id != own && !hosted.contains(id)).collect();
        nodes.iter().for_each(|node| self.queue(router, *node).put(request.clone()));
        request.except_nodes = nodes;
        if let Some(fleet) = topology.fleet() {
            let own_id = router.peers().hub().own_id();
            let others = fleet.machines.iter().filter(|machine| Some(&*machine.id) != own_id);
            for machine in others
                .filter(|it| request.only_shard.is_none_or(|only| it.seats.contains_key(&only)))
            {
                let start = || {
                    let receiver = Receiver::Machine(machine_name(machine));
                    let (queue, sending) = Queue::new(router.peers().clone(), receiver);
                    self.tasks.spawn_for_process(sending);
                    queue
                };
                self.post.queue(machine, fleet, start).put(request.clone());
            }
        }
        self.post.deliver(&request, (audience != Audience::OtherShards).then_some(own))
    }

    fn queue(&self, router: &Router, node: NodeId) -> Queue {
        let start = || {
            let (queue, sending) = Queue::new(router.peers().clone(), Receiver::Node(node));
            self.tasks.spawn(sending);
            queue
        };
        self.by_node.lock().entry(node).or_insert_with(start).clone()
    }
}
