//! A node's side of a recovery: as a shard's survivor, or as the replacement of all its replicas. Decision 0042.
//!
//! The survivor restarts, since Raft cannot be told to forget its members. While its record has the request, every
//! start makes it the only member of its groups, so a kill at any moment only repeats that.

use std::io;
use std::time::Duration;

use cluster::admin::proto::RecoverRequest;
use cluster::topology::{Recovery, Topology};
use prost::Message as _;
use raft::{Life, NodeRecord};
use routing::META_SHARD;

use crate::node::Node;

/// Time for the answer to the request to leave.
const ANSWER_WAIT: Duration = Duration::from_millis(200);

/// The recovery that was accepted, and is not complete.
pub(crate) fn pending(record: &NodeRecord) -> io::Result<Option<Recovery>> {
    let Life::Recovering(request) = &record.get().life else { return Ok(None) };
    let damaged =
        |why: String| io::Error::other(format!("the stored request for a recovery: {why}"));
    let request = RecoverRequest::decode(&*request.0).map_err(|why| damaged(why.to_string()))?;
    of_request(&request).map(Some).map_err(damaged)
}

fn of_request(request: &RecoverRequest) -> Result<Recovery, String> {
    let newest =
        Topology::decode(&request.topology).map_err(|why| format!("its topology: {why}"))?;
    let newest = (request.shard == META_SHARD).then(|| Box::new(newest));
    Ok(Recovery {
        shard: request.shard,
        given_up: request.given_up.clone(),
        newest,
        replacement: None,
        at_ms: base::unix_ms(),
    })
}

/// Stores a request, and has the node restart. An error is a sentence for the user, and nothing has changed.
pub(crate) async fn accept(node: &Node, request: RecoverRequest) -> Result<(), String> {
    let (id, shard) = (node.router.node_id(), request.shard);
    let recovery = of_request(&request)?;
    if shard != node.shard.id() || recovery.given_up.contains(&id) || node.router.awaits_restore() {
        return Err(format!("node {id} is no survivor of shard {shard}"));
    } else if recovery
        .newest
        .is_some_and(|newest| newest.cluster_id() != node.router.identity().cluster())
    {
        return Err(format!("node {id} belongs to another cluster"));
    } else if node.router.groups().all(crate::readiness::has_working_leader) {
        return Err(format!("shard {shard} has a leader again, so there is nothing to recover"));
    }
    // If its folder is an old copy, that is the best there is.
    node.shard.group().accept_data().await.map_err(|error| error.to_string())?;
    let written = set_life(node, Life::Recovering(request.encode_to_vec().into())).await;
    written.map_err(|error| format!("node {id} cannot store the request: {error}"))?;
    // An error means that it was requested twice.
    let _ = node.recovery_requested.set(());
    Ok(())
}

/// Completes the recovery for which the node has restarted. Returns when it has to restart for one; an error says why
/// it has to stop.
pub(crate) async fn run(node: &Node) -> Result<(), String> {
    let completed = async {
        if let Some(recovery) = pending(node.record()).map_err(|error| error.to_string())? {
            routing::recovery::complete(&node.router, recovery).await?;
            set_life(node, Life::Member)
                .await
                .map_err(|error| format!("cannot end the recovery: {error}"))?;
            tracing::info!("the recovery is complete: other replicas can join");
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        failed = completed => return failed,
        _ = node.recovery_requested.wait() => {}
    }
    tokio::time::sleep(ANSWER_WAIT).await;
    Ok(())
}

/// Resolves when the node learns that it was given up, with the reason why it has to stop. It keeps that, since at
/// each start it could otherwise form a majority with others like it until it is told again.
pub(crate) async fn given_up(node: &Node) -> String {
    let why = routing::recovery::given_up(&node.router).await;
    if let Err(error) = set_life(node, Life::GivenUp(why.clone())).await {
        tracing::warn!("cannot note that this node was given up: {error}");
    }
    why
}

/// Why the node of this data folder must not start, if it was given up.
pub(crate) fn was_given_up(dir: &std::path::Path) -> Option<String> {
    match &NodeRecord::open(dir).ok()?.get().life {
        Life::GivenUp(why) => Some(why.clone()),
        _ => None,
    }
}

/// Lets a node that awaits a restore serve. Returns whether it did await one.
pub(crate) async fn end_restore(node: &Node) -> io::Result<bool> {
    if !node.router.awaits_restore() {
        return Ok(false);
    }
    set_life(node, Life::Member).await.map_err(io::Error::other)?;
    node.router.end_restore();
    Ok(true)
}

/// A node that was given up stays so.
async fn set_life(node: &Node, next: Life) -> raft::StorageResult<()> {
    let change = |state: &mut raft::NodeState| {
        if !matches!(state.life, Life::GivenUp(_)) {
            state.life = next;
        }
    };
    node.record().save(change).await
}
