//! Readiness: whether this node serves up-to-date data now.
//!
//! A running process is not enough: a replica that is restarting has old data, and a partitioned
//! one cannot know whether its data is current. Kubernetes uses the answer to route clients, and to
//! decide when a rolling update may stop the next replica.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::fleet::GATEWAY_SHARD;
use raft::Group;
use routing::{Presence, upgrade};

use crate::node::host::{Hosted, Phase};
use crate::node::{Host, Node};

/// Committed entries that a ready follower may still have to apply: a few milliseconds' worth at
/// full load.
const LAG_MAX: u64 = 1_000;
/// How long a quorum may take to confirm the leader; an election fits in.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a node is not ready, as the rest of a sentence about it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotReady {
    #[error("has a disk that hangs")]
    DiskHangs,
    #[error("waits for its shard's data from a backup")]
    AwaitsRestore,
    #[error("waits for the previous upgrade: run `ringfort admin upgrade --finish`")]
    AwaitsUpgrade,
    #[error("has a copied or moved data folder, which the other replicas have not accepted")]
    Moved,
    #[error("is starting")]
    Starting,
    #[error("is stopping")]
    Stopping,
    #[error("is not in the cluster")]
    Removed,
    #[error("lacks data that it once acknowledged, and is copying it from its group's leader")]
    Refilling,
    #[error("is the leader, but cannot serve reads: {0}")]
    CannotRead(String),
    #[error("is the leader, but no quorum answers")]
    NoQuorum,
    #[error("receives no heartbeats from a leader")]
    NoLeader,
    #[error("reaches no node of the cluster")]
    CutOff,
    #[error("is {0} entries behind")]
    Behind(u64),
}

/// Whether the node is ready.
pub(crate) async fn check(node: &Node) -> Result<(), NotReady> {
    if node.shard.group().disk_hangs() {
        return Err(NotReady::DiskHangs);
    }
    if node.router.awaits_restore() {
        return Err(NotReady::AwaitsRestore);
    }
    if node.shard.group().storage().is_moved() {
        return Err(NotReady::Moved);
    }
    if !node.is_open.load(Ordering::Relaxed) {
        let awaits_upgrade = node.awaits_upgrade.load(Ordering::Relaxed);
        return Err(if awaits_upgrade { NotReady::AwaitsUpgrade } else { NotReady::Starting });
    }
    if node.drain.has_begun() {
        return Err(NotReady::Stopping);
    }
    if node.router.is_gateway() {
        let (topology, leaders) = (node.router.topology(), node.router.leaders());
        let mut presences =
            topology.replicas().map(|(_, replica)| leaders.presence(replica.node_id));
        return if presences.any(|it| it == Presence::Reachable) {
            Ok(())
        } else {
            Err(NotReady::CutOff)
        };
    }
    if node.mode().is_clustered() && !node.router.is_in_cluster() {
        return Err(NotReady::Removed);
    }
    if !node.shard.group().is_filled() {
        return Err(NotReady::Refilling);
    }
    let is_led = has_working_leader(node.shard.group());
    if node.shard.group().leads() {
        if is_led {
            return Ok(());
        }
        return match tokio::time::timeout(BARRIER_TIMEOUT, node.shard.group().read_barrier()).await
        {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(NotReady::CannotRead(error.to_string())),
            Err(_) => Err(NotReady::NoQuorum),
        };
    }
    check_follower(is_led, node.shard.group().lag())
}

/// Why a machine is not ready, as a line for each reason: none if every node that the cluster relies on is.
///
/// Nobody relies on a replica that is added to a complete machine, or that moves away. But a machine that starts may
/// be the replacement of one that was lost, and the next one must not stop before it has its data. The same holds for a
/// replica that is rebuilt where it was.
pub(crate) async fn of_machine(host: &Host) -> Vec<String> {
    let was_complete = host.was_complete.load(Ordering::Relaxed);
    let nodes = host.nodes().into_iter();
    let is_spared = |it: &Hosted| was_complete && !it.is_rebuilt && (it.is_new || it.is_leaving);
    let nodes = nodes.filter(|(_, hosted)| !is_spared(hosted));
    let checks = nodes.map(|(shard, hosted)| async move {
        let why = of_hosted(&hosted).await?;
        Some(match shard {
            GATEWAY_SHARD => format!("its gateway {why}"),
            _ => format!("its replica of shard {shard} {why}"),
        })
    });
    let lines = futures::future::join_all(checks).await.into_iter().flatten();
    host.obstacle.lock().map(str::to_owned).into_iter().chain(lines).collect()
}

/// Whether a node is a gateway that serves only once the upgrade is finished. Its machine must not hold that up.
pub(crate) fn awaits_level(node: &Node) -> bool {
    node.router.is_gateway()
        && (upgrade::SERVED_MIN..upgrade::GATEWAY_MIN).contains(&node.shard.group().level())
}

async fn of_hosted(hosted: &Hosted) -> Option<String> {
    match (&hosted.phase, hosted.node()) {
        (_, Some(node)) if awaits_level(&node) => None,
        (_, Some(node)) => match check(&node).await {
            Ok(()) if !hosted.is_leaving && !node.shard.group().votes() => {
                Some("does not vote yet".into())
            }
            Ok(()) | Err(_) if hosted.is_rebuilt && hosted.is_leaving => {
                Some("is to be rebuilt".into())
            }
            Ok(()) | Err(NotReady::Removed) => None,
            Err(why) => Some(why.to_string()),
        },
        (Phase::Starting(starting), _) if starting.is_loading() => Some(starting.state()),
        (Phase::Stopped(why), _) => Some(format!("has stopped: {why}")),
        (Phase::Starting(_) | Phase::Running(_), _) => Some(NotReady::Starting.to_string()),
    }
}

/// Whether the group has a working leader: this node with a quorum, or another node whose
/// heartbeats arrive. A leader's id alone proves nothing: it stays known after the quorum or the
/// leader is lost.
pub(crate) fn has_working_leader(group: &Group) -> bool {
    match group.leads() {
        true => group.has_quorum(),
        false => group.leader().is_some() && group.hears_leader(),
    }
}

fn check_follower(hears_leader: bool, lag: u64) -> Result<(), NotReady> {
    if !hears_leader {
        return Err(NotReady::NoLeader);
    }
    if lag > LAG_MAX {
        return Err(NotReady::Behind(lag));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{NotReady, check_follower};

    #[test]
    fn a_follower_is_ready_with_a_leader_and_little_lag() {
        assert_eq!(check_follower(true, 0), Ok(()));
        assert_eq!(check_follower(true, 500), Ok(()));
        assert_eq!(check_follower(true, 4_900), Err(NotReady::Behind(4_900)));
        assert_eq!(check_follower(false, 0), Err(NotReady::NoLeader));
    }
}
