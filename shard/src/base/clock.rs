//! The clocks: this machine's, and the one by which keys expire.

use keyspace::Keyspace;
use raft::Group;
/// This machine's wall clock, in Unix milliseconds. Not for the data: see [`shard_ms`].
pub use raft::own_unix_ms as unix_ms;

/// The time on which a shard's replicas agree, in Unix milliseconds.
pub fn shard_ms(group: &Group, keyspace: &Keyspace) -> u64 {
    group.agreed_ms(unix_ms(), keyspace.last_now_ms())
}

/// Milliseconds since the machine started: for durations, which a jump of the wall clock must not change.
pub fn uptime_ms() -> u64 {
    u64::try_from(raft::uptime().as_millis()).unwrap_or(u64::MAX)
}
