//! A node's background tasks for the topology: receive changes, form the cluster as the meta group's first
//! leader, and add its own shard if the cluster does not have it yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::meta::proto::WatchRequest;
use cluster::meta::proto::meta_client::MetaClient;
use cluster::topology::{Change, Shard, Topology};
use raft::{Identity, NodeId};
use tokio_util::task::AbortOnDropHandle;

use crate::meta::{META_SHARD, Meta, TOPOLOGY_BYTES_MAX};
use crate::peer_error::PeerError;
use crate::router::Router;

/// Delay before a node is asked again after a failure: short compared with an election.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Longest wait until a node accepts the request.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay between attempts to form a cluster or join one.
const FORM_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Follows the topology for as long as the node exists. Its sources are the replicas of the meta group, of
/// which the newest topology wins, the other replicas of the shard, since the whole meta group may have been
/// replaced while this node was away, and `others`. A node that has not received a topology yet, or has a
/// replica of the meta group, follows all nodes.
pub(crate) async fn follow(router: Arc<Router>, others: Vec<NodeId>) {
    let mut changes = router.meta.topology.changes();
    let mut followers: BTreeMap<NodeId, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let topology = changes.borrow_and_update().clone();
        // A replica of the meta group applies its own log, but the group may have replaced it unnoticed.
        let is_up_to_date = router.meta.topology.is_confirmed() && router.meta.host().is_none();
        let is_source =
            |shard: u32| !is_up_to_date || shard == META_SHARD || shard == router.shard.id();
        let replicas = topology.replicas().filter(|(shard, _)| is_source(shard.id));
        let mut sources: BTreeSet<NodeId> = replicas.map(|(_, replica)| replica.node_id).collect();
        sources.extend(
            others.iter().filter(|id| {
                !(router.meta.topology.is_from_cluster() && topology.has_removed(**id))
            }),
        );
        sources.remove(&router.node_id);
        followers.retain(|id, _| sources.contains(id));
        for id in sources {
            followers.entry(id).or_insert_with(|| {
                AbortOnDropHandle::new(base::spawn(follow_node(router.clone(), id)))
            });
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn follow_node(router: Arc<Router>, id: NodeId) {
    loop {
        match receive(&router.meta, id).await {
            Err(PeerError::Call(refusal)) if Identity::was_given_up(&refusal) => {
                // An error means that another node has said so first.
                let _ = router.given_up_by.set(id);
            }
            Err(why) => tracing::debug!(node = id, "cannot follow the topology: {why}"),
            Ok(()) => {}
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn receive(meta: &Meta, id: NodeId) -> Result<(), PeerError> {
    let channel = meta.peers.channel(id).ok_or(PeerError::NoAddress)?;
    let mut client = MetaClient::new(channel).max_decoding_message_size(TOPOLOGY_BYTES_MAX);
    let asked = client.watch(meta.peers.identity().request(id, WatchRequest {}));
    let asked = tokio::time::timeout(ASK_TIMEOUT, asked).await.map_err(|_| PeerError::NoAnswer)?;
    let mut updates = asked?.into_inner();
    while let Some(update) = updates.message().await? {
        let known = meta.topology.now();
        let same = update.cluster_id == known.cluster_id();
        // Several nodes send each change.
        if same && meta.topology.is_confirmed() && update.epoch <= known.epoch() {
            continue;
        }
        match Topology::of_message(&update) {
            Ok(topology) if topology.cluster_id() == meta.topology.now().cluster_id() => {
                meta.topology.update(topology);
            }
            Ok(_) => return Err(PeerError::Invalid("another cluster's topology".into())),
            Err(bad) => return Err(PeerError::Invalid(bad.to_string())),
        }
    }
    Ok(())
}

/// Forms the cluster: if there is no topology yet, the meta group's leader proposes the configured one.
pub(crate) async fn form(router: Arc<Router>, mut configured: Topology) {
    if router.mode().is_single_redis() {
        configured.note_founder();
    }
    let change = Change::Found(Box::new(configured));
    loop {
        let Some(host) = router.meta.host() else { return };
        if host.machine.is_founded() {
            return;
        }
        if host.group.leads()
            && let Err(why) = router.meta.change(&change).await
        {
            tracing::warn!("the cluster is not formed yet: {why}");
        }
        let mut leader = host.group.watch_leader();
        // Check again in either case.
        let _ = tokio::time::timeout(FORM_RETRY_DELAY, leader.changed()).await;
    }
}

/// Adds this node's shard to a cluster that was formed without it.
pub(crate) async fn join(router: Arc<Router>, shard: Shard) {
    let change = Change::AddShard(shard.clone());
    let mut last_error = String::new();
    loop {
        let known = &router.meta.topology;
        // Look for the node rather than the shard: an earlier shard may have had the same number.
        let is_in = known.is_confirmed() && known.now().replica(router.node_id).is_some();
        // A group that has claimed its slots was in the cluster before. If it was removed since, it must not
        // join again.
        if is_in || router.shard.has_claimed_slots() {
            return;
        }
        // A replica joining an existing shard does not register a new one; it becomes a voter once it has
        // joined.
        if router.shard.group().votes()
            && let Err(why) = router.meta.change(&change).await
        {
            let why = why.to_string();
            if why != last_error {
                tracing::warn!("shard {} has not joined yet: {why}", shard.id);
                last_error = why;
            }
        }
        tokio::time::sleep(FORM_RETRY_DELAY).await;
    }
}
