//! The memory for the replies of a transaction across shards (decision 0051).
//!
//! Each step limits its replies. A member that exceeds the usual limit runs again alone, after it has reserved more.

use std::collections::BTreeMap;

use base::level;
use memory::{Held, SMALL_BYTES_MAX};
use shard::{FREE_ROOM_BYTES, ReplySink};

use crate::batches::{Member, Seat};
use crate::execute::room::{Denial, GROWTH, reserve, with_growth};
use crate::router::Router;

/// The usual limit for several members, and for one. They are not reserved: a node has only a few batches at a time.
const SHARED_BYTES_MAX: usize = 8 << 20;
const OWN_BYTES_MAX: usize = SMALL_BYTES_MAX / 2;

/// A coordinator holds replies as they have arrived, decoded, and in the chunks for their client.
const COPIES: usize = 3;

/// What the replies to a batch's steps may take; 0: as much as a message can.
#[derive(Default)]
pub(super) struct ReplyLimits {
    usual: usize,
    by_shard: BTreeMap<u32, usize>,
}

impl ReplyLimits {
    pub(super) fn of(router: &Router, seats: &[Seat]) -> ReplyLimits {
        let first = &seats[0].member;
        let is_single = seats.len() == 1 && !first.may_divide();
        // An older leader does not say how much more it needs. Popped elements cannot wait for memory.
        let usual = match seats.len() {
            _ if is_single
                && (first.awaits_outcome || router.shard.group().level() < level::HEALTH) =>
            {
                0
            }
            count if router.shard.memory().is_tight() => {
                (count * FREE_ROOM_BYTES).min(SHARED_BYTES_MAX)
            }
            1 => OWN_BYTES_MAX,
            _ => SHARED_BYTES_MAX,
        };
        ReplyLimits {
            usual,
            by_shard: if is_single { first.room.clone() } else { BTreeMap::new() },
        }
    }

    pub(super) fn at(&self, shard: u32) -> usize {
        self.by_shard.get(&shard).map_or(self.usual, |bytes| self.usual.max(*bytes))
    }
}

impl Router {
    /// Reserves what the shards have asked for on behalf of a member. Its earlier reservation has ended.
    pub(super) async fn raise_room(
        &self,
        sink: &impl ReplySink,
        member: &mut Member,
    ) -> Result<Held, Denial> {
        let (memory, wanted) = (self.shard.memory(), std::mem::take(&mut member.wanted));
        // Room beyond what was asked for may take half of all. Other shards may ask next.
        let share_max =
            memory.obtainable_bytes() / 2 / COPIES / (wanted.len() + member.room.len()).max(1);
        for (shard, bytes) in wanted {
            let room = member.room.entry(shard).or_default();
            // With this room it was the leader that lacked the memory.
            (bytes > *room).then_some(()).ok_or(Denial::NoRoom)?;
            *room = with_growth(bytes).max(room.saturating_mul(GROWTH)).min(share_max).max(bytes);
        }
        member.is_alone = true;
        let bytes = member.room.values().fold(0_usize, |sum, bytes| sum.saturating_add(*bytes));
        reserve(memory, sink, bytes.saturating_mul(COPIES)).await
    }
}
