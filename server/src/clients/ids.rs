//! Gives each client an id.
//!
//! A single Redis' ids are unique among all its nodes without any agreement: they consist of the time and the node.
//! So they also grow, as Redis' do, and a restart does not repeat them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft::NodeId;
use settings::{Mode, Settings};

/// 2026-01-01 in Unix milliseconds. Ids stay below 2^53, which JavaScript can count to, for 69 years from then.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// Nodes whose ids differ by a multiple of this could give the same id in the same millisecond. A prime, since people
/// number nodes in round steps.
const NODES: u64 = 4093;

/// See the module's documentation.
#[derive(Default)]
pub struct ClientIds {
    /// The last one. Shared by the nodes of a process, so that a client keeps its id when it moves.
    pub last: Arc<AtomicU64>,
    /// The node that gives them.
    pub node: NodeId,
    /// Its settings.
    pub settings: Arc<Settings>,
}

impl ClientIds {
    pub(super) fn next(&self, now_ms: u64) -> u64 {
        let is_shared = self.settings.mode() == Mode::SingleRedis { has_peers: true };
        let after = |last: u64| match is_shared {
            true => {
                now_ms.saturating_sub(EPOCH_MS).max(last / NODES + 1) * NODES + self.node % NODES
            }
            false => last + 1,
        };
        after(self.last.update(Ordering::Relaxed, Ordering::Relaxed, after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_of_a_single_redis_differ_between_nodes_and_grow_whatever_the_clock_does() {
        let settings = Arc::<Settings>::default();
        let ids = |node| ClientIds { last: Arc::default(), node, settings: settings.clone() };
        assert_eq!(ids(7).next(EPOCH_MS + 5), 1);
        settings.become_single_redis();
        settings.join_cluster();
        let times = [EPOCH_MS + 5, EPOCH_MS + 5, 0, EPOCH_MS + 6];
        let [one, other] = [ids(1), ids(2)].map(|ids| times.map(|now_ms| ids.next(now_ms)));
        assert!(one.is_sorted_by(|a, b| a < b) && other.iter().all(|id| !one.contains(id)));
    }
}
