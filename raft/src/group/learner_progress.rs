//! Detects that a learner no longer catches up: its lag must reach a new minimum before each deadline.
//!
//! Its log does not grow while it receives a snapshot, so receiving more of the snapshot is progress. A
//! snapshot may be interrupted with its connection, but after a few of them only getting further is progress:
//! otherwise snapshots that always fail would look like a slow learner. Heartbeats are no progress either.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::network::SnapshotTransfer;

/// A learner without progress for this long will not catch up by itself.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// How many snapshots in a row count as progress if its log does not grow in between.
const SNAPSHOTS_MAX: u32 = 3;

/// The furthest that a learner has got.
pub(super) struct LearnerProgress {
    /// The fewest entries that it lacked.
    entries: u64,
    /// The last snapshot that was sent to it since then, and how many were sent.
    transfer: Weak<SnapshotTransfer>,
    snapshots: u32,
    /// How many parts of that snapshot were left to send.
    parts: u64,
    /// The fewest that were left of any of them.
    parts_least: u64,
    /// When to give up, unless the learner makes progress.
    pub(super) deadline: Instant,
}

impl LearnerProgress {
    pub(super) fn begin(now: Instant) -> LearnerProgress {
        let deadline = now + STALL_TIMEOUT;
        LearnerProgress {
            entries: u64::MAX,
            transfer: Weak::new(),
            snapshots: 0,
            parts: 0,
            parts_least: u64::MAX,
            deadline,
        }
    }

    /// Takes the number of entries that the learner lacks, and the snapshot that is being sent to it.
    /// Returns whether to keep waiting.
    pub(super) fn update(
        &mut self,
        now: Instant,
        entries: u64,
        transfer: Option<Arc<SnapshotTransfer>>,
    ) -> bool {
        let mut is_further = entries < self.entries;
        if is_further {
            (self.entries, self.transfer, self.snapshots) = (entries, Weak::new(), 0);
            self.parts_least = u64::MAX;
        }
        if let Some(transfer) = transfer {
            if self.transfer.as_ptr() != Arc::as_ptr(&transfer) {
                (self.transfer, self.parts) = (Arc::downgrade(&transfer), u64::MAX);
                self.snapshots += 1;
            }
            let parts = transfer.left();
            // With no parts left, the learner reads the snapshot back and installs it, which may take as
            // long, and answers then.
            let is_taken = parts < self.parts || parts == 0;
            is_further |= (is_taken && self.snapshots <= SNAPSHOTS_MAX) || parts < self.parts_least;
            (self.parts, self.parts_least) = (parts, parts.min(self.parts_least));
        }
        if is_further {
            self.deadline = now + STALL_TIMEOUT;
        }
        now < self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::SnapshotTransfers;

    const PARTS: u64 = 4;
    const LACKS: u64 = 1_000;

    #[test]
    fn a_snapshot_may_take_longer_than_the_stall_timeout_if_it_progresses() {
        let (snapshot_transfers, mut now) = (SnapshotTransfers::default(), Instant::now());
        let mut progress = LearnerProgress::begin(now);
        let transfer = snapshot_transfers.begin(2, PARTS);
        // The log grows meanwhile. Then no part is left, and the snapshot is installed.
        for step in 0..2 * PARTS {
            if step < PARTS {
                transfer.took_one();
            }
            now += STALL_TIMEOUT * 3 / 4;
            assert!(
                progress.update(now, LACKS + step, snapshot_transfers.to(2)),
                "given up at step {step}"
            );
        }
        drop(transfer);
        now += STALL_TIMEOUT * 3 / 4;
        assert!(progress.update(now, LACKS / 2, snapshot_transfers.to(2)), "it was installed");
        now += STALL_TIMEOUT;
        assert!(
            !progress.update(now, LACKS / 2, snapshot_transfers.to(2)),
            "it made no more progress"
        );
    }

    #[test]
    fn a_snapshot_may_be_resumed_any_number_of_times() {
        let (snapshot_transfers, mut now) = (SnapshotTransfers::default(), Instant::now());
        let mut progress = LearnerProgress::begin(now);
        for left in (1..20).rev() {
            let _transfer = snapshot_transfers.begin(2, left);
            now += STALL_TIMEOUT * 3 / 4;
            assert!(
                progress.update(now, LACKS, snapshot_transfers.to(2)),
                "given up with {left} parts left"
            );
        }
    }

    #[test]
    fn snapshots_that_always_fail_are_no_progress() {
        let (snapshot_transfers, begun) = (SnapshotTransfers::default(), Instant::now());
        let (mut progress, mut now) = (LearnerProgress::begin(begun), begun);
        let second = Duration::from_secs(1);
        // Each is received to its end, and refused.
        let given_up = (0..100).any(|_| {
            let transfer = snapshot_transfers.begin(2, PARTS);
            (0..PARTS).any(|_| {
                transfer.took_one();
                now += second;
                !progress.update(now, LACKS, snapshot_transfers.to(2))
            })
        });
        assert!(given_up, "the learner is never given up");
        assert_eq!(now - begun, second * PARTS as u32 * SNAPSHOTS_MAX + STALL_TIMEOUT);
    }
}
