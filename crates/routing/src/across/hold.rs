//! Holds back the writes of all shards, so that a backup can copy them at one moment. It is a batch that only reads.

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace::across::Reach;
use proto::transaction::Status;
use tokio::time::{Instant, timeout};

use super::attempt::{Attempt, Failure};
use super::{CONTENDED_MAX, commit};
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
    #[error("the copies did not begin within {HOLD_MAX:?}")]
    Unfinished,
}

impl From<Failure> for HoldError {
    fn from(failure: Failure) -> HoldError {
        HoldError::Shard(failure.shard)
    }
}

impl Router {
    /// Runs `work` while no shard changes its data. It gets each shard's last entry, and returns whether it succeeded.
    pub async fn hold_writes<Work: Future<Output = bool>>(
        &self,
        work: impl FnOnce(BTreeMap<u32, u64>) -> Work,
    ) -> Result<(), HoldError> {
        let (mut attempt, indexes) = self.lock_all_shards().await?;
        let (pulse, id) = (attempt.pulse.clone(), attempt.id);
        let held = tokio::select! {
            biased;
            held = async {
                if timeout(HOLD_MAX, work(indexes)).await != Ok(true) {
                    return Err(HoldError::Unfinished);
                }
                commit::prepare(&mut attempt).await?;
                Ok(())
            } => held,
            never = pulse.beat(self, id) => match never {},
        };
        if held.is_err() {
            attempt.abort().await;
        }
        held
    }

    /// Queues again for as long as it meets working batches. Also returns each shard's last entry.
    async fn lock_all_shards(&self) -> Result<(Attempt<'_>, BTreeMap<u32, u64>), Failure> {
        let begun = Instant::now();
        loop {
            let (mut attempt, mut orders) =
                (Attempt::new(self, self.any_shard(), false), BTreeMap::new());
            attempt.order_locks(&Reach { is_all: true, ..Reach::default() }, &mut orders);
            let (pulse, id) = (attempt.pulse.clone(), attempt.id);
            let locked = tokio::select! {
                biased;
                locked = attempt.send(orders, true) => locked,
                never = pulse.beat(self, id) => match never {},
            };
            let failure = match locked {
                Ok(answers) => {
                    let indexes = answers.into_iter().map(|(shard, answer)| (shard, answer.index));
                    return Ok((attempt, indexes.collect()));
                }
                Err(failure) => failure,
            };
            attempt.abort().await;
            if failure.status != Status::Conflict || begun.elapsed() >= CONTENDED_MAX {
                return Err(failure);
            }
        }
    }
}
