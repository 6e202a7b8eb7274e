//! Plans leadership transfers so that all hosts lead about the same number of shards. No clock and
//! no I/O.

use std::collections::BTreeMap;

use crate::admin::proto;
use crate::survey::{Survey, Surveyed};

/// Most log entries that a new leader may lag behind. More would delay the writes for longer.
const LAG_MAX: u64 = 1_000;

/// A shard with its leader and the candidates for leadership.
#[derive(Clone, Debug)]
pub struct ShardLeadership {
    /// The shard.
    pub shard: u32,
    /// The leader's node id.
    pub leader: u64,
    /// The voters that have caught up and are not degraded, the leader included, with their hosts.
    pub voters: Vec<(u64, String)>,
}

/// A transfer of a shard's leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The shard.
    pub shard: u32,
    /// The current leader.
    pub from: u64,
    /// The new leader.
    pub to: u64,
}

/// The shards with a leader, and their replicas that could lead. `host` gets a shard's number, and one of its replicas
/// with its position.
pub fn leaderships(
    survey: &Survey,
    host: impl Fn(u32, usize, &proto::Replica) -> String,
) -> Vec<ShardLeadership> {
    let shards = survey.topology.shards.iter().filter_map(|shard| {
        let leader = survey.leader(shard.id)?;
        let group = leader.group()?;
        let can = |node: &Surveyed| {
            let lag = group.committed.saturating_sub(node.group().map_or(0, |group| group.applied));
            node.is_healthy() && group.voters.contains(&node.node_id) && lag <= LAG_MAX
        };
        let replicas = shard.replicas.iter().enumerate();
        let voters = replicas
            .filter(|(_, replica)| survey.node(replica.node_id).is_some_and(can))
            .map(|(position, replica)| (replica.node_id, host(shard.id, position, replica)));
        Some(ShardLeadership { shard: shard.id, leader: leader.node_id, voters: voters.collect() })
    });
    shards.collect()
}

impl ShardLeadership {
    /// Leaves only the transfers that the cluster may make unasked, by the status of the shard's leader.
    pub fn restrict(&mut self, leader: &proto::StatusResponse) {
        self.voters.retain(|(node, _)| !leader.held_voters.contains(node));
        if let Some(from) = leader.pinned_from {
            // It still counts for the host that the operator has relieved, or that would get another shard.
            self.leader = from;
            self.voters.retain(|(node, _)| *node == from);
        }
    }
}

/// The transfers, in order, after which no further transfer would balance the hosts better.
pub fn plan(shards: &[ShardLeadership]) -> Vec<Transfer> {
    let mut shards = shards.to_vec();
    let mut load: BTreeMap<String, u32> = BTreeMap::new();
    for led in &shards {
        for (node, host) in &led.voters {
            *load.entry(host.clone()).or_default() += u32::from(*node == led.leader);
        }
    }
    let mut transfers = Vec::new();
    // Terminates, since each transfer reduces the sum of the squared loads.
    while let Some((index, to)) = best(&shards, &load) {
        let led = &mut shards[index];
        let host = |node: u64| led.voters.iter().find(|(voter, _)| *voter == node);
        for (node, by) in [(led.leader, -1), (to, 1)] {
            let (_, host) = host(node).expect("both are voters");
            let count = load.get_mut(host).expect("every voter's host was counted");
            *count = count.saturating_add_signed(by);
        }
        transfers.push(Transfer { shard: led.shard, from: led.leader, to });
        led.leader = to;
    }
    transfers
}

/// The shard's index and the new leader with the largest gain. Of equal ones the first, so that
/// every caller gets the same plan.
fn best(shards: &[ShardLeadership], load: &BTreeMap<String, u32>) -> Option<(usize, u64)> {
    let mut best: Option<(u32, usize, u64)> = None;
    for (index, led) in shards.iter().enumerate() {
        let Some((_, from)) = led.voters.iter().find(|(node, _)| *node == led.leader) else {
            continue;
        };
        for (node, to) in &led.voters {
            let gain = load[from].saturating_sub(load[to]);
            if gain >= 2 && best.is_none_or(|(most, ..)| gain > most) {
                best = Some((gain, index, *node));
            }
        }
    }
    best.map(|(_, index, node)| (index, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(shard: u32, leader: u64, voters: &[u64]) -> ShardLeadership {
        // Node 12 is on host 2, node 31 on host 1.
        let voters = voters.iter().map(|node| (*node, format!("host-{}", node % 10))).collect();
        ShardLeadership { shard, leader, voters }
    }

    #[test]
    fn leaders_are_balanced_over_hosts_and_then_stay() {
        let all = |leaders: [u64; 3]| -> Vec<ShardLeadership> {
            let leaders = (0..3u32).zip(leaders);
            let voters = |shard: u32| [1, 2, 3].map(|host| u64::from(shard) * 10 + host);
            leaders.map(|(shard, leader)| led(shard, leader, &voters(shard))).collect()
        };
        let transfers = plan(&all([1, 11, 21]));
        assert_eq!(
            transfers,
            [Transfer { shard: 0, from: 1, to: 2 }, Transfer { shard: 1, from: 11, to: 13 }]
        );
        assert_eq!(plan(&all([1, 12, 23])), []);
        assert_eq!(plan(&all([2, 11, 23])), []);
    }

    #[test]
    fn neither_an_operators_transfer_nor_a_hold_is_undone() {
        let plan_with = |statuses: [proto::StatusResponse; 2]| {
            let mut shards = [led(0, 1, &[1, 2]), led(1, 11, &[11, 12])];
            shards.iter_mut().zip(&statuses).for_each(|(shard, status)| shard.restrict(status));
            plan(&shards).len()
        };
        let usual = proto::StatusResponse::default;
        assert_eq!(plan_with([usual(), usual()]), 1);
        assert_eq!(
            plan_with([usual(), proto::StatusResponse { pinned_from: Some(12), ..usual() }]),
            0
        );
        assert_eq!(
            plan_with(
                [2, 12].map(|node| proto::StatusResponse { held_voters: vec![node], ..usual() })
            ),
            0
        );
    }

    #[test]
    fn only_voters_that_have_caught_up_become_leader() {
        let shards = [led(0, 1, &[1]), led(1, 11, &[11, 13]), led(2, 21, &[21])];
        assert_eq!(plan(&shards), [Transfer { shard: 1, from: 11, to: 13 }]);
        assert_eq!(plan(&[]), []);
        assert_eq!(plan(&[led(0, 9, &[1, 2])]), [], "a leader that is no voter is left alone");
    }
}
