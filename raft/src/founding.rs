//! Tells a group from one of the same name that was formed anew, as happens when its nodes start without their
//! volumes. The two have the same terms and indexes, so Raft would mix their logs. Decision 0033.
//!
//! ```text
//! DATA/foundings     the founding of each group of this folder
//! ```
//!
//! A *founding* is a random number that the node which forms a group draws. Every call of the group names it. A replica
//! takes its leader's until it has a committed entry, and from then on refuses calls with any other.
//!
//! Invariant: the founding is on disk before the first entry that belongs to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::disk::state_file;
use crate::{GroupId, StorageResult};

const FILE: &str = "foundings";

/// The random number that identifies one formation of a group.
pub(crate) type Founding = u64;

/// The founding of every group that was formed with a node from before 0.3.0.
pub(crate) const UNDRAWN: Founding = 0;

/// The foundings of one folder's groups.
#[derive(Debug, Default)]
pub(crate) struct Foundings {
    /// `None`: a test without a folder.
    path: Option<PathBuf>,
    /// One change of the file at a time. `state` is not locked while the disk is used.
    writing: Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    stored: BTreeMap<GroupId, Founding>,
    /// The groups with a committed entry, whose founding never changes.
    fixed: BTreeSet<GroupId>,
}

impl Foundings {
    pub(crate) fn open(dir: &Path) -> StorageResult<Foundings> {
        let path = dir.join(FILE);
        let stored = state_file::read(&path)?.unwrap_or_default();
        let state = Mutex::new(State { stored, fixed: BTreeSet::new() });
        Ok(Foundings { path: Some(path), writing: Mutex::default(), state })
    }

    /// The founding of a group's log.
    pub(crate) fn of(&self, group: GroupId) -> Founding {
        self.state.lock().stored.get(&group).copied().unwrap_or(UNDRAWN)
    }

    /// The founding of a group's log, if it has a committed entry here.
    pub(crate) fn fixed(&self, group: GroupId) -> Option<Founding> {
        let is_fixed = self.state.lock().fixed.contains(&group);
        is_fixed.then(|| self.of(group))
    }

    /// The foundings of all groups with a committed entry.
    pub(crate) fn all_fixed(&self) -> BTreeMap<GroupId, Founding> {
        let groups = self.state.lock().fixed.clone();
        groups.into_iter().map(|group| (group, self.of(group))).collect()
    }

    /// The group has a committed entry.
    pub(crate) fn fix(&self, group: GroupId) {
        self.state.lock().fixed.insert(group);
    }

    /// Gives a group this founding, unless its own is fixed. Blocks until that is on disk.
    pub(crate) fn adopt(&self, group: GroupId, founding: Founding) -> StorageResult<()> {
        let _alone = self.writing.lock();
        if self.fixed(group).is_some() || self.of(group) == founding {
            return Ok(());
        }
        let mut stored = self.state.lock().stored.clone();
        stored.insert(group, founding);
        if let Some(path) = &self.path {
            state_file::write(path, &stored)?;
        }
        self.state.lock().stored = stored;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founding_changes_only_until_the_first_commit() {
        let dir = tempfile::tempdir().unwrap();
        let foundings = Foundings::open(dir.path()).unwrap();
        foundings.adopt(0, 7).unwrap();
        foundings.adopt(0, 8).unwrap();
        assert_eq!((foundings.of(0), foundings.fixed(0)), (8, None));
        foundings.fix(0);
        foundings.adopt(0, 9).unwrap();
        assert_eq!(foundings.fixed(0), Some(8));
        let restarted = Foundings::open(dir.path()).unwrap();
        assert_eq!((restarted.of(0), restarted.of(1)), (8, UNDRAWN));
    }
}
