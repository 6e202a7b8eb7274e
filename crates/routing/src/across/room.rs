//! The memory for the copies and the replies of a transaction across shards (decision 0051).
//!
//! Each step limits its replies. A member that exceeds the usual limit runs again alone, after it has reserved more.
//! A huge request is copied more often than its connection has reserved, so a node runs one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::level;
use memory::{Held, Quota, SMALL_BYTES_MAX, UNCOUNTED_BYTES_MAX};
use shard::{Hangups, ReplySink};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::waits::{MemoryWait, Waits};
use crate::batches::{Member, SHARED_REPLIES_BYTES_MAX, Seat};
use crate::execute::room::{Denial, GROWTH, reserve, with_growth};
use crate::router::Router;

/// The usual limit for a member that is alone, while memory is ample.
const OWN_BYTES_MAX: usize = SMALL_BYTES_MAX / 2;

/// A coordinator holds replies as they have arrived, decoded, and in the chunks for their client.
const COPIES: usize = 3;

/// A transaction is huge from this size on. A key counts for its locks, and a part for its reply and its effect.
const HUGE_BYTES: usize = 8 << 20;
const KEY_BYTES: usize = 32;
const PART_BYTES: usize = 128;

/// Beside its client's copies, a process holds it in steps, and in the logs and the data of its own replicas. Its
/// connection has reserved one of those and its turn reserves another. A replica reserves for the step that it gets.
const HUGE_COPIES: usize = 3;

/// How often a transaction looks whether a process has the memory for it.
pub(super) const MEMORY_POLL: Duration = Duration::from_millis(100);

/// What the replies to a batch's steps may take; 0: as much as a message can.
#[derive(Default)]
pub(super) struct ReplyLimits {
    usual: usize,
    by_shard: BTreeMap<u32, usize>,
}

impl ReplyLimits {
    /// Also returns the memory for the usual limit. Batches add up while a shard is slow, and each then gets less.
    pub(super) fn of(router: &Router, seats: &[Seat]) -> (ReplyLimits, Option<Quota>) {
        let (first, memory) = (&seats[0].member, router.shard.memory());
        let is_single = seats.len() == 1 && !first.may_divide();
        let by_shard = if is_single { first.room.clone() } else { BTreeMap::new() };
        // An older leader does not say how much more it needs. Popped elements cannot wait for memory.
        if is_single && (first.awaits_outcome || router.shard.group().level() < level::HEALTH) {
            return (ReplyLimits { usual: 0, by_shard }, None);
        }
        let for_each = |bytes: usize| (seats.len() * bytes).min(SHARED_REPLIES_BYTES_MAX);
        let free_bytes = for_each(memory.free_room_bytes());
        let bytes_max = match seats.len() {
            _ if memory.is_tight() => free_bytes,
            1 => OWN_BYTES_MAX,
            _ => SHARED_REPLIES_BYTES_MAX,
        };
        let shards = BTreeSet::from_iter(seats.iter().flat_map(|seat| &seat.shards));
        let copies = COPIES * shards.len();
        let quota = memory.quota(copies * free_bytes, copies * bytes_max);
        let usual = (quota.bytes() / copies).max(for_each(UNCOUNTED_BYTES_MAX));
        (ReplyLimits { usual, by_shard }, Some(quota))
    }

    pub(super) fn at(&self, shard: u32) -> usize {
        self.by_shard.get(&shard).map_or(self.usual, |bytes| self.usual.max(*bytes))
    }
}

impl Router {
    /// Waits until a huge member may run, for as long as the result lives. Popped elements cannot wait.
    pub(super) async fn turn_if_huge(
        &self,
        sink: &impl ReplySink,
        member: &Member,
        waits: &mut Waits,
    ) -> Result<Option<(MutexGuard<'_, ()>, Held)>, Denial> {
        let parts = member.planned.as_ref().map_or(0, |planned| planned.parts.records());
        let bytes = member.bytes() + KEY_BYTES * member.reach.keys.len() + PART_BYTES * parts;
        if bytes < HUGE_BYTES || member.awaits_outcome {
            return Ok(None);
        }
        let (mut turn, asked_at) = (Box::pin(self.batches.huge_turn.lock()), Instant::now());
        let turn = loop {
            match timeout(Hangups::LONG_WAIT, &mut turn).await {
                Ok(turn) => break turn,
                Err(_) if sink.has_hung_up().await => return Err(Denial::HungUp),
                Err(_) => {}
            }
        };
        let mut wait = MemoryWait::begin();
        loop {
            if let Ok(held) = self.shard.memory().reserve_for_copies(bytes, HUGE_COPIES * bytes) {
                waits.note_memory(asked_at);
                return Ok(Some((turn, held)));
            }
            self.may_go_on(&mut wait).then_some(()).ok_or(Denial::NoRoom)?;
            (!sink.has_hung_up().await).then_some(()).ok_or(Denial::HungUp)?;
            sleep(MEMORY_POLL).await;
        }
    }

    /// [`MemoryWait::goes_on`] at this node.
    pub(super) fn may_go_on(&self, wait: &mut MemoryWait) -> bool {
        wait.goes_on(self.shard.memory(), self.shard.keyspace().is_memory_full())
    }

    /// Reserves what the shards have asked for on behalf of a member. Its earlier reservation has ended.
    pub(super) async fn raise_room(
        &self,
        sink: &impl ReplySink,
        member: &mut Member,
    ) -> Result<Held, Denial> {
        let (memory, wanted) = (self.shard.memory(), std::mem::take(&mut member.wanted));
        // Room beyond what was asked for may take half of all, since other shards may ask next. While memory is scarce,
        // it would only make this one wait among larger ones.
        let shards = BTreeSet::from_iter(wanted.keys().chain(member.room.keys())).len().max(1);
        let is_scarce = memory.is_tight() || memory.waiters() > 0;
        let further_bytes = if is_scarce { 0 } else { memory.surely_obtainable_bytes() / 2 };
        let share_max = further_bytes / COPIES / shards;
        for (shard, bytes) in wanted {
            let room = member.room.entry(shard).or_default();
            // A leader that asks for no more than it had cannot send such replies at all.
            (bytes > *room).then_some(()).ok_or(Denial::NoRoom)?;
            *room = with_growth(bytes).max(room.saturating_mul(GROWTH)).min(share_max).max(bytes);
        }
        member.is_alone = true;
        let bytes = member.room.values().fold(0_usize, |sum, bytes| sum.saturating_add(*bytes));
        let request_bytes = member.segment.as_ref().map_or(0, |it| it.request.bytes());
        reserve(memory, sink, bytes.saturating_mul(COPIES), request_bytes).await
    }
}
