//! The progress of the snapshots that this node sends.
//!
//! A learner reads no more of a snapshot than it can store, and the connection accepts at most one window
//! beyond that (`limits`). So what the connection has accepted is what the learner has stored, but for a
//! few megabytes. A learner that stalls is noticed, even if it answers heartbeats.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::NodeId;

/// For how long after an interruption the checkpoint and the log are kept as if the snapshot were still being sent.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

/// The snapshots of one group, by receiver; only the last one for each.
#[derive(Debug, Default)]
pub(crate) struct SnapshotTransfers {
    running: Mutex<BTreeMap<NodeId, Weak<SnapshotTransfer>>>,
    /// Until when an interrupted one may be resumed.
    interrupted: Mutex<BTreeMap<NodeId, Instant>>,
}

/// A snapshot that is being sent; exists until the learner has answered.
#[derive(Debug)]
pub(crate) struct SnapshotTransfer {
    left: AtomicU64,
}

impl SnapshotTransfers {
    /// Adds a snapshot of this many parts.
    pub(crate) fn begin(&self, to: NodeId, parts: u64) -> Arc<SnapshotTransfer> {
        let transfer = Arc::new(SnapshotTransfer { left: AtomicU64::new(parts) });
        self.running.lock().insert(to, Arc::downgrade(&transfer));
        transfer
    }

    /// A call has ended. `is_interrupted`: it has failed after some chunks.
    pub(crate) fn end(&self, to: NodeId, is_interrupted: bool) {
        let mut interrupted = self.interrupted.lock();
        interrupted.remove(&to);
        interrupted.extend(is_interrupted.then(|| (to, Instant::now() + RESUME_TIMEOUT)));
    }

    /// Whether any snapshot is being sent, or is about to be resumed.
    pub(crate) fn is_any(&self) -> bool {
        self.is_any_running()
            || self.interrupted.lock().values().any(|until| Instant::now() < *until)
    }

    /// Whether any is being sent.
    pub(crate) fn is_any_running(&self) -> bool {
        self.running.lock().values().any(|transfer| transfer.strong_count() > 0)
    }

    /// The snapshot that is being sent to a node.
    pub(crate) fn to(&self, node: NodeId) -> Option<Arc<SnapshotTransfer>> {
        self.running.lock().get(&node)?.upgrade()
    }
}

impl SnapshotTransfer {
    /// The connection accepted a part.
    pub(crate) fn took_one(&self) {
        self.left.fetch_sub(1, Ordering::Relaxed);
    }

    /// How many parts the connection has not accepted; at 0 the learner installs the snapshot.
    pub(crate) fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }
}
