//! A leader's side of `large_writes`: lets a write wait for the window, or proposes its parts.

use std::sync::Arc;
use std::time::Duration;

use base::level;
use base::random::random_u64;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::{ELEMENT_BYTES, lookup};
use raft::{PAYLOAD_BYTES_MAX, ProposeError};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::large_writes::{part, sizes};
use crate::long_commands::copying_in_turn;
use crate::request::{Request, Segment, Staged};
use crate::shard::Shard;

/// Interval of the check whether the parts in flight can still be committed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the check for parts that no write will use.
const LEFTOVER_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Shard {
    /// Waits until a large write may join a batch. Returns its place in the window, unless its records are staged.
    pub(crate) async fn admit_large<F: Future<Output = bool>>(
        &self,
        has_left: impl Fn() -> F,
        segment: &mut Segment,
    ) -> Option<OwnedSemaphorePermit> {
        let bytes = segment.request.writes.bytes();
        if (sizes().staged_min..PAYLOAD_BYTES_MAX).contains(&bytes) && self.has_stage() {
            let _turn = self.large_writes.turn.clone().lock_owned().await;
            let (id, room) = (random_u64(), self.group.disk_room().entry_bytes_max);
            // Its batch refuses it otherwise.
            let may_run = room.is_none_or(|most| bytes as u64 <= most) && !has_left().await;
            let parts = self.propose_parts(id, segment.request.writes.raw());
            if may_run && self.while_followed(parts).await {
                segment.staged = Some(Box::new(Staged { id, _turn }));
                return None;
            }
        }
        Some(self.enter_window(bytes).await)
    }

    /// Whether the replicas can store the arguments of a request as elements, which take far more than short ones have
    /// in an entry.
    pub(crate) fn has_memory_for_elements(&self, request: &Request) -> bool {
        let count_max = self.keyspace.result_bytes_max() as usize / ELEMENT_BYTES;
        if request.writes.bytes() <= count_max {
            return true;
        }
        let (mut records, mut count) = (request.writes.reader(), 0);
        copying_in_turn(request.writes.bytes(), || {
            while let Ok(Some(record)) = records.next_record() {
                record.each_command(&mut |_, args| {
                    count += lookup(args).map_or(0, |command| command.spec.elements(args));
                });
            }
        });
        count <= count_max
    }

    fn has_stage(&self) -> bool {
        !self.slots.is_standalone() && self.keyspace.level() >= level::HEALTH
    }

    fn enter_window(&self, bytes: usize) -> impl Future<Output = OwnedSemaphorePermit> + use<> {
        let commit = self.group.peers().health().detector().commit_time();
        self.large_writes.window.clone().enter_for(bytes, self.group.quorum_round_trip(), commit)
    }

    /// Resolves when all parts are applied here.
    async fn propose_parts(&self, id: u64, records: &[u8]) -> Result<(), ProposeError> {
        let mut in_flight = FuturesUnordered::new();
        for offset in (0..records.len()).step_by(sizes().part) {
            let end = records.len().min(offset + sizes().part);
            let mut entering = std::pin::pin!(self.enter_window(end - offset));
            let place = loop {
                tokio::select! {
                    biased;
                    Some(applied) = in_flight.next() => applied?,
                    place = &mut entering => break place,
                }
            };
            let applied = self.group.submit(part(id, records, offset..end)).await?;
            in_flight.push(async move { applied.await.map(|()| drop(place)) });
        }
        while let Some(applied) = in_flight.next().await {
            applied?;
        }
        Ok(())
    }

    /// Returns whether a proposal has succeeded. Gives it up once this node has no quorum behind it.
    async fn while_followed(
        &self,
        proposal: impl Future<Output = Result<(), ProposeError>>,
    ) -> bool {
        let mut proposal = std::pin::pin!(proposal);
        while self.group.leads() && !self.batcher.quorum().is_silent() {
            if let Ok(ended) = timeout(CHECK_INTERVAL, &mut proposal).await {
                return ended.is_ok();
            }
        }
        false
    }
}

/// Frees the parts of writes that were refused or have lost their leader, for as long as the node lives.
pub(crate) async fn clear_leftovers(shard: Arc<Shard>) {
    loop {
        base::tick(LEFTOVER_CHECK_INTERVAL).await;
        if shard.stage.bytes() > 0
            && let Ok(_turn) = shard.large_writes.turn.try_lock()
        {
            shard.while_followed(shard.group.propose(part(0, &[], 0..0))).await;
        }
    }
}
