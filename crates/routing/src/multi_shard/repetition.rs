//! Repeats a read of several shards that was refused memory because of other clients.
//!
//! Such a read takes its memory in steps, so it may hold what others need, and need what they hold. If it is the one
//! that is refused, it releases everything and begins again behind them.

use std::time::Duration;

use base::Backoff;
use memory::{GIVE_WAY_AFTER, SMALL_BYTES_MAX};
use tokio::time::{Instant, sleep};

use super::ShardClient;

/// It is repeated for this long, after such pauses, while other clients hold that much.
const CROWDED_MAX: Duration = Duration::from_secs(60);
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(8);
const CROWDED_BYTES_MIN: usize = 4 * SMALL_BYTES_MAX;

/// The attempts of one command.
pub(super) struct Attempts {
    /// When the last one began.
    began: Instant,
    /// When the first one was refused, and the pauses.
    refusals: Option<(Instant, Box<Backoff>)>,
}

impl Attempts {
    /// Begins the first.
    pub(super) fn begin() -> Attempts {
        Attempts { began: Instant::now(), refusals: None }
    }

    /// After a refusal: releases the client's memory, and waits until it may try again. `false`: it may not.
    pub(super) async fn next(&mut self, client: &mut ShardClient) -> bool {
        if client.room.is_hopeless() {
            return false;
        }
        let (router, own_bytes) = (client.router.clone(), client.room.command_bytes());
        *client = ShardClient::new(&router, client.db, client.script_user.take());
        // A refusal that has taken long is due to other clients too, who may be at another machine.
        let is_crowded = router.shard.memory().all_held_bytes() >= own_bytes + CROWDED_BYTES_MIN
            || self.began.elapsed() >= GIVE_WAY_AFTER;
        let first = || (Instant::now(), Box::new(Backoff::new(DELAY_MIN, DELAY_MAX)));
        let (since, delays) = self.refusals.get_or_insert_with(first);
        if !is_crowded || since.elapsed() >= CROWDED_MAX {
            return false;
        }
        sleep(delays.next_delay()).await;
        self.began = Instant::now();
        true
    }
}
