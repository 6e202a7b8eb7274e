//! A node's side of a recovery: as a shard's survivor, or as the replacement of all its replicas. Decision 0042.
//!
//! ```text
//! DATA/recovery    the `RecoverRequest`, from when it was accepted until it has been carried out
//! DATA/given-up    why this node must not start again
//! DATA/restored    empty; the replacement has its data from a backup, or does without them
//! ```
//!
//! The survivor restarts, since Raft cannot be told to forget its members. While the request is there, every start
//! makes it the only member of its groups, so a kill at any moment only repeats that.

use std::io;
use std::path::Path;
use std::time::Duration;

use base::atomic_file::{self, Readers};
use cluster::admin::proto::RecoverRequest;
use cluster::topology::{Recovery, Topology};
use prost::Message as _;
use routing::META_SHARD;

use crate::config::Config;
use crate::node::Node;

const FILE: &str = "recovery";
const GIVEN_UP: &str = "given-up";
const RESTORED: &str = "restored";

/// Time for the answer to the request to leave.
const ANSWER_WAIT: Duration = Duration::from_millis(200);

/// Whether the node of this data folder is to continue its shard alone.
pub(crate) fn is_pending(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// The recovery that was accepted, and is not complete.
pub(crate) fn pending(dir: &Path) -> io::Result<Option<Recovery>> {
    let file = dir.join(FILE);
    let damaged = |why: String| io::Error::other(format!("{}: {why}", file.display()));
    match std::fs::read(&file) {
        Ok(bytes) => {
            let request =
                RecoverRequest::decode(&*bytes).map_err(|why| damaged(why.to_string()))?;
            of_request(&request).map(Some).map_err(damaged)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(damaged(error.to_string())),
    }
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
    if shard != node.shard.id() || recovery.given_up.contains(&id) {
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
    let file = node.config.data_dir.join(FILE);
    let write = move || atomic_file::write(&file, &request.encode_to_vec(), Readers::Owner);
    let written = tokio::task::spawn_blocking(write).await.expect("a panic ends the process");
    written.map_err(|error| format!("node {id} cannot store the request: {error}"))?;
    // An error means that it was requested twice.
    let _ = node.recovery_requested.set(());
    Ok(())
}

/// Completes the recovery for which the node has restarted. Returns when it has to restart for one; an error says why
/// it has to stop.
pub(crate) async fn run(node: &Node) -> Result<(), String> {
    let dir = &node.config.data_dir;
    let completed = async {
        if let Some(recovery) = pending(dir).map_err(|error| error.to_string())? {
            routing::recovery::complete(&node.router, recovery).await?;
            let removed = atomic_file::remove(&dir.join(FILE));
            removed.map_err(|error| {
                format!("cannot end the recovery in {}: {error}", dir.display())
            })?;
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
    let (file, text) = (node.config.data_dir.join(GIVEN_UP), why.clone());
    let write = move || atomic_file::write(&file, text.as_bytes(), Readers::AsBefore);
    if let Err(error) = tokio::task::spawn_blocking(write).await.expect("a panic ends the process")
    {
        tracing::warn!("cannot note that this node was given up: {error}");
    }
    why
}

/// Why the node of this data folder must not start, if it was given up.
pub(crate) fn was_given_up(dir: &Path) -> Option<String> {
    std::fs::read_to_string(dir.join(GIVEN_UP)).ok()
}

/// Whether the node was assigned to a lost shard, and has not been given its data yet.
pub(crate) fn awaits_restore(config: &Config) -> bool {
    config.cluster.as_ref().is_some_and(|cluster| cluster.origin.awaits_restore)
        && !config.data_dir.join(RESTORED).exists()
}

/// Lets a node that awaits a restore serve. Returns whether it did await one.
pub(crate) async fn end_restore(node: &Node) -> io::Result<bool> {
    if !node.router.awaits_restore() {
        return Ok(false);
    }
    let file = node.config.data_dir.join(RESTORED);
    let write = move || atomic_file::write(&file, b"", Readers::AsBefore);
    tokio::task::spawn_blocking(write).await.expect("a panic ends the process")?;
    node.router.end_restore();
    Ok(true)
}
