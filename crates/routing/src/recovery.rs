//! A node's part in the recovery of a shard that has lost its majority. Decision 0042.

use std::sync::Arc;
use std::time::Duration;

use base::level;
use cluster::admin::proto::EncodedTopology;
use cluster::admin::proto::admin_client::AdminClient;
use cluster::migration::{SlotSet, Step};
use cluster::topology::{Change, Recovery, Topology};
use futures::future::join_all;
use raft::NodeId;

use crate::meta::ChangeError;
use crate::router::Router;

/// Delay between attempts: about as long as an election takes.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long another node may take to accept a topology, and the delay before it is offered again.
const OFFER_INTERVAL: Duration = Duration::from_secs(1);

impl Router {
    /// Whether this node has formed a lost shard again, whose data are still to come from a backup. It serves neither
    /// its own clients nor those of other nodes: they would miss keys, and the restore would overwrite their writes.
    pub fn awaits_restore(&self) -> bool {
        !self.has_data.initialized()
    }

    /// The shard serves with the data that it has now.
    pub fn end_restore(&self) {
        // An error means that it does already.
        let _ = self.has_data.set(());
    }
}

/// On the survivor, once it has restarted as the only member of its groups: changes the topology, and takes the slots
/// that the topology gives the shard. Fails if the topology refuses.
pub async fn complete(router: &Router, mut recovery: Recovery) -> Result<(), String> {
    if recovery.newest.is_some() {
        // Recoveries of shard 0 are ordered by their seconds. One that begins after this has ended gets a later one.
        let rest_ms = 1_000 - recovery.at_ms % 1_000;
        tokio::time::sleep(Duration::from_millis(rest_ms)).await;
        recovery.at_ms += rest_ms;
    }
    let change = Change::Recover(recovery);
    let epoch = loop {
        match router.meta.change(&change).await {
            Ok(epoch) => break epoch,
            Err(ChangeError::Refused(why)) => return Err(why),
            Err(ChangeError::Unavailable) => tracing::warn!("the recovery waits for shard 0"),
        }
    };
    let (group, mut changes) = (router.shard.group(), router.meta.topology.changes());
    // The sender lives as long as the router.
    let _ = changes.wait_for(|topology| topology.epoch() >= epoch).await;
    while group.level() >= level::TRANSACTIONS {
        let reclaim = reclaim(&router.topology(), router.shard.id());
        if group.leads() && group.propose(reclaim.encode().into()).await.is_ok() {
            break;
        }
        router.leader_changed(RETRY_DELAY).await;
    }
    Ok(())
}

fn reclaim(topology: &Topology, shard: u32) -> Step {
    let mut moving = SlotSet::new();
    let pending = topology.migration().into_iter().flat_map(|migration| migration.pending());
    pending.for_each(|planned| moving.add(&planned.slots));
    let slots = (0..keyspace::slot::SLOTS).filter(|slot| topology.owner(*slot) == shard).collect();
    Step::Reclaim { slots, moving }
}

/// Resolves when this node learns that a recovery has given it up, with the reason why it has to stop.
pub async fn given_up(router: &Router) -> String {
    let mut changes = router.meta.topology.changes();
    tokio::select! {
        _ = router.given_up_by.wait() => {}
        Ok(_) = changes.wait_for(|topology| topology.given_up().contains(&router.node_id)) => {}
    }
    format!(
        "`ringfort admin recover` has given up node {}, and its shard went on without it. Add a new replica with an \
         empty data folder. `ringfort admin restore` reads the writes that only this one has",
        router.node_id
    )
}

/// On the node that has formed shard 0 again from nothing: tells every other node of the topology, since they follow
/// only replicas that are gone.
pub(crate) async fn offer_topology(router: Arc<Router>) {
    let mut changes = router.meta.topology.changes();
    // The sender lives as long as the router.
    let _ = changes.wait_for(|_| router.meta.topology.is_confirmed()).await;
    let topology = router.topology();
    let others = topology.replicas().map(|(_, replica)| replica.node_id);
    join_all(others.filter(|id| *id != router.node_id).map(|id| offer_to(&router, id))).await;
}

async fn offer_to(router: &Router, node: NodeId) {
    while router.topology().replica(node).is_some()
        && let Some(channel) = router.peers.channel(node)
    {
        let offer = router
            .identity()
            .request(node, EncodedTopology { topology: router.topology().encode() });
        let offered =
            tokio::time::timeout(OFFER_INTERVAL, AdminClient::new(channel).offer_topology(offer))
                .await;
        if matches!(offered, Ok(Ok(_))) {
            return;
        }
        tokio::time::sleep(OFFER_INTERVAL).await;
    }
}
