//! What a follower takes in from its leader, measured in the memory that it will need.
//!
//! The replicas of a process catch up at different speeds, so the old data of one may be beside the new data of
//! another. Their process can hold one back meanwhile. That happens before anything is stored, or a restart would load
//! both.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::Group;
use crate::log::GroupReader;
use crate::state_machine::LogGrowth;

/// How often a replica that is held back looks at its limit.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Intake {
    growth: Arc<LogGrowth>,
    log: GroupReader,
    bytes_max: AtomicU64,
    /// The memory for each snapshot that is arriving. An earlier one may not have noticed yet that it was given up.
    snapshots: Mutex<Vec<u64>>,
}

impl Intake {
    pub(super) fn new(growth: Arc<LogGrowth>, log: GroupReader) -> Intake {
        Intake { growth, log, bytes_max: u64::MAX.into(), snapshots: Mutex::default() }
    }
}

/// A snapshot counts as arriving until this is dropped.
pub(crate) struct ArrivingSnapshot<'i>(&'i Intake, u64);

impl Drop for ArrivingSnapshot<'_> {
    fn drop(&mut self) {
        let mut snapshots = self.0.snapshots.lock();
        let position = snapshots.iter().position(|bytes| *bytes == self.1);
        snapshots.remove(position.expect("it was added"));
    }
}

impl Group {
    /// The size of the machine, as of the last entry applied here. It is not followed on a standalone node.
    pub fn machine_bytes(&self) -> u64 {
        self.inner.intake.growth.footprint.bytes()
    }

    /// By how much the machine has been larger since its checkpoint. A restart would pass through that size again.
    pub fn shrunk_bytes(&self) -> u64 {
        self.inner.intake.growth.footprint.shrunk_bytes()
    }

    /// Begins a checkpoint soon, unless one is being made.
    pub fn hurry_checkpoint(&self) {
        self.inner.intake.growth.hurry();
    }

    /// The memory for the snapshot that is being received or installed, or is held back.
    pub fn arriving_snapshot_bytes(&self) -> Option<u64> {
        self.inner.intake.snapshots.lock().last().copied()
    }

    /// About the size of the machine with that snapshot, or else with all entries of its log.
    fn expected_machine_bytes(&self) -> u64 {
        let with_log =
            || self.machine_bytes() + self.inner.intake.log.bytes_from(self.applied() + 1);
        self.arriving_snapshot_bytes().unwrap_or_else(with_log)
    }

    /// Takes in no entries and no snapshot while the machine would be larger than this with those that it has.
    pub fn limit_intake(&self, bytes_max: Option<u64>) {
        self.inner.intake.bytes_max.store(bytes_max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Waits until that limit is kept.
    pub(crate) async fn wait_for_memory(&self) {
        let bytes_max = || self.inner.intake.bytes_max.load(Ordering::Relaxed);
        while bytes_max() < u64::MAX && self.expected_machine_bytes() > bytes_max() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Notes that a snapshot arrives, whose state takes so many bytes.
    pub(crate) fn expect_snapshot(&self, bytes: u64) -> ArrivingSnapshot<'_> {
        self.inner.intake.snapshots.lock().push(bytes);
        ArrivingSnapshot(&self.inner.intake, bytes)
    }
}
