//! Waits for a shard that a transaction cannot use now. Meanwhile it holds no lock at any other.

use std::collections::BTreeMap;
use std::time::Duration;

use base::random::random_u64;
use proto::transaction::{Answer, Status};
use resp::Reply;
use shard::{Outcome, ReplySink};
use tokio::time::{Instant, sleep};

use super::CONTENDED_MAX;
use super::attempt::{Attempt, Order};
use super::ending::Ending;
use super::room::MEMORY_POLL;
use super::steps::answer_with;
use super::waits::Waits;
use crate::batches::Member;
use crate::execute::{LOCKED, MOVED_POLL, MOVING_MAX, NO_LEADER, Refused};
use crate::router::{LEADER_POLL, Router};

/// The pauses between attempts that find no memory are random, and grow by up to this.
const MEMORY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Why an attempt cannot go on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trouble {
    pub(super) shard: u32,
    pub(super) status: Status,
}

impl Router {
    /// Returns the member when another attempt may succeed.
    pub(super) async fn until_usable(
        &self,
        sink: &impl ReplySink,
        member: Member,
        Trouble { shard, mut status }: Trouble,
        waits: &mut Waits,
    ) -> Result<Member, Refused> {
        if status == Status::NoMemory {
            // Each attempt takes memory at the other shards, which other transactions may be waiting for.
            let (paused_at, waited) = (Instant::now(), waits.at_shards().since.elapsed());
            let spread_ms = waited.min(MEMORY_PAUSE_MAX).as_millis() as u64;
            sleep(MEMORY_POLL + Duration::from_millis(random_u64() % (spread_ms + 1))).await;
            waits.note_memory(paused_at);
            // The large requests that keep a leader busy usually hold memory at this process too.
            let goes_on = self.may_go_on(waits.at_shards());
            return if goes_on { Ok(member) } else { Err(member.lacks_memory()) };
        }
        // A lock may have held up only another member of its batch.
        let (mut is_first, mut moving) = (true, None::<Vec<u64>>);
        while status != Status::Done {
            let (pause, patience, error) = match status {
                Status::Moved => (MOVED_POLL, self.forward_timeout() + MOVING_MAX, NO_LEADER),
                Status::Busy => (LEADER_POLL, self.forward_timeout().max(CONTENDED_MAX), LOCKED),
                Status::InDoubt => (LEADER_POLL, self.forward_timeout(), LOCKED),
                _ => (LEADER_POLL, self.forward_timeout(), NO_LEADER),
            };
            if waits.for_shards() >= patience || sink.has_hung_up().await {
                return Err(member.refused(Outcome::Unavailable, Reply::error(error)));
            }
            if status == Status::Moved {
                self.check_left_behind();
            }
            sleep(if std::mem::take(&mut is_first) && error == LOCKED {
                Duration::ZERO
            } else {
                pause
            })
            .await;
            let answer = self.probe(shard, &member).await;
            status = answer.status();
            if status == Status::Busy && !answer.replies.is_empty() {
                let busy =
                    Reply::Error(String::from_utf8_lossy(&answer.replies).into_owned().into());
                return Err(member.refused(Outcome::Done, busy));
            }
            // Some key or other may be on its way for as long as the migration lasts. These will have arrived soon.
            if status == Status::Done {
                let moving = moving.get_or_insert_with(|| answer.unserved.clone());
                moving.retain(|key| answer.unserved.binary_search(key).is_ok());
                status = if moving.is_empty() { Status::Done } else { Status::Moved };
            }
        }
        Ok(member)
    }

    /// Whether one shard would lock its part of a member's keys now. Holds nothing afterwards.
    async fn probe(&self, shard: u32, member: &Member) -> Answer {
        let (mut attempt, mut orders) = (Attempt::new(self, shard, member.writes), BTreeMap::new());
        let has_keys = !member.reach.keys.is_empty();
        attempt.order_locks(&member.reach, &mut orders);
        let Some(mut order) = orders.remove(&shard).or_else(|| (!has_keys).then(Order::default))
        else {
            return answer_with(Status::Done);
        };
        order.run.is_partial = self.locks_through_moves();
        let answer = attempt.send_one(shard, order).await;
        if answer.session > 0 {
            Ending::abort(attempt).finish().await;
        }
        match answer.status() {
            Status::Conflict => answer_with(Status::Done),
            Status::Moved if !has_keys => answer_with(Status::Done),
            _ => answer,
        }
    }
}
