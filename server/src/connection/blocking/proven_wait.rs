//! Learns for how long after the timeout of a blocking command its client still reads the reply.
//!
//! A single Redis puts back an element that it has popped too late, since the client may have given up without closing
//! its connection. On slow disks every pop is that late, so no job would ever run. But a client that stays silent until
//! a late reply, and blocks again right after it, has shown that it waits so long.

use std::time::Duration;

use tokio::time::Instant;

/// A command that comes later than this after a reply may come from a client that had stopped waiting for it.
const REACTION_MAX: Duration = Duration::from_millis(500);

/// One part in so many of a proven wait is not relied on: the next reply may be longer on its way.
const RESERVE_ONE_IN: u32 = 10;

/// What one connection has shown.
#[derive(Default)]
pub(in crate::connection) struct ProvenWait {
    proven: Duration,
    /// The time of the last late reply, and how long after its command's timeout that was.
    unconfirmed: Option<(Instant, Duration)>,
}

impl ProvenWait {
    /// Notes a late reply to a client that has sent nothing since its command.
    pub(super) fn replied(&mut self, deadline: Instant, now: Instant) {
        self.unconfirmed = Some((now, now - deadline));
    }

    /// Notes the next blocking command.
    pub(super) fn blocks_again(&mut self, now: Instant) {
        let confirmed = self.unconfirmed.take().filter(|(at, _)| now - *at <= REACTION_MAX);
        self.proven = self.proven.max(confirmed.map_or(Duration::ZERO, |(_, late_by)| late_by));
    }

    /// Whether the client is known to be still waiting for a command with this deadline.
    pub(super) fn lasts(&self, deadline: Instant, now: Instant) -> bool {
        now - deadline < self.proven - self.proven / RESERVE_ONE_IN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// After a reply that was ten seconds late, and the next command after `reaction`.
    fn lasts(reaction: Duration, late_by: Duration) -> bool {
        let (mut proven_wait, deadline) = (ProvenWait::default(), Instant::now());
        proven_wait.replied(deadline, deadline + 10 * SECOND);
        proven_wait.blocks_again(deadline + 10 * SECOND + reaction);
        let next_deadline = deadline + 20 * SECOND;
        proven_wait.lasts(next_deadline, next_deadline + late_by)
    }

    #[test]
    fn a_client_is_trusted_to_wait_almost_as_long_as_it_has_before() {
        assert!(lasts(Duration::ZERO, 8 * SECOND));
        assert!(!lasts(Duration::ZERO, 10 * SECOND));
    }

    #[test]
    fn a_command_that_does_not_follow_the_reply_at_once_proves_nothing() {
        assert!(!lasts(SECOND, 2 * SECOND));
    }
}
