//! Notices a disk that neither finishes nor fails, as a frozen file system or a volume without its network does.

use std::time::Duration;

use parking_lot::Mutex;

use crate::uptime;

/// A sync takes milliseconds, and up to a second or two on a saturated disk.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// A long write gets extra time, by the throughput of the slowest cloud volumes.
const BYTES_PER_MS_MIN: u64 = 20_000;

/// The deadline of the log thread's current write or sync, by [`uptime`].
#[derive(Debug, Default)]
pub(super) struct DiskWait(Mutex<Option<Duration>>);

/// Ends the wait when it is dropped.
pub(super) struct Waiting<'a>(&'a DiskWait);

impl DiskWait {
    /// The thread begins to write so many bytes, or to sync.
    pub(super) fn begin(&self, bytes: usize) -> Waiting<'_> {
        let allowed = WAIT_MAX + Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN);
        *self.0.lock() = Some(uptime() + allowed);
        Waiting(self)
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.0.lock().is_some_and(|due| uptime() > due)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}
