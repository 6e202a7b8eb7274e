//! The feature levels from which on the topology may have something that earlier releases do not understand.

use raft::Level;

/// Several databases.
pub const DATABASES: Level = 2;

/// Commands on keys of any slots, and the cluster's settings.
pub(crate) const ANY_SLOTS: Level = 3;
