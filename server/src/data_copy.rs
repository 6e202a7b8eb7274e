//! Checks that a copy of the shard's data, for a backup or for PSYNC, is complete.

use keyspace::slot::SLOTS;
use shard::Admission;

use crate::node::Node;

/// Why a gateway makes no copy.
pub(crate) const NO_REPLICA: &str = "this machine has no replica: ask another one";

/// Notices whether slots move while the data are pinned.
pub(crate) struct Copying(Admission);

impl Copying {
    /// Call it before the data are pinned.
    pub(crate) fn begin(node: &Node) -> Copying {
        Copying(node.shard.gate().admission())
    }

    /// Which slots belong to the copy. Call it after the data were pinned. Fails if they may be incomplete.
    pub(crate) fn slots(&self, node: &Node) -> Result<Box<[bool]>, &'static str> {
        let shard = &node.shard;
        let owned = (0..SLOTS).map(|slot| !node.mode().is_clustered() || shard.gate().serves(slot));
        let owned = owned.collect();
        // A restore or move that has ended since the pin has outdated the admission.
        if node.router.is_gateway() {
            return Err(NO_REPLICA);
        }
        if shard.is_restoring() {
            return Err("the replica is being restored from a snapshot: try again later");
        }
        if shard.is_moving() || shard.gate().admission() != self.0 {
            return Err("slots are moving: wait until they have moved");
        }
        Ok(owned)
    }
}
