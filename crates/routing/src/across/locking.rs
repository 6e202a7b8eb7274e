//! Locks keys while slots move.
//!
//! Among hundreds of keys, one or another is on its way for as long as a migration lasts. So a batch keeps what it has
//! got, which holds back the moves of those slots, and asks for the others again where they arrive. A move that has
//! frozen its slots needs no further lock, so this cannot deadlock.

use std::collections::BTreeMap;
use std::time::Duration;

use base::level;
use keyspace::across::Reach;
use proto::transaction::Status;
use tokio::time::{Instant, sleep};

use super::attempt::{Attempt, Order, Session};
use super::trouble::Trouble;
use crate::execute::MOVED_POLL;
use crate::router::Router;

/// How long a batch keeps its locks without getting another key. A move that takes longer has lost a leader, even on a
/// busy machine.
const WAIT_MAX: Duration = Duration::from_secs(2);

impl Router {
    /// Whether slots move, and every shard can lock a part of a step's keys.
    pub(super) fn locks_through_moves(&self) -> bool {
        self.topology().migration().is_some() && self.shard.group().level() >= level::INCARNATIONS
    }
}

impl Attempt<'_> {
    /// Locks `reach`, before any command has run.
    pub(super) async fn lock_through_moves(
        &mut self,
        reach: &Reach,
        mut waits: bool,
    ) -> Result<(), Trouble> {
        let (mut deadline, mut locked) = (None, 0);
        loop {
            let mut orders = BTreeMap::<u32, Order>::new();
            if reach.is_all && !self.has_all_slots() {
                // A shard that is locked gives no slot away, but may get one.
                for shard in self.router.shards_with_slots() {
                    orders.entry(shard).or_default().run.locks_all = true;
                }
            }
            for key in &reach.keys {
                let shard = self.router.owner(key.slot());
                if !self.sessions.get(&shard).is_some_and(|session| session.keys.contains(key)) {
                    orders.entry(shard).or_default().run.keys.push(key.0);
                }
            }
            let Some(shard) = orders.keys().next().copied() else { return Ok(()) };
            match deadline {
                Some(deadline) if Instant::now() >= deadline => {
                    return Err(Trouble { shard, status: Status::Moved });
                }
                Some(_) => {
                    self.router.check_left_behind();
                    sleep(MOVED_POLL).await;
                }
                None => {}
            }
            orders.values_mut().for_each(|order| order.run.is_partial = true);
            self.send(orders, std::mem::take(&mut waits)).await?;
            let count = |it: &Session| it.keys.len() + it.slots.unwrap_or(0) as usize;
            let before = std::mem::replace(&mut locked, self.sessions.values().map(count).sum());
            deadline = deadline
                .filter(|_| locked == before)
                .or(Some(Instant::now() + self.router.timeout(WAIT_MAX)));
        }
    }
}
