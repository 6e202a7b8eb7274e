//! A node's background tasks for the topology: receive changes, form the cluster as the meta group's first
//! leader, and add its own shard if the cluster does not have it yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::meta::proto::meta_client::MetaClient;
use cluster::meta::proto::{self, WatchRequest};
use cluster::topology::{Change, Shard, Topology};
use raft::{Identity, NodeId};
use tokio_util::task::AbortOnDropHandle;
use tonic::Streaming;

use crate::meta::{META_SHARD, TOPOLOGY_BYTES_MAX};
use crate::peer_error::PeerError;
use crate::router::Router;

/// Delay before a node is asked again after a failure: short compared with an election.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Longest wait until a node accepts the request.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a starting node asks only its usual sources: longer than an election.
const NEAR_SOURCES_WAIT: Duration = Duration::from_secs(1);

/// Delay between attempts to form a cluster or join one.
const FORM_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Exchanges topologies with the other nodes of the process, for as long as the node exists.
pub(crate) async fn share(router: Arc<Router>) {
    let (own, siblings) = (&router.meta.topology, &router.siblings);
    let (mut own_changes, mut shared) = (own.changes(), siblings.topology());
    loop {
        if own.is_confirmed() {
            siblings.offer(own.now());
        }
        let newest = shared.borrow_and_update().clone();
        if let Some(newest) = newest.filter(|newest| newest.cluster_id() == own.now().cluster_id())
        {
            own.update(newest);
        }
        if router.meta.host().is_some() {
            own.gather_moves().await;
        }
        tokio::select! {
            Ok(()) = own_changes.changed() => {}
            Ok(()) = shared.changed() => {}
            else => return,
        }
    }
}

/// Follows the topology for as long as the node exists. Its sources are the replicas of the meta group, of
/// which the newest topology wins, the other replicas of the shard, since the whole meta group may have been
/// replaced while this node was away, and `others`. A node that gets no topology from these, or has a
/// replica of the meta group, follows all nodes. They send only the epoch, and one node of the process fetches
/// the rest.
pub(crate) async fn follow(router: Arc<Router>, others: Vec<NodeId>) {
    let mut changes = router.meta.topology.changes();
    let mut followers: BTreeMap<NodeId, AbortOnDropHandle<()>> = BTreeMap::new();
    let mut has_waited = false;
    loop {
        let topology = changes.borrow_and_update().clone();
        // A replica of the meta group applies its own log, but the group may have replaced it unnoticed.
        let is_up_to_date =
            (router.meta.topology.is_confirmed() || !has_waited) && router.meta.host().is_none();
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
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(NEAR_SOURCES_WAIT), if !has_waited => has_waited = true,
        }
    }
}

async fn follow_node(router: Arc<Router>, id: NodeId) {
    loop {
        match receive(&router, id).await {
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

async fn receive(router: &Router, id: NodeId) -> Result<(), PeerError> {
    let (known, mut updates) = (&router.meta.topology, watch(router, id, true).await?);
    while let Some(update) = updates.message().await? {
        if update.cluster_id != known.now().cluster_id() {
            return Err(PeerError::Invalid("another cluster's topology".into()));
        }
        // Several nodes send each change, and each to several nodes of this process. A source that hangs must not keep
        // the others waiting.
        let turn = tokio::time::timeout(RETRY_DELAY, router.siblings.fetching.lock()).await;
        let is_known = known.is_confirmed() && update.epoch <= known.now().epoch();
        if is_known || router.siblings.has(update.epoch) {
            continue;
        }
        // A node of 0.3.0 always sends all.
        let whole = match update.shards.is_empty() {
            true => watch(router, id, false).await?.message().await?.ok_or(PeerError::NoAnswer)?,
            false => update,
        };
        let topology = Topology::of_message(&whole);
        router.siblings.offer(topology.map_err(|bad| PeerError::Invalid(bad.to_string()))?.into());
        drop(turn);
    }
    Ok(())
}

async fn watch(
    router: &Router,
    id: NodeId,
    is_brief: bool,
) -> Result<Streaming<proto::Topology>, PeerError> {
    let channel = router.peers.channel(id).ok_or(PeerError::NoAddress)?;
    let mut client = MetaClient::new(channel).max_decoding_message_size(TOPOLOGY_BYTES_MAX);
    let asked = client.watch(router.identity().request(id, WatchRequest { is_brief }));
    let asked = tokio::time::timeout(ASK_TIMEOUT, asked).await.map_err(|_| PeerError::NoAnswer)?;
    Ok(asked?.into_inner())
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
        if known.is_confirmed()
            && router.shard.group().votes()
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
