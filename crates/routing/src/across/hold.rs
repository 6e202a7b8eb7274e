//! Holds back the writes of all shards, so that a backup can copy them at one moment. It is a batch that only reads.

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace::across::Reach;
use proto::transaction::Status;
use tokio::time::{Instant, timeout};
use transaction::Verdict;

use super::CONTENDED_MAX;
use super::attempt::Attempt;
use super::ending::Ending;
use super::trouble::Trouble;
use crate::router::Router;

/// The longest hold. Its caller needs milliseconds, unless it has failed.
const HOLD_MAX: Duration = Duration::from_millis(500);

/// Why the shards were not held from beginning to end.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    /// It has no leader or a new one, gives slots away, or keeps keys locked.
    #[error("shard {0} has no steady leader, moves slots, or has locked keys")]
    Shard(u32),
    /// The caller's work took too long, or failed.
    #[error("the copies did not begin in time")]
    Unfinished,
}

impl From<Trouble> for HoldError {
    fn from(trouble: Trouble) -> HoldError {
        HoldError::Shard(trouble.shard)
    }
}

impl Router {
    /// Runs `work` while no shard changes its data. It gets each shard's last entry, and returns whether it succeeded.
    pub async fn hold_writes<Work: Future<Output = bool>>(
        &self,
        work: impl FnOnce(BTreeMap<u32, u64>) -> Work,
    ) -> Result<(), HoldError> {
        let (attempt, indexes) = self.lock_all_shards().await?;
        let (pulse, batch, home) = (attempt.pulse.clone(), (self, attempt.id), attempt.home);
        if pulse.during(batch, timeout(self.timeout(HOLD_MAX), work(indexes))).await != Ok(true) {
            Ending::abort(attempt).finish().await;
            return Err(HoldError::Unfinished);
        }
        let mut ending = Ending::commit(attempt, home, false);
        let verdict = pulse.during(batch, ending.verdict()).await;
        ending.finish().await;
        match verdict {
            Verdict::Committed => Ok(()),
            Verdict::Aborted(shard) => Err(HoldError::Shard(shard)),
            Verdict::Overdue | Verdict::Unknown => Err(HoldError::Shard(home)),
        }
    }

    /// Queues again for as long as it meets working batches. Also returns each shard's last entry.
    async fn lock_all_shards(&self) -> Result<(Attempt<'_>, BTreeMap<u32, u64>), Trouble> {
        let begun = Instant::now();
        loop {
            let (mut attempt, mut orders) =
                (Attempt::new(self, self.any_shard(), false), BTreeMap::new());
            attempt.order_locks(&Reach { is_all: true, ..Reach::default() }, &mut orders);
            let (pulse, batch) = (attempt.pulse.clone(), (self, attempt.id));
            let trouble = match pulse.during(batch, attempt.send(orders, true)).await {
                Ok(answers) => {
                    let indexes = answers.into_iter().map(|(shard, answer)| (shard, answer.index));
                    return Ok((attempt, indexes.collect()));
                }
                Err(trouble) => trouble,
            };
            Ending::abort(attempt).finish().await;
            let is_contended = matches!(trouble.status, Status::Conflict | Status::Busy);
            if !is_contended || begun.elapsed() >= CONTENDED_MAX {
                return Err(trouble);
            }
            if trouble.status == Status::Busy {
                tokio::time::sleep(HOLD_MAX).await;
            }
        }
    }
}
