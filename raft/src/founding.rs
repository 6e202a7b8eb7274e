//! Tells a group from one of the same name that was formed anew, as happens when its nodes start without their
//! volumes. The two have the same terms and indexes, so Raft would mix their logs. Decision 0033.
//!
//! A *founding* is a random number that the node which forms a group draws. Every call of the group names it. A replica
//! takes its leader's until it has a committed entry, and from then on refuses calls with any other.
//!
//! Invariant: the founding is on disk before the first entry that belongs to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{GroupId, NodeRecord, StorageResult};

/// The random number that identifies one formation of a group.
pub(crate) type Founding = u64;

/// The founding of every group that was formed with a node from before 0.3.0.
pub(crate) const UNDRAWN: Founding = 0;

/// The foundings of one folder's groups.
#[derive(Debug, Default)]
pub(crate) struct Foundings {
    record: Arc<NodeRecord>,
    /// The groups with a committed entry, whose founding never changes.
    fixed: Mutex<BTreeSet<GroupId>>,
}

impl Foundings {
    pub(crate) fn new(record: Arc<NodeRecord>) -> Foundings {
        Foundings { record, fixed: Mutex::default() }
    }

    /// The founding of a group's log.
    pub(crate) fn of(&self, group: GroupId) -> Founding {
        self.record.get().foundings.get(&group).copied().unwrap_or(UNDRAWN)
    }

    /// The founding of a group's log, if it has a committed entry here.
    pub(crate) fn fixed(&self, group: GroupId) -> Option<Founding> {
        let is_fixed = self.fixed.lock().contains(&group);
        is_fixed.then(|| self.of(group))
    }

    /// The foundings of all groups with a committed entry.
    pub(crate) fn all_fixed(&self) -> BTreeMap<GroupId, Founding> {
        let groups = self.fixed.lock().clone();
        groups.into_iter().map(|group| (group, self.of(group))).collect()
    }

    /// The group has a committed entry.
    pub(crate) fn fix(&self, group: GroupId) {
        self.fixed.lock().insert(group);
    }

    /// Gives a group this founding, unless its own is fixed. Blocks until that is on disk.
    pub(crate) fn adopt(&self, group: GroupId, founding: Founding) -> StorageResult<()> {
        self.record.update(|state| {
            if self.fixed(group).is_none() && self.of(group) != founding {
                state.foundings.insert(group, founding);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founding_changes_only_until_the_first_commit() {
        let dir = tempfile::tempdir().unwrap();
        let foundings = Foundings::new(NodeRecord::open_locked(dir.path()).unwrap());
        foundings.adopt(0, 7).unwrap();
        foundings.adopt(0, 8).unwrap();
        assert_eq!((foundings.of(0), foundings.fixed(0)), (8, None));
        foundings.fix(0);
        foundings.adopt(0, 9).unwrap();
        assert_eq!(foundings.fixed(0), Some(8));
        let restarted = Foundings::new(NodeRecord::open_locked(dir.path()).unwrap());
        assert_eq!((restarted.of(0), restarted.of(1)), (8, UNDRAWN));
    }
}
