//! Which clients have disconnected, so that their commands are not executed.
//!
//! A client that gets no reply for some seconds closes its connection and sends its command again
//! elsewhere. If the first one is executed after that, INCR counts twice. So each I/O thread, and
//! each stream from another node, checks its clients several times a second, and notes those that
//! disconnected after a command had waited for more than a second. The batcher and the forwarding
//! links ask here before they propose or send a command.
//!
//! After a stall, the process finds old commands in its sockets and queues. Until the next
//! check, every client counts as disconnected. Its command is returned to its connection, which
//! waits for that check.
//!
//! Leaves out: clients that disconnect within the first second. `echo ... | nc` closes its side at
//! once, and its command should run.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// The disconnected clients of one I/O thread, by index, or requests on one stream, by id. Bounded
/// by the number of connections or requests.
#[derive(Default)]
pub struct Hangups {
    /// [`raft::uptime`] in milliseconds at the last check.
    checked_ms: AtomicU64,
    /// Number of disconnected clients, so that lookups skip the lock while there are none.
    count: AtomicUsize,
    disconnected: Mutex<BTreeSet<u64>>,
}

impl Hangups {
    /// Interval of the checks.
    pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);

    /// Clients are checked when their command has waited for longer than this. Clients give up after
    /// two seconds or more.
    pub const LONG_WAIT: Duration = Duration::from_secs(1);

    /// Notes that all clients were checked just now.
    pub fn checked(&self, now: Duration) {
        self.checked_ms.store(millis(now), Ordering::Release);
    }

    /// Whether the last check is recent enough to rely on.
    pub fn is_recent(&self, now: Duration) -> bool {
        let checked = Duration::from_millis(self.checked_ms.load(Ordering::Acquire));
        now.saturating_sub(checked) <= Hangups::LONG_WAIT
    }

    /// Notes that a client has disconnected.
    pub fn add(&self, client: u64) {
        let mut disconnected = self.disconnected.lock();
        disconnected.insert(client);
        self.count.store(disconnected.len(), Ordering::Release);
    }

    /// Forgets a client, since its number will be reused.
    pub fn remove(&self, client: u64) {
        if self.count() > 0 {
            let mut disconnected = self.disconnected.lock();
            disconnected.remove(&client);
            self.count.store(disconnected.len(), Ordering::Release);
        }
    }

    /// Forgets all clients.
    pub fn clear(&self) {
        self.disconnected.lock().clear();
        self.count.store(0, Ordering::Release);
    }

    /// Number of disconnected clients.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Whether this client has disconnected.
    pub fn contains(&self, client: u64) -> bool {
        self.count() > 0 && self.disconnected.lock().contains(&client)
    }

    /// Whether a client's command may be executed. `false` may also mean that the last check is too
    /// old.
    pub fn is_connected(&self, client: u64, now: Duration) -> bool {
        self.is_recent(now) && !self.contains(client)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_stall_no_client_counts_as_connected_until_the_next_check() {
        let (hangups, begun) = (Hangups::default(), Duration::from_secs(100));
        hangups.checked(begun);
        assert!(hangups.is_connected(1, begun + Hangups::LONG_WAIT));
        let resumed = begun + 8 * Hangups::LONG_WAIT;
        assert!(!hangups.is_connected(1, resumed));
        hangups.add(1);
        hangups.checked(resumed);
        assert!(!hangups.is_connected(1, resumed) && hangups.is_connected(2, resumed));
        hangups.remove(1);
        assert!(hangups.is_connected(1, resumed));
    }
}
