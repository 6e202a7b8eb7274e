//! If a replica has committed, and so may apply, an entry at an index, no replica ever commits
//! another one there.

use std::collections::BTreeMap;

use raft::GroupId;

use super::ReplicaView;

/// Term and checksum of every committed entry that was ever observed.
#[derive(Default)]
pub(super) struct Committed(pub(super) BTreeMap<(GroupId, u64), (u64, u32)>);

impl Committed {
    pub(super) fn check(&mut self, view: &ReplicaView<'_>) -> Result<(), String> {
        let committed = view.entries.iter().filter(|entry| entry.index <= view.committed);
        for entry in committed {
            let this = (entry.term, entry.checksum);
            let known = *self.0.entry((view.group, entry.index)).or_insert(this);
            if known != this {
                return Err(format!(
                    "state machine safety: node {} committed at index {} of group {} an entry of \
                     term {}, another one had committed one of term {}",
                    view.host + 1,
                    entry.index,
                    view.group,
                    entry.term,
                    known.0
                ));
            }
        }
        Ok(())
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len() as u64
    }
}
