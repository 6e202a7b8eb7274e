//! Asks the replicas of another shard what became of a request (`crates/shard/src/witness`).
//!
//! Each replica has one inquiry at a time, which is not given up while its stream lasts. The answer may have large
//! replies, and a slow link would never carry them if they were asked for again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::topology::{Shard, Topology};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use proto::forward::Inquiry;
use raft::NodeId;
use shard::Verdict;
use tokio::time::{Instant, timeout_at};

use super::in_doubt::WAIT_MAX;
use crate::router::{LEADER_POLL, Router};

/// The replicas that are asked about one request, again and again.
pub(super) struct Witnesses<'a> {
    router: &'a Router,
    /// As it was when the request's outcome became unknown.
    topology: Arc<Topology>,
    /// How long the others are awaited, once one has said that it cannot tell.
    wait_max: Duration,
    lost_since: Option<Instant>,
    /// Those that may still tell, and whether each has an inquiry.
    open: BTreeMap<NodeId, bool>,
    /// Those that have said that they cannot.
    lost: BTreeSet<NodeId>,
    testimonies: FuturesUnordered<BoxFuture<'a, (NodeId, Option<Bytes>)>>,
}

impl<'a> Witnesses<'a> {
    pub(super) fn new(router: &'a Router, may_put_back: bool) -> Witnesses<'a> {
        Witnesses {
            router,
            topology: router.topology(),
            wait_max: if may_put_back { WAIT_MAX } else { router.forward_timeout() },
            lost_since: None,
            open: BTreeMap::new(),
            lost: BTreeSet::new(),
            testimonies: FuturesUnordered::new(),
        }
    }

    /// `leader` is the node that got the request. `None`: it is too early to tell.
    pub(super) async fn ask(&mut self, leader: NodeId, inquiry: &Inquiry) -> Option<Verdict> {
        let topology = self.router.topology();
        let Some(shard) = shard_of(leader, &self.topology, &topology) else {
            return Some(Verdict::Lost);
        };
        self.send_inquiries(shard, leader, inquiry);
        let has_waited = self.lost_since.is_some_and(|since| since.elapsed() >= self.wait_max);
        if self.open.is_empty() || (has_waited && !self.may_tell()) {
            return Some(Verdict::Lost);
        }
        let until = Instant::now() + LEADER_POLL;
        while let Ok(Some((node, testimony))) = timeout_at(until, self.testimonies.next()).await {
            self.open.entry(node).and_modify(|is_asked| *is_asked = false);
            // Nobody takes over from a shard's only replica.
            if testimony.is_none() && shard.replicas.len() == 1 {
                return Some(Verdict::Lost);
            }
            match testimony.and_then(|encoded| Verdict::of_testimony(&encoded)) {
                Some(executed @ Verdict::Executed(_)) => return Some(executed),
                // A leader of 0.4.0 keeps no replies of its own entries, and says this of them too.
                Some(Verdict::Never) if node != leader => return Some(Verdict::Never),
                Some(Verdict::Never | Verdict::Lost) => {
                    self.lost.insert(node);
                    self.lost_since.get_or_insert_with(Instant::now);
                }
                None => {}
            }
        }
        None
    }

    /// Whether a replica that is reachable may still tell.
    pub(super) fn may_tell(&self) -> bool {
        self.open.keys().any(|node| !self.lost.contains(node) && self.router.reaches(*node))
    }

    fn send_inquiries(&mut self, shard: &Shard, leader: NodeId, inquiry: &Inquiry) {
        // Mostly the leader has failed, or its replies are on their way already.
        let asks_leader = self.lost_since.is_some() || shard.replicas.len() == 1;
        // A replica keeps no replies to its own requests.
        let nodes =
            shard.replicas.iter().map(|it| it.node_id).filter(|it| *it != self.router.node_id());
        let nodes = nodes.filter(|it| !self.lost.contains(it) && (asks_leader || *it != leader));
        self.open = nodes.map(|node| (node, self.open.get(&node) == Some(&true))).collect();
        let deadline = Instant::now() + WAIT_MAX;
        for (&node, is_asked) in self.open.iter_mut().filter(|(_, is_asked)| !**is_asked) {
            let testimony = self.router.links.inquire(node, shard.id, inquiry.clone(), deadline);
            self.testimonies.push(testimony.map(move |it| (node, it)).boxed());
            *is_asked = true;
        }
    }
}

/// The shard that a node belonged to, also after the node was replaced. It is found by its replicas, since another
/// shard may have got its number, and would know nothing of the request.
fn shard_of<'a>(node: NodeId, before: &Topology, now: &'a Topology) -> Option<&'a Shard> {
    let (shard, _) = before.replica(node)?;
    shard.replicas.iter().find_map(|it| Some(now.replica(it.node_id)?.0))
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
        let before = with_replicas([1, 2, 3]);
        let is_found = |nodes| shard_of(1, &before, &with_replicas(nodes)).is_some();
        assert_eq!([[1, 2, 3], [2, 3, 4], [4, 5, 6]].map(is_found), [true, true, false]);
    }
}
