//! A leader's side of `large_writes`: lets a write wait for the window, or proposes its parts. One with a long reply
//! waits for its memory too.

use std::sync::Arc;
use std::time::Duration;

use base::level;
use base::random::random_u64;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::{ARGUMENT_WORK_BYTES, lookup};
use memory::{Account, NoRoom};
use raft::{PAYLOAD_BYTES_MAX, ProposeError};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use crate::large_writes::{LONG_REPLY_BYTES_MIN, WriteWindow, part, sizes};
use crate::long_commands::copying_in_turn;
use crate::propose::MOVED_BYTES_MIN;
use crate::request::{Outcome, Request, Segment, Staged};
use crate::shard::Shard;

/// A reply counts with this share in the window: it is neither stored nor sent to the followers.
const REPLY_ONE_IN: usize = 4;

/// Interval of the checks whether a client has left, and whether the parts in flight can still be committed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the check for parts that no write will use.
const LEFTOVER_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Shard {
    /// Waits until a large write, or one with a long reply, may join a batch. `false`: it has its outcome instead.
    pub(crate) async fn admit_large<F: Future<Output = bool>>(
        &self,
        has_left: impl Fn() -> F,
        segment: &mut Segment,
    ) -> bool {
        let (bytes, reply_bytes) = (segment.request.writes.bytes(), segment.reply_bytes);
        // A follower holds an entry as it has arrived, and again in its data. It builds a reply, and encodes it.
        let bytes_max = (self.keyspace.followers_spare_bytes() / 2).max(MOVED_BYTES_MIN);
        // A full follower reports no spare memory. It still has the share for work, so that queues can be drained.
        if bytes > bytes_max || reply_bytes > bytes_max.max(self.memory.last_plan().work_bytes) {
            segment.response.outcome = Outcome::NoMemory;
            return false;
        }
        // Memory is reserved first: a request must not hold a place in the window while it waits for memory.
        if reply_bytes >= LONG_REPLY_BYTES_MIN && !self.reserve_for_reply(&has_left, segment).await
        {
            return false;
        }
        if !self.stage_records(&has_left, segment).await {
            segment.place = Some(self.enter_window(bytes + reply_bytes / REPLY_ONE_IN).await);
        }
        // Only now, since the writes before it may have taken the memory.
        let has_memory = self.has_memory_for_elements(&segment.request);
        if !has_memory {
            self.refuse_for_memory(segment);
        }
        has_memory
    }

    /// The reservation lasts until the reply is with its sender. So it also limits what the other replicas keep.
    async fn reserve_for_reply<F: Future<Output = bool>>(
        &self,
        has_left: impl Fn() -> F,
        segment: &mut Segment,
    ) -> bool {
        let left = async {
            while !has_left().await {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let _waits = self.memory.note_waiting_request(segment.request.bytes());
        tokio::select! {
            biased;
            held = self.memory.reserve(Account::Work, segment.reply_bytes) => match held {
                Ok(held) => segment.response.held = Some(held),
                Err(NoRoom) => self.refuse_for_memory(segment),
            },
            () = left => segment.response.outcome = Outcome::NotLeader,
        }
        segment.response.held.is_some()
    }

    /// Returns whether the records of a write have gone into the log ahead of it.
    async fn stage_records<F: Future<Output = bool>>(
        &self,
        has_left: impl Fn() -> F,
        segment: &mut Segment,
    ) -> bool {
        let bytes = segment.request.writes.bytes();
        let is_staged = (sizes().staged_min..PAYLOAD_BYTES_MAX).contains(&bytes);
        if is_staged && WriteWindow::concerns(&segment.request) && self.has_stage() {
            let _turn = self.large_writes.turn.clone().lock_owned().await;
            let (id, room) = (random_u64(), self.group.disk_room().entry_bytes_max);
            // Its batch refuses it otherwise.
            let may_run = room.is_none_or(|most| bytes as u64 <= most) && !has_left().await;
            let parts = self.propose_parts(id, segment.request.writes.raw());
            if may_run && self.while_followed(parts).await {
                segment.staged = Some(Box::new(Staged { id, _turn }));
            }
        }
        segment.staged.is_some()
    }

    /// Whether the replicas have the memory for the arguments of a request. Short ones take far more than they have in
    /// an entry.
    fn has_memory_for_elements(&self, request: &Request) -> bool {
        let bytes_max = self.keyspace.result_bytes_max() as usize;
        if request.writes.bytes() <= bytes_max / ARGUMENT_WORK_BYTES {
            return true;
        }
        let (mut records, mut bytes) = (request.writes.reader(), 0);
        copying_in_turn(request.writes.bytes(), || {
            while let Ok(Some(record)) = records.next_record() {
                record.each_command(&mut |_, args| {
                    bytes += lookup(args).map_or(0, |command| command.spec.replica_bytes(args));
                });
            }
        });
        bytes <= bytes_max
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
