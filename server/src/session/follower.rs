//! What a server says before it follows this node by PSYNC.

use keyspace::RdbTarget;
use shard::PsyncPosition;

/// What a server has reported about itself (REPLCONF).
#[derive(Clone, Debug, Default)]
pub struct FollowerInfo {
    /// Its version, which only Valkey reports.
    pub version: Option<String>,
    /// Whether it can get the copy by a connection of its own, as Redis can since 8.0.
    pub has_copy_channel: bool,
    /// Whether it wants only the copy, as `redis-cli --rdb` does.
    pub wants_only_copy: bool,
}

impl FollowerInfo {
    /// The format of its copy.
    pub fn target(&self) -> RdbTarget {
        self.target_name().parse().expect("a supported version")
    }

    /// The same by name. Redis does not tell its version, and a program that only stores the copy takes all types.
    pub fn target_name(&self) -> String {
        let valkey = self.version.as_ref().map(|version| format!("valkey-{version}"));
        let takes_all = self.has_copy_channel || self.wants_only_copy;
        let redis = if takes_all { "redis-8.0" } else { "redis-7.0" };
        valkey.filter(|name| name.parse::<RdbTarget>().is_ok()).unwrap_or_else(|| redis.into())
    }
}

/// PSYNC or SYNC.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    /// Where it wants to continue; `None`: it has nothing.
    pub position: Option<PsyncPosition>,
    /// Whether it understands the reply of PSYNC.
    pub is_psync: bool,
}
