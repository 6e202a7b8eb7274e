//! The clocks: the one by which keys expire, and the one for durations.

use base::unix_ms;
use keyspace::Keyspace;
use raft::Group;

/// The time on which a shard's replicas agree, in Unix milliseconds.
pub(crate) fn shard_ms(group: &Group, keyspace: &Keyspace) -> u64 {
    group.agreed_ms(unix_ms(), keyspace.last_now_ms())
}

/// Milliseconds since the machine started: for durations, which a jump of the wall clock must not change.
pub fn uptime_ms() -> u64 {
    u64::try_from(raft::uptime().as_millis()).unwrap_or(u64::MAX)
}
