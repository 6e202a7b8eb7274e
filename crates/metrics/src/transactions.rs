//! What a node measures of transactions across shards.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::histogram::SharedHistogram;

/// Since the start. A transaction is a command, a script or an EXEC that runs on several shards.
#[derive(Default)]
pub struct TransactionStats {
    /// Transactions of this node's clients that were executed.
    pub executed: AtomicU64,
    /// Those that were refused, or whose outcome is unknown.
    pub failed: AtomicU64,
    /// The batches that executed them.
    pub batches: AtomicU64,
    /// Batches that were aborted. Their transactions ran again.
    pub aborted_batches: AtomicU64,
    /// Those of them in which a leader replied otherwise than a replica had predicted.
    pub mispredicted_batches: AtomicU64,
    /// Requests to leaders for batches, blocked clients and watches.
    pub steps: AtomicU64,
    /// From a transaction's arrival to its reply, without the time for which a command was blocked.
    pub latency: SharedHistogram,
    /// How long commands and transactions waited for a lock at this node, if they had to.
    pub lock_waits: SharedHistogram,
    /// Prepared batches that this node finished after asking their home shard.
    pub resolved: AtomicU64,
}

impl TransactionStats {
    /// CONFIG RESETSTAT. It resets the count of all commands too, of which `executed` is a share.
    pub(super) fn reset(&self) {
        let counters = [
            &self.executed,
            &self.failed,
            &self.batches,
            &self.aborted_batches,
            &self.mispredicted_batches,
            &self.steps,
            &self.resolved,
        ];
        counters.into_iter().for_each(|counter| counter.store(0, Ordering::Relaxed));
    }
}
