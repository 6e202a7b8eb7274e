//! Notices when this replica does not receive its shard's writes in time, and then invalidates all
//! cached keys.
//!
//! A leader checks its lease. A follower asks the leader for its last entry: a follower that is cut
//! off may still know the former leader, since nobody can tell it about a new one.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use routing::Router;
use shard::{Seen, Segment, Shard, TaskReplySink};
use tokio::time::Instant;

use super::Tracking;

/// Interval of the checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A leader that does not answer within this time counts as unreachable. A replica that is this far
/// behind the leader is too stale for client-side caching.
pub(super) const LAG_MAX: Duration = Duration::from_secs(1);

/// Runs the checks for as long as the node lives.
pub async fn watch(tracking: Arc<Tracking>, shard: Arc<Shard>, router: Arc<Router>) {
    let mut lag = Lag::default();
    let mut was_unsure = false;
    loop {
        base::tick(CHECK_INTERVAL).await;
        if !tracking.is_on() {
            // A client that starts now caches nothing yet, and is notified after the next check.
            continue;
        }
        tracking.shrink();
        tracking.check_targets();
        let leads = shard.group().leads();
        if !leads {
            tracking.subscribers.end();
        } else if shard.group().lease_valid() {
            tracking.subscribers.confirm();
        }
        tracking.count_clients(&tracking.table.lock());
        let is_current = match leads {
            true => shard.group().lease_valid(),
            false => follows(&shard, &router, &mut lag).await,
        };
        // A lease that has expired once may be due to a late heartbeat.
        tracking.set_stale(!is_current && (was_unsure || !leads));
        was_unsure = !is_current;
    }
}

/// Whether the leader answers this follower, and the follower has recently applied what the leader
/// had.
async fn follows(shard: &Shard, router: &Arc<Router>, lag: &mut Lag) -> bool {
    let mut question = Box::<Segment>::default();
    question.request.read(0, &[b"dbsize"], false);
    let answer = router.execute(&TaskReplySink, shard.id(), question);
    match tokio::time::timeout(LAG_MAX, answer).await.map(|answer| answer.response.seen) {
        Ok(Seen::Through(Reverse(index))) => lag.is_short(index, shard.group().applied()),
        // The request was refused, or this node has become the leader.
        Ok(Seen::Here | Seen::Elsewhere) => shard.group().leads(),
        Err(_) => false,
    }
}

/// The leader's last entry, and when it was reported.
#[derive(Default)]
struct Lag(Option<(u64, Instant)>);

impl Lag {
    fn is_short(&mut self, leader: u64, applied: u64) -> bool {
        match self.0 {
            Some((index, since)) if applied < index => since.elapsed() < LAG_MAX,
            _ => {
                self.0 = Some((leader, Instant::now()));
                true
            }
        }
    }
}
