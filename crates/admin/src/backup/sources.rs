//! Chooses the node that sends each shard's data, and has all of them begin at one moment.

use std::time::Duration;

use base::level;
use cluster::admin::Admin;
use cluster::admin::proto::{BackupPiece, HoldWritesRequest, WritesHeld};
use cluster::survey::{Survey, Surveyed};
use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use super::SILENCE_MAX;
use crate::error::{Error, Result};

/// Attempts to hold the writes back, and the time between them. Together they outlast an election.
const ATTEMPTS_MAX: usize = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A shard's data on their way.
pub(super) struct Source<'a> {
    pub(super) node: &'a Surveyed,
    pub(super) pieces: Streaming<BackupPiece>,
}

impl Source<'_> {
    /// About how many keys it sends.
    pub(super) fn keys(&self) -> u64 {
        self.node.answer.as_ref().map_or(0, |status| status.keys)
    }
}

/// A node that is ready to send a shard's data.
struct Chosen<'a> {
    shard: u32,
    node: &'a Surveyed,
    admin: Admin,
    /// The log entry that it must have applied before.
    applied_min: u64,
}

/// Begins the copies of all shards, in the topology's order. They are of one moment, unless a shard has no leader or
/// the cluster has no transactions across shards.
pub(super) async fn begin<'a>(
    survey: &'a Survey,
    without_leader: bool,
    target: &str,
) -> Result<Vec<Source<'a>>> {
    let shards = &survey.topology.shards;
    let can_hold = |shard: u32| {
        let status = survey.leader(shard).and_then(|leader| leader.answer.as_ref().ok());
        status.is_some_and(|status| status.level >= level::TRANSACTIONS)
    };
    let holds = shards.len() > 1
        && survey.topology.migration.is_none()
        && shards.iter().all(|shard| can_hold(shard.id));
    let mut attempt = 0;
    loop {
        // A follower may lag by more than the writes can wait.
        let chosen =
            shards.iter().map(|shard| choose(survey, shard.id, without_leader, attempt == 0));
        let chosen = try_join_all(chosen).await?;
        if !holds {
            return begin_all(chosen, target).await;
        }
        attempt += 1;
        match timeout(SILENCE_MAX, begin_held(chosen, target)).await {
            Ok(Err(Error::Unavailable(_))) if attempt < ATTEMPTS_MAX => sleep(RETRY_DELAY).await,
            Ok(begun) => return begun,
            Err(_) => return Err(no_moment("a node does not answer")),
        }
    }
}

async fn begin_held<'a>(mut chosen: Vec<Chosen<'a>>, target: &str) -> Result<Vec<Source<'a>>> {
    let (end, ended) = oneshot::channel::<()>();
    let end_message = futures::stream::once(async move {
        // Sent or dropped, it ends the hold.
        let _ = ended.await;
        HoldWritesRequest {}
    });
    let mut hold = chosen[0].admin.hold_writes(end_message).await?;
    let WritesHeld { indexes } = next(&mut hold).await?;
    for one in &mut chosen {
        one.applied_min = indexes.get(&one.shard).copied().unwrap_or(one.applied_min);
    }
    let sources = begin_all(chosen, target).await?;
    drop(end);
    next(&mut hold).await?;
    Ok(sources)
}

async fn next(hold: &mut Streaming<WritesHeld>) -> Result<WritesHeld> {
    let message = hold.message().await.map_err(|status| no_moment(status.message()))?;
    message.ok_or_else(|| no_moment("a node has stopped"))
}

fn no_moment(why: &str) -> Error {
    Error::Unavailable(format!(
        "cannot copy all shards at one moment, since {why}: see `ringfort admin status`"
    ))
}

/// A node has pinned its data when it answers.
async fn begin_all<'a>(chosen: Vec<Chosen<'a>>, target: &str) -> Result<Vec<Source<'a>>> {
    let begin = async |Chosen { node, mut admin, applied_min, .. }| {
        let pieces = timeout(SILENCE_MAX, admin.backup(applied_min, target)).await;
        let pieces = pieces
            .map_err(|_| Error::Unavailable(format!("node {} does not answer", node.node_id)))?;
        Ok(Source { node, pieces: pieces? })
    };
    try_join_all(chosen.into_iter().map(begin)).await
}

async fn choose(
    survey: &Survey,
    shard: u32,
    without_leader: bool,
    prefers_follower: bool,
) -> Result<Chosen<'_>> {
    let (node, applied_min) = source(survey, shard, without_leader, prefers_follower)?;
    Ok(Chosen { shard, node, admin: survey.connect(node).await?, applied_min })
}

/// The node that sends a shard's data, and the log entry that it must have applied before. A healthy follower is
/// better, since a backup takes memory that the leader needs. All writes would wait for a degraded one to begin.
fn source(
    survey: &Survey,
    shard: u32,
    without_leader: bool,
    prefers_follower: bool,
) -> Result<(&Surveyed, u64)> {
    let replicas = survey.shard(shard).unwrap_or_default();
    if let Some(leader) = survey.leader(shard) {
        let committed = leader.group().map_or(0, |group| group.committed);
        let follower =
            replicas.into_iter().find(|one| prefers_follower && one.is_healthy() && !one.leads());
        return Ok((follower.unwrap_or(leader), committed));
    }
    if !without_leader {
        return Err(Error::Unavailable(format!(
            "shard {shard} has no leader: wait for one, or back up the most recent replica with \
             `ringfort admin backup --without-leader`"
        )));
    }
    let applied = |node: &&Surveyed| node.group().map(|group| group.applied);
    let furthest = replicas.into_iter().filter(|node| applied(node).is_some()).max_by_key(applied);
    furthest
        .map(|node| (node, 0))
        .ok_or_else(|| Error::Unavailable(format!("no replica of shard {shard} answers")))
}
