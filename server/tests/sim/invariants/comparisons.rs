//! Replicas that compare their data report a difference if there is one, and only then. In the end their data
//! are equal again (`convergence`).

use std::collections::{BTreeMap, BTreeSet};

use super::Host;
use ringfort::node::Node;

/// The results of the comparisons.
#[derive(Default)]
pub(super) struct Comparisons {
    /// The number of comparisons that a replica took part in, by its machine and the number of its process.
    counts: BTreeMap<(Host, u64), u64>,
    differences: BTreeSet<String>,
    /// Replicas that started over since their data differed.
    replaced: u64,
}

impl Comparisons {
    pub(super) fn record(&mut self, host: Host, life: u64, node: &Node) {
        self.counts.insert((host, life), node.shard.status().comparisons);
        let difference = node.shard.status().difference;
        if !difference.is_empty() {
            self.differences.insert(format!("node {} {difference}", host + 1));
        }
    }

    /// Records why a server ended by itself.
    pub(super) fn record_end(&mut self, why: &str) {
        self.replaced += u64::from(starts_over(why));
    }

    pub(super) fn count(&self) -> u64 {
        self.counts.values().sum()
    }

    /// Any difference is a violation: without a planted bug, all writes go through the log.
    pub(super) fn check(&self) -> Result<(), String> {
        let Some(first) = self.differences.first() else { return Ok(()) };
        let then = if self.replaced > 0 { "; the differing replica was replaced" } else { "" };
        Err(format!("comparison: {first}{then}"))
    }
}

/// Whether a server ended to start over since its data differed.
pub(super) fn starts_over(why: &str) -> bool {
    why.contains(" differs from the majority in ")
}
