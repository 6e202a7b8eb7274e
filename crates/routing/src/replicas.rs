//! Adds replicas to shards and removes them, both in the Raft groups and in the topology.
//!
//! A replica is *reserved* first: it is added to the topology with a new id, and its node can be started. Then
//! it joins its groups: the shard's and, on shard 0, the meta group. Removal works in reverse: first the
//! groups, then the topology. Every request is idempotent, so any node can be asked, and asked again after a
//! failure.
//!
//! Between these two steps, a replica that leaves looks like one that has yet to join, and a planner may ask to add it.
//! The leader that has removed it refuses. If another one agrees, it removes the replica again when the topology has.

use std::sync::Arc;
use std::time::Duration;

use cluster::admin::proto::admin_client::AdminClient;
use cluster::admin::proto::{ChangeMemberRequest, MemberChange};
use cluster::topology::{Change, Replica, Topology};
use raft::{Group, GroupId, MemberError, NodeId};
use tokio::time::Instant;

use crate::meta::{ChangeError, META_GROUP, META_SHARD};
use crate::router::Router;
use crate::upgrade;

/// Attempts to change the topology when other changes conflict.
const ATTEMPTS_MAX: usize = 20;

/// How long to search for a group's leader: several elections, and the start of a node.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// Longest wait for a leader's answer to one change: a joining replica may have much data to receive.
const STEP_TIMEOUT: Duration = Duration::from_secs(1_800);

/// A node that answers "not the leader" only after this long had led, and worked on the change.
const WORKED_ON_MIN: Duration = Duration::from_secs(2);

/// Interval of a leader's check for members that the topology has removed.
const STRAY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why a replica was not added or removed; a sentence for an operator.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The request is not valid in the present state.
    #[error("{0}")]
    Refused(String),
    /// No leader answered: the request may be repeated.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ChangeError> for ReplicaError {
    fn from(error: ChangeError) -> ReplicaError {
        match error {
            ChangeError::Refused(why) => ReplicaError::Refused(why),
            ChangeError::Unavailable => ReplicaError::Unavailable(error.to_string()),
        }
    }
}

/// Logs a warning when this node was removed, now or before it started, and keeps it from ever leading again.
pub async fn notice_removal(router: Arc<Router>) {
    let mut changes = router.meta.topology.changes();
    loop {
        if router.meta.topology.is_confirmed() && router.topology().has_removed(router.node_id) {
            // A machine sees to that itself.
            if router.peers.hub().own_id().is_none() {
                tracing::warn!(
                    "this node was removed from the cluster: stop it, and never use its id and data again"
                );
            }
            router.shard.note_removal();
            return;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// While this node leads a group, removes its members that the topology no longer has. Nothing else would show them,
/// and their votes would be missing in every quorum.
pub async fn remove_strays(router: Arc<Router>) {
    loop {
        base::tick(STRAY_CHECK_INTERVAL).await;
        let groups = groups_of(router.shard.id()).filter_map(|id| local_group(&router, id));
        for group in groups.filter(|group| group.leads()) {
            let topology = router.topology();
            // A shard that is given up keeps its members to the end.
            if !router.meta.topology.is_confirmed() || topology.replica(router.node_id).is_none() {
                break;
            }
            let mut members = group.members().into_iter().map(|member| member.node);
            // The next check repeats a failed attempt.
            if let Some(stray) = members.find(|node| topology.has_removed(*node))
                && group.remove(stray, 0).await.is_ok()
            {
                tracing::warn!("removed node {stray} from its group: it had left the cluster");
            }
        }
    }
}

/// Adds a replica to the topology and returns its id: a new one if `replica` has 0.
pub async fn reserve(router: &Router, shard: u32, replica: Replica) -> Result<u64, ReplicaError> {
    let mut last = ChangeError::Unavailable;
    for _ in 0..ATTEMPTS_MAX {
        let topology = router.topology();
        let replicas = &topology.shard(shard).ok_or_else(|| no_shard(shard))?.replicas;
        let same = |known: &&Replica| known.peer == replica.peer && known.client == replica.client;
        if let Some(known) = replicas.iter().find(same) {
            return Ok(known.node_id);
        }
        let node_id = match replica.node_id {
            0 => topology.next_node_id(),
            given => given,
        };
        let mut next = replicas.clone();
        next.push(Replica { node_id, ..replica.clone() });
        match set_replicas(router, &topology, shard, next).await {
            Ok(()) => return Ok(node_id),
            Err(error) => last = error,
        }
        if router.topology().epoch() == topology.epoch() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Err(last.into())
}

/// Adds a reserved replica, whose node is running, to its groups. It is a voter when this returns.
pub async fn add(router: &Router, node_id: u64) -> Result<(), ReplicaError> {
    let topology = router.topology();
    let (shard, replica) = topology.replica(node_id).ok_or_else(|| no_node(node_id))?;
    let peer = replica.peer.to_string();
    for change in [MemberChange::Add, MemberChange::Promote] {
        for group in groups_of(shard.id) {
            let request = request(group, node_id, &peer, change);
            change_on_leader(router, shard.id, request).await?;
        }
    }
    tracing::info!(node = node_id, shard = shard.id, "a replica was added");
    Ok(())
}

/// Removes a replica from its groups and from the topology, unless fewer than `voters_min` voters would remain.
pub async fn remove(router: &Router, node_id: u64, voters_min: u32) -> Result<(), ReplicaError> {
    let topology = router.topology();
    if node_id >= topology.next_node_id() {
        return Err(ReplicaError::Refused(format!("there has never been a node {node_id}")));
    }
    let Some((shard, replica)) = topology.replica(node_id) else { return Ok(()) };
    let (shard, peer) = (shard.id, replica.peer.to_string());
    for group in groups_of(shard) {
        let request = request(group, node_id, &peer, MemberChange::Remove);
        change_on_leader(router, shard, ChangeMemberRequest { voters_min, ..request }).await?;
    }
    let mut last = ChangeError::Unavailable;
    for _ in 0..ATTEMPTS_MAX {
        let topology = router.topology();
        if topology.replica(node_id).is_none() {
            tracing::info!(node = node_id, shard, "a replica was removed");
            return Ok(());
        }
        let mut next = topology.shard(shard).ok_or_else(|| no_shard(shard))?.replicas.clone();
        next.retain(|replica| replica.node_id != node_id);
        if let Err(error) = set_replicas(router, &topology, shard, next).await {
            last = error;
        }
        if router.topology().epoch() == topology.epoch() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Err(last.into())
}

/// Changes a member of a group on this node. `Ok(Err(leader))`: another node leads.
pub async fn change_member(
    router: &Router,
    request: &ChangeMemberRequest,
) -> Result<Result<(), Option<NodeId>>, ReplicaError> {
    let group = local_group(router, request.group).ok_or_else(|| {
        ReplicaError::Refused(format!("this node has no replica of group {}", request.group))
    })?;
    if request.change() != MemberChange::Remove && router.topology().has_removed(request.node_id) {
        return Err(ReplicaError::Refused(format!(
            "node {} has left the cluster",
            request.node_id
        )));
    }
    if request.change() == MemberChange::Add && group.leads() {
        let admitted = upgrade::admit(router, request.node_id, &request.peer, group).await;
        admitted.map_err(|why| ReplicaError::Refused(why.to_string()))?;
    }
    let changed = match request.change() {
        MemberChange::Add => group.add_learner(request.node_id, &request.peer).await,
        MemberChange::Promote => group.promote(request.node_id).await,
        MemberChange::Remove => group.remove(request.node_id, request.voters_min as usize).await,
        MemberChange::None => {
            return Err(ReplicaError::Refused("the request names no change".into()));
        }
    };
    let has_moved = || {
        let topology = router.topology();
        topology
            .replica(request.node_id)
            .is_some_and(|(_, known)| known.peer.to_string() == request.peer)
    };
    match changed {
        Ok(()) => Ok(Ok(())),
        // The membership keeps the address with which a replica joined, and the topology has its current one.
        Err(MemberError::OtherAddress { .. }) if has_moved() => Ok(Ok(())),
        Err(MemberError::NotLeader { leader }) => Ok(Err(leader)),
        Err(
            error @ (MemberError::InProgress
            | MemberError::Leaving(_)
            | MemberError::Late
            | MemberError::Stopped),
        ) => Err(ReplicaError::Unavailable(error.to_string())),
        Err(error) => Err(ReplicaError::Refused(error.to_string())),
    }
}

fn request(group: GroupId, node_id: u64, peer: &str, change: MemberChange) -> ChangeMemberRequest {
    ChangeMemberRequest {
        group,
        node_id,
        peer: peer.to_owned(),
        change: change.into(),
        voters_min: 0,
    }
}

/// The groups that a replica of a shard is a member of. The meta group comes first, so that a failure there
/// cannot leave the shard with a voter that the meta group lacks.
fn groups_of(shard: u32) -> impl Iterator<Item = GroupId> {
    (shard == META_SHARD).then_some(META_GROUP).into_iter().chain([shard])
}

fn local_group(router: &Router, group: GroupId) -> Option<&Group> {
    if group == META_GROUP {
        return router.meta.host().map(|host| &host.group);
    }
    (group == router.shard.id()).then_some(router.shard.group())
}

/// Sends a membership change to the group's leader, and searches for it among the shard's replicas.
async fn change_on_leader(
    router: &Router,
    shard: u32,
    request: ChangeMemberRequest,
) -> Result<(), ReplicaError> {
    let mut deadline = Instant::now() + LEADER_TIMEOUT;
    let mut hint = None;
    let mut last_error = format!("shard {shard} has no leader");
    for attempt in 0.. {
        let topology = router.topology();
        let replicas = &topology.shard(shard).ok_or_else(|| no_shard(shard))?.replicas;
        // Without a hint, ask each replica in turn: any of them may lead.
        let target = hint.take().unwrap_or(replicas[attempt % replicas.len()].node_id);
        let started = Instant::now();
        match ask(router, target, &request).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(leader)) => hint = leader.filter(|leader| *leader != target),
            Err(ReplicaError::Refused(why)) => return Err(ReplicaError::Refused(why)),
            Err(ReplicaError::Unavailable(why)) => last_error = why,
        }
        // The node may have worked on the change for long before it lost leadership, so give its successor the
        // full time.
        if hint.is_some() && started.elapsed() > WORKED_ON_MIN {
            deadline = Instant::now() + LEADER_TIMEOUT;
        }
        if Instant::now() >= deadline {
            break;
        }
        if hint.is_none() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Err(ReplicaError::Unavailable(last_error))
}

async fn ask(
    router: &Router,
    target: NodeId,
    request: &ChangeMemberRequest,
) -> Result<Result<(), Option<NodeId>>, ReplicaError> {
    if target == router.node_id {
        return change_member(router, request).await;
    }
    let unavailable = |why: String| ReplicaError::Unavailable(format!("node {target}: {why}"));
    let channel = router.peers.channel(target);
    let channel = channel.ok_or_else(|| unavailable("no address is known".into()))?;
    let mut admin = AdminClient::new(channel);
    let answer = tokio::time::timeout(STEP_TIMEOUT, admin.change_member(request.clone())).await;
    match answer.map_err(|_| unavailable("no answer in time".into()))? {
        Ok(answer) => {
            let answer = answer.into_inner();
            Ok(if answer.made { Ok(()) } else { Err(answer.leader) })
        }
        Err(status) if status.code() == tonic::Code::FailedPrecondition => {
            Err(ReplicaError::Refused(status.message().into()))
        }
        Err(status) => Err(unavailable(status.message().into())),
    }
}

async fn set_replicas(
    router: &Router,
    seen: &Topology,
    shard: u32,
    replicas: Vec<Replica>,
) -> Result<(), ChangeError> {
    let change = Change::SetReplicas { epoch: seen.epoch(), shard, replicas };
    router.meta.change(&change).await.map(|_| ())
}

fn no_shard(shard: u32) -> ReplicaError {
    ReplicaError::Refused(format!("there is no shard {shard}"))
}

fn no_node(node_id: u64) -> ReplicaError {
    ReplicaError::Refused(format!("node {node_id} is a replica of no shard: reserve it first"))
}

#[cfg(test)]
mod tests {
    use cluster::topology::Shard;

    use super::*;

    fn replica(node_id: u64) -> Replica {
        let address = |port: u64| format!("10.0.0.1:{port}").parse().unwrap();
        Replica {
            node_id,
            client: address(7000 + node_id),
            peer: address(17_000 + node_id),
            http: address(27_000 + node_id),
        }
    }

    #[test]
    fn a_removed_node_is_distinguished_from_one_that_has_yet_to_join() {
        let shard = Shard { id: 0, weight: 1, replicas: vec![replica(1), replica(2), replica(3)] };
        let before = Topology::new("c", 1, vec![shard]).unwrap();
        assert!((1..=4).all(|id| !before.has_removed(id)));
        let replicas = vec![replica(1), replica(3)];
        let change = Change::SetReplicas { epoch: 1, shard: 0, replicas };
        let after = Topology::after(Some(&before), &change).unwrap();
        let removed: Vec<u64> = (1..=4).filter(|id| after.has_removed(*id)).collect();
        assert_eq!(removed, [2]);
    }
}
