//! Limits how much log a leader keeps for a follower that receives entries more slowly than they are
//! written.
//!
//! openraft does not purge what it still has to send to a follower, however much that is. The connection to
//! one that is too far behind is given up for a moment: then the log is purged, and the follower gets a
//! snapshot.

use std::sync::Arc;

use crate::state_machine::LogGrowth;

/// The log may grow until it justifies this many checkpoints. That is more than a follower may lag after a
/// snapshot, since the next checkpoint is postponed for it until the log justifies three.
const CHECKPOINTS_MAX: u64 = 4;

/// Measures the log's growth since an earlier end of the log that the follower has not reached yet.
pub(super) struct FollowerBacklog {
    growth: Arc<LogGrowth>,
    index: u64,
    bytes: u64,
}

impl FollowerBacklog {
    pub(super) fn new(growth: Arc<LogGrowth>) -> FollowerBacklog {
        let (index, bytes) = growth.end_of_log();
        FollowerBacklog { growth, index, bytes }
    }

    /// The follower has everything up to `index`.
    pub(super) fn matched(&mut self, index: u64) {
        if index >= self.index {
            (self.index, self.bytes) = self.growth.end_of_log();
        }
    }

    /// Whether the follower should get a snapshot instead.
    pub(super) fn is_too_much(&self) -> bool {
        let (index, bytes) = self.growth.end_of_log();
        let entries = index.saturating_sub(self.index);
        self.growth.is_worth(CHECKPOINTS_MAX, entries, bytes.saturating_sub(self.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_answers_and_falls_behind_is_given_up() {
        let growth = Arc::new(LogGrowth::new(u64::MAX, 100));
        let mut backlog = FollowerBacklog::new(Arc::clone(&growth));
        for last in 1..=100 {
            growth.add(last, 1, 50);
            backlog.matched(last - 1);
            assert!(!backlog.is_too_much(), "it is one entry behind");
        }
        let given_up = (101..200).find(|last| {
            growth.add(*last, 1, 50);
            // It receives one entry for every two that are written.
            backlog.matched(99 + (last - 100) / 2);
            backlog.is_too_much()
        });
        assert_eq!(given_up, Some(122), "twelve entries behind; eight are worth four checkpoints");
    }
}
