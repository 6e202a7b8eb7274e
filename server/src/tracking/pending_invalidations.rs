//! Keys that one connection reads from another node.

use std::cmp::Reverse;

use shard::Seen;

use super::Tracking;

/// Keys that are being read, for which this node may miss later changes.
#[derive(Debug, Default)]
pub struct PendingInvalidations {
    keys: Vec<Vec<u8>>,
    /// The entry that this replica had reached when the last key was added.
    reached_index: u64,
    /// Invalidate the keys in any case.
    always: bool,
}

impl PendingInvalidations {
    /// Adds a key after [`Tracking::remember`], with the entry that this replica has reached;
    /// `None`: invalidate it in any case.
    pub fn add(&mut self, key: &[u8], reached_index: Option<u64>) {
        self.keys.push(key.to_vec());
        self.always |= reached_index.is_none();
        self.reached_index = self.reached_index.max(reached_index.unwrap_or(0));
    }

    /// Whether there are any.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Called when the values were read. `seen` says how recent they are. If they contain at least
    /// everything that this replica had applied when the keys were added, all later changes will be
    /// notified. Otherwise, the keys are invalidated now.
    /// `is_followed` says whether a key is of another shard, whose changes arrive here.
    pub fn resolve(
        &mut self,
        seen: Seen,
        client: u64,
        tracking: &Tracking,
        is_followed: &dyn Fn(&[u8]) -> bool,
    ) {
        match seen {
            _ if self.always => {}
            Seen::Here => self.keys.clear(),
            Seen::Through(Reverse(index)) if index >= self.reached_index => self.keys.clear(),
            Seen::Through(_) => {}
            Seen::Elsewhere => self.keys.retain(|key| !is_followed(key)),
        }
        if !self.keys.is_empty() {
            tracking.invalidate_for(client, self.keys.iter().map(Vec::as_slice));
        }
        *self = PendingInvalidations::default();
    }
}
