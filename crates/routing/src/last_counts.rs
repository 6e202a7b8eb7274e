//! What each shard has last told of its keys. `key_counts` works with it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use proto::forward::DatabaseKeys;
use tokio::time::Instant;

/// By shard.
pub(crate) type LastCounts = Mutex<BTreeMap<u32, Counted>>;

#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) databases: Vec<DatabaseKeys>,
    /// When the latest question that has ended was asked.
    pub(crate) asked_at: Option<Instant>,
    /// That question got no answer.
    pub(crate) is_stale: bool,
}
