//! Raises the feature level of this node's groups once every node of the cluster understands it; decision 0022.
//!
//! Invariant: no client is served below [`SERVED_MIN`]. A group rises to that level with a quorum alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, level};
use cluster::admin::proto::StatusResponse;
use cluster::admin::proto::admin_client::AdminClient;
use cluster::fleet::{Fleet, Machine};
use cluster::topology::Shard;
use futures::future::join_all;
use proto::admin::DescribeRequest;
use proto::admin::machine_service_client::MachineServiceClient;
use raft::{Group, LEVEL_MAX, Level, NodeId};

use crate::meta::{META_SHARD, machine_name};
use crate::router::Router;

/// The lowest level at which clients are served. Below it, commands over several shards are not atomic.
pub const SERVED_MIN: Level = level::TRANSACTIONS;

/// A node that has run a version for this long is not likely to be downgraded.
const STAYS_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// Delay before the first check whether the level can be raised; it doubles with each check. Short, since a new
/// cluster should start at its final level.
const CHECK_DELAY: Duration = Duration::from_millis(100);
const CHECK_DELAY_MAX: Duration = Duration::from_secs(60);
/// The longest delay in a new cluster, whose nodes may start minutes apart.
const NEW_CHECK_DELAY_MAX: Duration = Duration::from_millis(400);
/// Timeout for a node's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while a node waits to be admitted, or clients wait for [`SERVED_MIN`].
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a new cluster at [`SERVED_MIN`] refuses clients until it is at its final level: a few of the checks above.
const FIRST_RISE_TIMEOUT: Duration = Duration::from_millis(500);
const FIRST_RISE_POLL: Duration = Duration::from_millis(5);

/// What a leader has to know of every node before it raises the feature level.
#[derive(Clone, Debug, Default)]
pub struct UpgradeStatus {
    /// The highest level that the node's version understands.
    pub level_max: Level,
    /// The lowest level of the node's groups.
    pub level: Level,
    /// Whether a downgrade of the node is unlikely or impossible: this version has run for long, or created the
    /// data folder, or has already changed its formats.
    pub stays: bool,
    version: String,
}

impl UpgradeStatus {
    /// The status of this node.
    pub fn of(router: &Router) -> UpgradeStatus {
        let level = router.groups().map(Group::level).min().unwrap_or_default();
        let has_risen = router.groups().any(|group| group.level() == LEVEL_MAX);
        let uptime = Duration::from_millis(router.uptime_ms());
        UpgradeStatus {
            level_max: LEVEL_MAX,
            level,
            stays: uptime >= STAYS_AFTER || router.shard.group().began_empty() || has_risen,
            version: env!("CARGO_PKG_VERSION").into(),
        }
    }
}

impl From<StatusResponse> for UpgradeStatus {
    fn from(response: StatusResponse) -> UpgradeStatus {
        let StatusResponse { level_max, level, stays, version, .. } = response;
        UpgradeStatus { level_max, level, stays, version }
    }
}

/// Periodically tries to raise the groups that this node leads, until all its groups are at the highest level.
pub async fn run(router: Arc<Router>) {
    let mut backoff = Backoff::new(CHECK_DELAY, CHECK_DELAY_MAX);
    let mut is_urgent = true;
    loop {
        let mut delay = backoff.next_delay();
        if is_urgent && delay > NEW_CHECK_DELAY_MAX {
            delay = NEW_CHECK_DELAY_MAX;
            backoff.reset();
        }
        tokio::time::sleep(delay).await;
        if router.groups().all(|group| group.level() >= LEVEL_MAX) {
            return;
        }
        let mut raised = raise_to_served(&router).await;
        let is_too_low = router.groups().any(|group| group.level() < SERVED_MIN);
        if !is_too_low || raised.is_err() {
            raised = raise(&router, Reason::Periodic).await;
        }
        let takes_long = matches!(
            raised,
            Err(UpgradeError::NotUpgraded(..)
                | UpgradeError::MayDowngrade(_)
                | UpgradeError::OldSpare(_))
        );
        is_urgent = is_too_low || (router.shard.group().began_empty() && !takes_long);
        if let Err(why) = raised {
            tracing::debug!("the feature level is not raised yet: {why}");
        }
    }
}

/// The level from which a gateway serves. Older nodes send it no messages, and do not wait until it has new users.
pub const GATEWAY_MIN: Level = level::INCARNATIONS;

/// On a gateway: keeps its own group at the level of shard 0, so that it admits the same commands.
pub(crate) async fn follow_cluster(router: Arc<Router>) {
    const DELAY_MAX: Duration = Duration::from_secs(2);
    let (group, mut backoff) = (router.shard.group(), Backoff::new(FIRST_RISE_POLL, DELAY_MAX));
    let mut too_low_since = None;
    while group.level() < LEVEL_MAX {
        tokio::time::sleep(backoff.next_delay()).await;
        let Some(leader) = router.leader_of(META_SHARD) else { continue };
        let level =
            ask_status(&router, leader).await.map_or(0, |status| status.level.min(LEVEL_MAX));
        // A new cluster passes such a level. With it, the machine would count as ready before it accepts clients.
        let may_pass = (SERVED_MIN..GATEWAY_MIN).contains(&level)
            && too_low_since.get_or_insert_with(tokio::time::Instant::now).elapsed()
                < DELAY_MAX / 2;
        if level > group.level()
            && !may_pass
            && let Err(why) = group.raise_level(level).await
        {
            tracing::debug!("the feature level is not raised yet: {why}");
        }
    }
}

/// Why the feature level was not raised, or a node was not admitted.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// Try again.
    #[error("this node has not received the cluster's topology yet: try again")]
    NoTopology,
    /// Try again when that node runs.
    #[error(transparent)]
    Unreachable(#[from] StatusError),
    /// This group did not commit the new level: try again.
    #[error("group {0}: {1}")]
    NotRaised(u32, String),
    /// Wait, or finish the upgrade explicitly.
    #[error("node {0} may still be downgraded: its version has run for less than a day")]
    MayDowngrade(NodeId),
    /// Upgrade this member, which runs this version.
    #[error("node {0} runs Ringfort {1}: upgrade it first")]
    NotUpgraded(NodeId, String),
    /// Upgrade this machine, which has no replica.
    #[error("machine {0} runs an older Ringfort: upgrade it first, or drain it")]
    OldSpare(cluster::Address),
    /// Try again when that machine runs.
    #[error("machine {0} does not answer, and may run an older Ringfort: start it, or drain it")]
    SilentSpare(cluster::Address),
    /// This member runs a version that cannot reach [`SERVED_MIN`].
    #[error(
        "node {0} runs Ringfort {1}, which cannot share a cluster with this version: upgrade all nodes to 0.3.0 and \
         run `ringfort admin upgrade --finish`, or stop them all before you start this version"
    )]
    SkipsRelease(NodeId, String),
    /// This member, of this older version, serves below [`SERVED_MIN`].
    #[error(
        "node {0} runs Ringfort {1} below feature level {SERVED_MIN}: start all nodes and run `ringfort admin upgrade \
         --finish`, or stop them all and start this version"
    )]
    Unfinished(NodeId, String),
    /// Upgrade this node before it joins.
    #[error(
        "node {0} runs Ringfort {1}, which does not understand what this cluster writes: start it with {ours}",
        ours = env!("CARGO_PKG_VERSION")
    )]
    TooOld(NodeId, String),
    /// Correct the joining node's address.
    #[error(transparent)]
    Address(#[from] raft::StorageError),
}

/// Why another node's status is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StatusError {
    /// The topology lacks it.
    #[error("node {0} has no address")]
    NoAddress(NodeId),
    /// It is down or slow.
    #[error("node {0} does not answer")]
    NoAnswer(NodeId),
    /// The call failed.
    #[error("node {0}: {1}")]
    Failed(NodeId, String),
    /// The first node has taken over the address of the second.
    #[error("node {0} answers at the address of node {1}")]
    OtherNode(NodeId, NodeId),
}

/// Waits until the shard is at [`SERVED_MIN`], however long that takes. A node that began empty then waits briefly for
/// the highest level, so that its first clients can use every command.
pub async fn wait_for_first_rise(router: &Router) {
    let group = router.shard.group();
    if group.began_empty()
        && !router.mode().is_clustered()
        && let Err(why) = finish(router).await
    {
        tracing::debug!("the feature level is not raised yet: {why}");
    }
    let reached = async |level| {
        while group.level() < level {
            tokio::time::sleep(FIRST_RISE_POLL).await;
        }
    };
    reached(if router.is_gateway() { GATEWAY_MIN } else { SERVED_MIN }).await;
    if group.began_empty() {
        // A node may be absent, or run the previous release.
        let _ = tokio::time::timeout(FIRST_RISE_TIMEOUT, reached(LEVEL_MAX)).await;
    }
}

/// Fails if nodes of an older release keep this node's shard below [`SERVED_MIN`].
pub async fn check_older_nodes(router: &Router) -> Result<(), UpgradeError> {
    match router.shard.group().level() < SERVED_MIN {
        true => check_statuses(&answering(router).await, |_| true),
        false => Ok(()),
    }
}

/// Fails if a node cannot reach [`SERVED_MIN`], or if one that `counts` may be serving below it.
fn check_statuses(
    statuses: &[(NodeId, UpgradeStatus)],
    counts: impl Fn(NodeId) -> bool,
) -> Result<(), UpgradeError> {
    // Then the cluster has decided, and the other groups follow.
    if statuses.iter().any(|(_, status)| status.level >= SERVED_MIN) {
        return Ok(());
    }
    if let Some((id, status)) = statuses.iter().find(|(_, status)| status.level_max < SERVED_MIN) {
        return Err(UpgradeError::SkipsRelease(*id, status.version.clone()));
    }
    let older = statuses.iter().find(|(id, status)| status.level_max == SERVED_MIN && counts(*id));
    older.map_or(Ok(()), |(id, status)| Err(UpgradeError::Unfinished(*id, status.version.clone())))
}

/// Raises each group that this node leads to [`SERVED_MIN`], if a majority of its voters understands that.
async fn raise_to_served(router: &Router) -> Result<(), UpgradeError> {
    let is_due = |group: &&Group| group.leads() && group.level() < SERVED_MIN;
    let (led, topology) = (router.groups().filter(is_due).collect::<Vec<_>>(), router.topology());
    if led.is_empty() {
        return Ok(());
    } else if topology.shard(META_SHARD).is_none() {
        return Err(UpgradeError::NoTopology);
    }
    let statuses = answering(router).await;
    // Older leaders of other shards would go on serving below it. Older followers rise with their group.
    let is_of_other_shard =
        |id| topology.replica(id).is_some_and(|(shard, _)| shard.id != router.shard.id());
    check_statuses(&statuses, is_of_other_shard)?;
    let understands = |voter: &NodeId| {
        statuses.iter().any(|(id, status)| id == voter && status.level_max >= SERVED_MIN)
    };
    for group in led {
        let (able, unknown): (Vec<_>, Vec<_>) =
            group.status().voters.into_iter().partition(understands);
        if let Some(silent) = unknown.first().filter(|_| unknown.len() >= able.len()) {
            return Err(StatusError::NoAnswer(*silent).into());
        }
        let raised = group.raise_level(SERVED_MIN).await;
        raised.map_err(|error| UpgradeError::NotRaised(group.id(), error.to_string()))?;
    }
    Ok(())
}

/// The statuses of the nodes that answer, of the cluster and of this node's shard, which may not have joined yet.
async fn answering(router: &Router) -> Vec<(NodeId, UpgradeStatus)> {
    let mut nodes: BTreeSet<NodeId> =
        router.groups().flat_map(|group| group.status().voters).collect();
    nodes.extend(router.close_nodes());
    let asked =
        nodes.into_iter().map(|id| tokio::time::timeout(ADMISSION_TIMEOUT, ask(router, id)));
    join_all(asked).await.into_iter().flatten().flatten().collect()
}

/// Raises the groups that this node leads now, if every node understands a higher level. Downgrades are then
/// impossible.
pub async fn finish(router: &Router) -> Result<(), UpgradeError> {
    raise(router, Reason::Asked).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The level rises only if no node is likely to be downgraded.
    Periodic,
    Asked,
}

/// Raises the groups that this node leads to the highest level that all nodes understand, if all are ready for
/// that. Otherwise the error names a node that is not.
async fn raise(router: &Router, reason: Reason) -> Result<(), UpgradeError> {
    let led: Vec<&Group> =
        router.groups().filter(|group| group.leads() && group.level() < LEVEL_MAX).collect();
    if led.is_empty() {
        return Ok(());
    }
    let topology = router.topology();
    if router.mode().is_clustered()
        && !(router.is_in_cluster() && router.meta.topology.is_confirmed())
    {
        return Err(UpgradeError::NoTopology);
    }
    let mut nodes: Vec<NodeId> = topology.replicas().map(|(_, replica)| replica.node_id).collect();
    let close = router.close_nodes();
    // In a large fleet, shard 0 asks all nodes and the others follow it.
    let follows = close.len() < nodes.len() && reason == Reason::Periodic;
    if follows {
        let leader = router.leader_of(META_SHARD).ok_or(UpgradeError::NoTopology)?;
        if ask(router, leader).await?.1.level < LEVEL_MAX {
            return Err(UpgradeError::NotRaised(router.shard.id(), "it waits for shard 0".into()));
        }
        nodes = close;
    }
    let asked = join_all(nodes.into_iter().map(|node| ask(router, node))).await;
    let mut target = LEVEL_MAX;
    for answer in asked {
        let (id, status) = answer?;
        if led.iter().any(|group| status.level_max <= group.level()) {
            return Err(UpgradeError::NotUpgraded(id, status.version));
        }
        if reason == Reason::Periodic && !status.stays {
            return Err(UpgradeError::MayDowngrade(id));
        }
        target = target.min(status.level_max);
    }
    if !follows {
        expect_upgraded_spares(router, target).await?;
    }
    for group in led {
        let raised = group.raise_level(target).await;
        raised.map_err(|error| UpgradeError::NotRaised(group.id(), error.to_string()))?;
    }
    Ok(())
}

/// An older spare would get a replica that it cannot run. It has no node to ask, so the machine is asked.
async fn expect_upgraded_spares(router: &Router, target: raft::Level) -> Result<(), UpgradeError> {
    let topology = router.topology();
    let has_node = |machine: &Machine| {
        machine.seat_ids().any(|((_, at), _)| topology.replicas().any(|(_, it)| it.client == at))
    };
    let spares = topology.fleet().into_iter().flat_map(Fleet::active).filter(|it| !has_node(it));
    let asked = spares.map(async |spare| {
        let channel = router.peers.machine(&machine_name(spare));
        let silent = || UpgradeError::SilentSpare(spare.address.clone());
        let mut client = MachineServiceClient::new(channel.ok_or_else(silent)?);
        let asked = client.describe(DescribeRequest { known_epoch: u64::MAX });
        let answer = tokio::time::timeout(STATUS_TIMEOUT, asked).await.ok().and_then(Result::ok);
        match answer.ok_or_else(silent)?.get_ref().level_max >= target {
            true => Ok(()),
            false => Err(UpgradeError::OldSpare(spare.address.clone())),
        }
    });
    join_all(asked).await.into_iter().collect()
}

async fn ask(router: &Router, id: NodeId) -> Result<(NodeId, UpgradeStatus), StatusError> {
    match id == router.node_id {
        true => Ok((id, UpgradeStatus::of(router))),
        false => Ok((id, recent_status(router, id).await?.into())),
    }
}

/// [`ask_status`] for a question that every node asks every other. The answer may be half a second old.
pub async fn recent_status(router: &Router, id: NodeId) -> Result<StatusResponse, StatusError> {
    let shared = router.siblings.status((router.node_id, id), ask_status(router, id));
    tokio::time::timeout(STATUS_TIMEOUT, shared).await.map_err(|_| StatusError::NoAnswer(id))?
}

/// The status of another node, without its topology.
pub async fn ask_status(router: &Router, id: NodeId) -> Result<StatusResponse, StatusError> {
    let channel = router.peers.channel(id).ok_or(StatusError::NoAddress(id))?;
    let mut admin = AdminClient::new(channel);
    let answer =
        tokio::time::timeout(STATUS_TIMEOUT, admin.status(cluster::admin::WITHOUT_TOPOLOGY)).await;
    let answer = answer.map_err(|_| StatusError::NoAnswer(id))?;
    let answer = answer.map_err(|status| StatusError::Failed(id, status.message().into()))?;
    let status = answer.into_inner();
    match status.node_id == id {
        true => Ok(status),
        false => Err(StatusError::OtherNode(status.node_id, id)),
    }
}

/// Refuses a node whose version is too old for a group.
pub async fn admit(
    router: &Router,
    id: NodeId,
    peer: &str,
    group: &Group,
) -> Result<(), UpgradeError> {
    // Keep a known address: a request with another node's id must not redirect that node's traffic.
    if router.peers.address(id).is_none() {
        router.peers.set(id, peer)?;
    }
    // Accept a node that does not answer: the next step, catching up, fails with an error that names it.
    let asked = tokio::time::timeout(ADMISSION_TIMEOUT, ask(router, id)).await;
    let Ok(Ok((_, status))) = asked else { return Ok(()) };
    if status.level_max >= group.level() {
        return Ok(());
    }
    Err(UpgradeError::TooOld(id, status.version))
}

/// Refuses a shard that joins the cluster if the version of any of its nodes is too old.
pub async fn admit_shard(
    router: &Router,
    shard: &Shard,
    group: &Group,
) -> Result<(), UpgradeError> {
    let admitted = shard.replicas.iter().map(async |replica| {
        admit(router, replica.node_id, &replica.peer.to_string(), group).await
    });
    join_all(admitted).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(nodes: &[(Level, Level)]) -> Result<(), UpgradeError> {
        let status = |&(level, level_max)| UpgradeStatus { level, level_max, ..Default::default() };
        check_statuses(&(1..).zip(nodes.iter().map(status)).collect::<Vec<_>>(), |_| true)
    }

    #[test]
    fn only_older_nodes_that_run_keep_a_cluster_below_the_served_level() {
        assert!(checked(&[(0, 4), (2, 4)]).is_ok());
        assert!(matches!(checked(&[(2, 4), (2, 3)]), Err(UpgradeError::Unfinished(2, _))));
        assert!(matches!(
            checked(&[(2, 4), (2, 3), (2, 2)]),
            Err(UpgradeError::SkipsRelease(3, _))
        ));
        assert!(checked(&[(0, 4), (3, 3), (2, 2)]).is_ok(), "one outdated node stops no other");
    }
}
