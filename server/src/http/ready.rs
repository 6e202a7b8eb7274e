//! Readiness: whether this node serves up-to-date data now.
//!
//! A running process is not enough: a replica that is restarting has old data, and a partitioned
//! one cannot know whether its data is current. Kubernetes uses the answer to route clients, and to
//! decide when a rolling update may stop the next replica.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::Group;

use crate::node::Node;

/// Committed entries that a ready follower may still have to apply: a few milliseconds' worth at
/// full load.
const LAG_MAX: u64 = 1_000;
/// How long a quorum may take to confirm the leader; an election fits in.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the node is ready; the error is the reason why not.
pub(crate) async fn check(node: &Node) -> Result<(), String> {
    if node.shard.group().disk_hangs() {
        return Err("has a disk that hangs".into());
    }
    if !node.is_open.load(Ordering::Relaxed) {
        return Err("is starting".into());
    }
    if node.drain.has_begun() {
        return Err("is stopping".into());
    }
    if node.router.is_clustered() && !node.router.is_in_cluster() {
        return Err("is not in the cluster".into());
    }
    if !node.shard.group().is_filled() {
        return Err(
            "lacks data that it once acknowledged, and is copying it from its group's leader"
                .into(),
        );
    }
    let is_led = has_working_leader(node.shard.group());
    if node.shard.group().leads() {
        if is_led {
            return Ok(());
        }
        return match tokio::time::timeout(BARRIER_TIMEOUT, node.shard.group().read_barrier()).await
        {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(format!("is the leader, but cannot serve reads: {error}")),
            Err(_) => Err("is the leader, but no quorum answers".into()),
        };
    }
    check_follower(is_led, node.shard.group().lag())
}

/// Whether the group has a working leader: this node with a valid lease, or another node whose
/// heartbeats arrive. A leader's id alone proves nothing: it stays known after the quorum or the
/// leader is lost.
pub(crate) fn has_working_leader(group: &Group) -> bool {
    match group.leads() {
        true => group.lease_valid(),
        false => group.leader().is_some() && group.hears_leader(),
    }
}

fn check_follower(hears_leader: bool, lag: u64) -> Result<(), String> {
    if !hears_leader {
        return Err("receives no heartbeats from a leader".into());
    }
    if lag > LAG_MAX {
        return Err(format!("is {lag} entries behind"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_follower;

    #[test]
    fn a_follower_is_ready_with_a_leader_and_little_lag() {
        assert_eq!(check_follower(true, 0), Ok(()));
        assert_eq!(check_follower(true, 500), Ok(()));
        assert_eq!(check_follower(true, 4_900), Err("is 4900 entries behind".into()));
        assert_eq!(check_follower(false, 0), Err("receives no heartbeats from a leader".into()));
    }
}
