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
}

impl FollowerInfo {
    /// The format of its copy. Redis does not tell its version.
    pub fn target(&self) -> RdbTarget {
        let valkey = self.version.as_ref().map(|version| format!("valkey-{version}"));
        let redis = if self.has_copy_channel { "redis-8.0" } else { "redis-7.0" };
        let named = valkey.and_then(|name| name.parse().ok());
        named.unwrap_or_else(|| redis.parse().expect("a supported version"))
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
