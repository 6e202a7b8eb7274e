//! What a node says about itself before it serves: while it waits for its assignment to a cluster, and while it loads
//! its data.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use metrics::Metrics;

/// A node that does not serve yet.
#[derive(Default)]
pub(crate) struct Starting {
    /// Its shard and id, once it loads its data.
    assignment: OnceLock<(u32, u64)>,
    /// Counts what is loaded.
    pub(crate) metrics: Arc<Metrics>,
}

impl Starting {
    /// The node has this shard and id, and loads its data. They never change.
    pub(crate) fn loads(&self, assignment: (u32, u64)) {
        self.assignment.get_or_init(|| assignment);
    }

    /// Whether the node loads its data.
    pub(crate) fn is_loading(&self) -> bool {
        self.assignment.get().is_some()
    }

    /// Why the node is not ready.
    pub(crate) fn state(&self) -> String {
        if !self.is_loading() {
            return "waits for its place in a cluster".into();
        }
        let stats = &self.metrics.stats;
        let [units, loaded, entries] = [&stats.units, &stats.units_loaded, &stats.entries]
            .map(|counter| counter.load(Ordering::Relaxed));
        match (loaded < units, entries) {
            (true, _) => {
                format!("is starting: {}% of its checkpoint is loaded", 100 * loaded / units)
            }
            (false, 0) => "is starting".into(),
            (false, _) => format!("is starting: {entries} entries of its log are applied"),
        }
    }

    /// Its shard and id, once it loads its data.
    pub(crate) fn assignment(&self) -> Option<(u32, u64)> {
        self.assignment.get().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_node_says_how_far_it_is() {
        let starting = Starting::default();
        assert_eq!(starting.state(), "waits for its place in a cluster");

        starting.loads((2, 7));
        assert_eq!(starting.state(), "is starting");
        starting.metrics.stats.units.store(16_385, Ordering::Relaxed);
        starting.metrics.stats.units_loaded.store(8_000, Ordering::Relaxed);
        assert_eq!(starting.state(), "is starting: 48% of its checkpoint is loaded");
        starting.metrics.stats.units_loaded.store(16_385, Ordering::Relaxed);
        starting.metrics.stats.entries.store(70_000, Ordering::Relaxed);
        assert_eq!(starting.state(), "is starting: 70000 entries of its log are applied");
    }
}
