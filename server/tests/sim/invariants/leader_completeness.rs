//! A leader has every entry that was committed in an earlier term.

use std::collections::BTreeSet;

use raft::GroupId;

use super::ReplicaView;
use super::state_machine_safety::Committed;

/// The leaders that were checked.
#[derive(Default)]
pub(super) struct Checked(BTreeSet<(GroupId, u64)>);

impl Checked {
    pub(super) fn is_new(&self, group: GroupId, term: u64) -> bool {
        !self.0.contains(&(group, term))
    }

    pub(super) fn check(
        &mut self,
        view: &ReplicaView<'_>,
        committed: &Committed,
    ) -> Result<(), String> {
        self.0.insert((view.group, view.term));
        // What it has purged is in its checkpoint.
        let first = view.entries.first().map_or(u64::MAX, |entry| entry.index);
        let of_group = committed.0.range((view.group, first)..=(view.group, u64::MAX));
        for ((_, index), (term, checksum)) in of_group {
            let own = view.entries.get((index - first) as usize);
            let has_it = own.is_some_and(|own| (own.term, own.checksum) == (*term, *checksum));
            if *term < view.term && !has_it {
                return Err(format!(
                    "leader completeness: node {} leads group {} in term {} without entry {index}, \
                     which was committed in term {term}",
                    view.host + 1,
                    view.group,
                    view.term
                ));
            }
        }
        Ok(())
    }
}
