//! Tells an operator about a wrong clock, which has no effect on the data as long as it is the only one.

use std::sync::Arc;
use std::time::Duration;

use base::level;
use keyspace::BEHIND_MS_MAX;

use crate::shard::Shard;
use base::unix_ms;

/// A problem is logged when two checks in a row find it: clocks that are all corrected differ for a moment.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How far two times are from the one on which the shard's replicas agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockCheck {
    /// This node's clock minus that; 0 while it is within the tolerance.
    pub own_ahead_ms: i64,
    /// The log's time minus that; 0 unless it is so much that no key expires.
    pub log_ahead_ms: u64,
    can_go_back: bool,
}

impl ClockCheck {
    /// Compares them now.
    pub fn of(shard: &Shard) -> ClockCheck {
        let log_ms = shard.keyspace.last_now_ms();
        let own_ms = unix_ms();
        let agreed_ms = shard.group.agreed_ms(own_ms, log_ms);
        let log_ahead_ms = Some(log_ms.saturating_sub(agreed_ms)).filter(|ms| *ms > BEHIND_MS_MAX);
        ClockCheck {
            own_ahead_ms: own_ms.wrapping_sub(agreed_ms) as i64,
            log_ahead_ms: log_ahead_ms.unwrap_or(0),
            can_go_back: shard.keyspace.level() >= level::TRANSACTIONS,
        }
    }

    /// What is wrong, as the rest of a sentence about this node.
    pub fn problem(self) -> Option<String> {
        if self.own_ahead_ms != 0 {
            let seconds = self.own_ahead_ms.unsigned_abs() / 1000;
            let side = if self.own_ahead_ms > 0 { "ahead of" } else { "behind" };
            return Some(format!(
                "has a clock that is {seconds} s {side} that of other replicas, and uses theirs: check NTP"
            ));
        }
        let (seconds, remedy) = match (self.log_ahead_ms / 1000, self.can_go_back) {
            (0, _) => return None,
            (seconds, true) => {
                (seconds, "it goes back once the shard has a leader and no slots leave it")
            }
            (seconds, false) => (seconds, "it goes back with `ringfort admin upgrade --finish`"),
        };
        Some(format!("has a log whose time is {seconds} s ahead, so that no key expires: {remedy}"))
    }
}

/// Logs when a problem begins and ends, for as long as the node lives.
pub(crate) async fn run(shard: Arc<Shard>) {
    let mut found_in_a_row = 0_u32;
    loop {
        base::tick(CHECK_INTERVAL).await;
        let problem = ClockCheck::of(&shard).problem();
        match (&problem, found_in_a_row) {
            (Some(problem), 1) => tracing::error!("this node {problem}"),
            (None, 2..) => tracing::info!("this node's clock and its shard's time agree again"),
            _ => {}
        }
        found_in_a_row = problem.map_or(0, |_| found_in_a_row.saturating_add(1));
    }
}
