//! INFO's section `Keyspace`: the number of keys, of keys with a time to live, the average time to
//! live, and the number of hashes with fields that expire. A single Redis counts those of all shards.

use proto::forward::DatabaseKeys;

use super::info::{View, field};
use crate::node::Node;

/// Writes the section.
pub(super) fn keyspace(node: &Node, view: &View, lines: &mut String) {
    let databases =
        if view.is_own { node.shard.key_counts().databases } else { node.router.key_counts() };
    for DatabaseKeys { db, keys, expires, average_ttl_ms, subexpiry } in databases {
        let value = format_args!(
            "keys={keys},expires={expires},avg_ttl={average_ttl_ms},subexpiry={subexpiry}"
        );
        field(lines, &format!("db{db}"), value);
    }
}

/// Writes what the section `Cluster` says about a `Keyspace` of several shards. Tools expect only databases there.
pub(super) fn of_shards(node: &Node, lines: &mut String) {
    if node.router.counts_all_shards() {
        let keyspace = node.shard.keyspace();
        let own: usize = (0..keyspace.databases()).map(|db| keyspace.len(db)).sum();
        field(lines, "shard_keys", own);
        field(lines, "keyspace_stale_shards", node.router.uncounted_shards());
    }
}
