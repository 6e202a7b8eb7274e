//! Discards answers that a follower gave before it lost entries.
//!
//! A follower that restarts may lack entries that it had acknowledged, which the leader learns from a heartbeat.
//! openraft 0.10.0-alpha.37 then still counts late answers from before the restart, and could commit an entry that no
//! quorum has. Its release 0.10.2 does not, and makes this module needless.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::NodeId;

/// Counts how often each follower of a group was found to lack entries.
#[derive(Debug, Default)]
pub(crate) struct Reversions(Mutex<BTreeMap<NodeId, Arc<AtomicU64>>>);

impl Reversions {
    /// The follower lacks an entry that it had acknowledged.
    pub(super) fn count(&self, node: NodeId) {
        self.of(node).fetch_add(1, Ordering::SeqCst);
    }

    /// Returns a check whether that has happened since now.
    pub(super) fn since_now(&self, node: NodeId) -> impl Fn() -> bool + Send + use<> {
        let count = self.of(node);
        let before = count.load(Ordering::SeqCst);
        move || count.load(Ordering::SeqCst) != before
    }

    fn of(&self, node: NodeId) -> Arc<AtomicU64> {
        Arc::clone(self.0.lock().entry(node).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_to_that_follower_from_before_are_outdated() {
        let reversions = Reversions::default();
        let (earlier, other) = (reversions.since_now(2), reversions.since_now(3));
        reversions.count(2);
        assert_eq!([earlier(), other(), reversions.since_now(2)()], [true, false, false]);
    }
}
