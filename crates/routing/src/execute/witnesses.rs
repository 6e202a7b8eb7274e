//! Asks the followers of another shard what became of a request (`crates/shard/src/witness.rs`).

use std::sync::Arc;
use std::time::Duration;

use cluster::topology::{Shard, Topology};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::forward::Inquiry;
use raft::NodeId;
use shard::Verdict;
use tokio::time::Instant;

use crate::router::Router;

/// How long a follower that does not answer is awaited if only it may still have a popped element. By default, a dead
/// one is replaced in half of this time.
const POP_WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// The followers that are asked about one request, again and again.
pub(super) struct Witnesses {
    /// As it was when the request's outcome became unknown.
    topology: Arc<Topology>,
    /// How long a follower that does not answer is awaited, once another has said that it cannot tell.
    wait_max: Duration,
    lost_since: Option<Instant>,
}

impl Witnesses {
    pub(super) fn new(router: &Router, may_put_back: bool) -> Witnesses {
        let wait_max = if may_put_back { POP_WAIT_MAX } else { router.forward_timeout() };
        Witnesses { topology: router.topology(), wait_max, lost_since: None }
    }

    /// `None`: it is too early to tell. The leader is not asked: it keeps no replies of its own entries.
    pub(super) async fn ask(
        &mut self,
        router: &Router,
        leader: NodeId,
        inquiry: Inquiry,
        deadline: Instant,
    ) -> Option<Verdict> {
        let topology = router.topology();
        let Some(shard) = self.shard_in(&topology, leader) else { return Some(Verdict::Lost) };
        let followers = shard.replicas.iter().map(|it| it.node_id).filter(|node| *node != leader);
        let ask = |node| router.links.inquire(node, shard.id, inquiry.clone(), deadline);
        let mut testimonies: FuturesUnordered<_> = followers.map(ask).collect();
        let (mut is_pending, mut is_silent) = (false, false);
        while let Some(testimony) = testimonies.next().await {
            match testimony.map(|encoded| Verdict::of_testimony(&encoded)) {
                Some(Some(Verdict::Lost)) => {
                    self.lost_since = self.lost_since.or(Some(Instant::now()))
                }
                Some(Some(certain)) => return Some(certain),
                Some(None) => is_pending = true,
                None => is_silent = true,
            }
        }
        let has_waited = self.lost_since.is_some_and(|since| since.elapsed() >= self.wait_max);
        (!is_pending && (!is_silent || has_waited)).then_some(Verdict::Lost)
    }

    /// The leader's shard, also after the leader was replaced. It is found by its replicas, since another shard may
    /// have got its number, and would know nothing of the request.
    fn shard_in<'a>(&self, topology: &'a Topology, leader: NodeId) -> Option<&'a Shard> {
        let (before, _) = self.topology.replica(leader)?;
        before.replicas.iter().find_map(|it| Some(topology.replica(it.node_id)?.0))
    }
}

#[cfg(test)]
mod tests {
    use cluster::topology::Replica;

    use super::*;

    fn with_replicas(nodes: [NodeId; 3]) -> Topology {
        let at = |node| format!("host-{node}:6379").parse().expect("an address");
        let replicas = nodes.map(|node| Replica::with_usual_ports(node, at(node))).into();
        Topology::new("c", 1, vec![Shard { id: 0, weight: 1, replicas }]).expect("a shard")
    }

    #[test]
    fn a_shard_is_asked_after_its_leader_was_replaced_but_not_another_with_its_number() {
        let topology = Arc::new(with_replicas([1, 2, 3]));
        let witnesses = Witnesses { topology, wait_max: POP_WAIT_MAX, lost_since: None };
        let is_found = |nodes| witnesses.shard_in(&with_replicas(nodes), 1).is_some();
        assert_eq!([[1, 2, 3], [2, 3, 4], [4, 5, 6]].map(is_found), [true, true, false]);
    }
}
