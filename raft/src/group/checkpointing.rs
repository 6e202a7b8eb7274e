//! Checkpoints that somebody asks for, before they are due.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::{Group, stopped};
use crate::{StorageError, StorageResult};

/// Interval between checks whether a requested checkpoint is complete, or cannot be made.
const CHECKPOINT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Group {
    /// Makes a checkpoint of everything applied, and waits until it is on disk.
    pub fn checkpoint_now(&self) -> BoxFuture<'_, StorageResult<()>> {
        Box::pin(self.checkpoint())
    }

    async fn checkpoint(&self) -> StorageResult<()> {
        // A proposal is answered before the metrics show that it is applied.
        let last = {
            let metrics = self.inner.metrics().borrow_watched();
            metrics.last_applied.max(metrics.local_committed)
        };
        let given_up = || self.inner.checkpoints.given_up.load(Ordering::Relaxed);
        let given_up_before = given_up();
        loop {
            let mut metrics = self.inner.metrics().clone();
            let current = metrics.borrow_and_update().snapshot;
            if current >= last {
                return Ok(());
            }
            if given_up() != given_up_before {
                return Err(StorageError::Refused("the disk has no room for a checkpoint".into()));
            }
            // Requested again until it is there: openraft makes one checkpoint at a time, and the one in
            // progress may have been pinned before the last applied entry.
            self.begin_checkpoint().await?;
            // The request itself changes the metrics, but a checkpoint that is put off does not.
            let next = async {
                while metrics.borrow_and_update().snapshot == current {
                    metrics.changed().await.map_err(|_| stopped())?;
                }
                StorageResult::Ok(())
            };
            timeout(CHECKPOINT_CHECK_INTERVAL, next).await.unwrap_or(Ok(()))?;
        }
    }

    /// Begins a checkpoint of what is applied, unless one is being made.
    pub(super) async fn begin_checkpoint(&self) -> StorageResult<()> {
        self.inner.sequencer.begin_checkpoint().await.map_err(|_| stopped())
    }
}
