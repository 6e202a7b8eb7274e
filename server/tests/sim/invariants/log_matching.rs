//! If two logs have an entry with the same index and term, they are the same up to it.
//!
//! It is enough to check that such entries are equal and have predecessors of the same term: the rest follows
//! by induction.

use std::collections::BTreeMap;

use raft::GroupId;

use super::ReplicaView;

/// By group, index and term: checksum, and the term of the entry before, once seen.
#[derive(Default)]
pub(super) struct Entries(BTreeMap<(GroupId, u64, u64), (u32, Option<u64>)>);

impl Entries {
    pub(super) fn check(&mut self, view: &ReplicaView<'_>) -> Result<(), String> {
        let mut before = None;
        for entry in view.entries {
            let key = (view.group, entry.index, entry.term);
            let known = self.0.entry(key).or_insert((entry.checksum, before));
            known.1 = known.1.or(before);
            let same_before = before.is_none() || known.1 == before;
            if known.0 != entry.checksum || !same_before {
                return Err(format!(
                    "log matching: entry {} of term {} in group {} is not the same on node {}",
                    entry.index,
                    entry.term,
                    view.group,
                    view.host + 1
                ));
            }
            before = Some(entry.term);
        }
        Ok(())
    }
}
