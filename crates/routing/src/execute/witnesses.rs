//! Asks the replicas of a shard what became of a request (`crates/shard/src/witness`).
//!
//! Each replica has one inquiry at a time, which is not given up while its stream lasts. The answer may have large
//! replies, and a slow link would never carry them if they were asked for again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::topology::{Shard, Topology};
use futures::future::{BoxFuture, ready};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use keyspace::entry::RequestId;
use prost::Message;
use proto::forward::{Inquiry, KeptReplies};
use raft::NodeId;
use shard::{Receipt, Verdict};
use tokio::time::{Instant, timeout_at};
use transaction::BatchId;

use super::handover::as_replies;
use super::in_doubt::WAIT_MAX;
use crate::lanes::Reign;
use crate::meta::META_SHARD;
use crate::router::{LEADER_POLL, Router};

/// How long an heir may take to apply the entries that have the replies, on a local network.
const HEIRS_WAIT: Duration = Duration::from_secs(5);

/// The replicas that are asked about one request, again and again.
pub(super) struct Witnesses<'a> {
    router: &'a Router,
    /// As it was when the request's outcome became unknown.
    topology: Arc<Topology>,
    /// How long the others are awaited, once one has said that it cannot tell.
    wait_max: Duration,
    lost_since: Option<Instant>,
    /// Since none of the shard's replicas is left: when their heirs have caught up.
    heirs_due_at: Option<Instant>,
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
            heirs_due_at: None,
            open: BTreeMap::new(),
            lost: BTreeSet::new(),
            testimonies: FuturesUnordered::new(),
        }
    }

    /// `reign` is the one in which the request was sent. `None`: it is too early to tell.
    pub(super) async fn ask(&mut self, reign: Reign, inquiry: &Inquiry) -> Option<Verdict> {
        let topology = self.router.topology();
        let shard = shard_of(reign.leader, &self.topology, &topology);
        let nodes = match shard {
            Some(shard) => self.replicas(shard, reign.leader),
            None => self.heirs(&topology, reign.shard),
        };
        self.send_inquiries(nodes, inquiry);
        let has_waited = self.lost_since.is_some_and(|since| since.elapsed() >= self.wait_max);
        if self.open.is_empty() || (has_waited && !self.may_tell()) {
            return Some(Verdict::Lost);
        }
        let until = Instant::now() + LEADER_POLL;
        while let Ok(Some((node, testimony))) = timeout_at(until, self.testimonies.next()).await {
            self.open.entry(node).and_modify(|is_asked| *is_asked = false);
            let Some(testimony) = testimony else {
                // Nobody takes over from a shard's only replica.
                if shard.is_some_and(|shard| shard.replicas.len() == 1) {
                    return Some(Verdict::Lost);
                }
                continue;
            };
            // A leader of 0.4.0 keeps no replies of its own entries, and no replica those of its own requests. They say
            // of these too that they have never run.
            let has_seen_it = ![reign.leader, self.router.node_id()].contains(&node);
            match (Verdict::of_testimony(&testimony), self.heirs_due_at) {
                (Some(executed @ Verdict::Executed(_)), _) => return Some(executed),
                (Some(Verdict::Never), None) if has_seen_it => return Some(Verdict::Never),
                (None, None) => {}
                (_, Some(due_at)) if Instant::now() < due_at => {}
                _ => {
                    self.lost.insert(node);
                    self.lost_since.get_or_insert_with(Instant::now);
                }
            }
        }
        None
    }

    /// Whether a replica that is reachable may still tell.
    pub(super) fn may_tell(&self) -> bool {
        self.open.keys().any(|node| !self.lost.contains(node) && self.router.reaches(*node))
    }

    /// The nodes to ask, with their shards.
    fn replicas(&self, shard: &Shard, leader: NodeId) -> Vec<(NodeId, u32)> {
        // Mostly the leader has failed, or its replies are on their way already.
        let asks_leader = self.lost_since.is_some() || shard.replicas.len() == 1;
        let nodes = shard.replicas.iter().map(|replica| (replica.node_id, shard.id));
        nodes.filter(|(node, _)| asks_leader || *node != leader).collect()
    }

    /// The same if none of the shard's replicas is left. Their successors have its number, and shard 0 gets the replies
    /// of a removed shard (`handover`). Either may be a stranger to the request, so only their replies count.
    fn heirs(&mut self, topology: &Topology, shard: u32) -> Vec<(NodeId, u32)> {
        let wait = HEIRS_WAIT + self.router.peers.health().slack();
        self.heirs_due_at.get_or_insert_with(|| Instant::now() + wait);
        let shards = topology.shards().iter().filter(|it| [META_SHARD, shard].contains(&it.id));
        shards.flat_map(|shard| shard.replicas.iter().map(|it| (it.node_id, shard.id))).collect()
    }

    fn send_inquiries(&mut self, nodes: Vec<(NodeId, u32)>, inquiry: &Inquiry) {
        let (router, deadline) = (self.router, Instant::now() + WAIT_MAX);
        let before = std::mem::take(&mut self.open);
        for (node, shard) in nodes.into_iter().filter(|(node, _)| !self.lost.contains(node)) {
            self.open.insert(node, true);
            if before.get(&node) == Some(&true) {
                continue;
            }
            let testimony = match node == router.node_id() {
                true => ready(Some(router.shard.testify(inquiry).encode_to_vec().into())).boxed(),
                false => router.links.inquire(node, shard, inquiry.clone(), deadline).boxed(),
            };
            self.testimonies.push(testimony.map(move |it| (node, it)).boxed());
        }
    }
}

impl Router {
    /// Whether the heirs of a batch's home, which was removed, say that it was committed.
    pub(crate) async fn has_committed_before_removal(&self, home: u32, batch: BatchId) -> bool {
        let KeptReplies { boot, number, lane, .. } = as_replies(batch);
        let receipt = Receipt { id: RequestId { boot, number }, term: 0, lane: Some(lane) };
        let inquiry = Inquiry { receipt: Some(receipt.into()), ..Inquiry::default() };
        // No node has that id, so none of its shard is left.
        let reign = Reign { shard: home, leader: 0, term: 0 };
        let (mut witnesses, until) = (Witnesses::new(self, true), Instant::now() + WAIT_MAX);
        while Instant::now() < until && !self.has_abandoned_pops() {
            match witnesses.ask(reign, &inquiry).await {
                Some(verdict) => return matches!(verdict, Verdict::Executed(_)),
                None => tokio::time::sleep(LEADER_POLL).await,
            }
        }
        false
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
