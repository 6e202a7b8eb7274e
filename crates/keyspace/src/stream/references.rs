//! What happens to the groups' references to an entry that is deleted: KEEPREF, DELREF, ACKED.
//!
//! A group refers to the entries that it has not read yet, and to those that it has pending.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::group::{Group, Groups};
use super::id::Id;
use super::log::Trim;
use super::{Stream, Unreported};
use crate::argument::is;
use crate::command::{Arg, ArgKind};

pub(super) const REFERENCES: Arg = Arg::new(
    "condition",
    ArgKind::OneOf(&[
        Arg::keyword("keepref", "KEEPREF"),
        Arg::keyword("delref", "DELREF"),
        Arg::keyword("acked", "ACKED"),
    ]),
)
.optional();

/// How to treat the groups' references to an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum References {
    /// A deleted entry stays pending, without its fields.
    #[default]
    Keep,
    /// A deleted entry is no longer pending.
    Delete,
    /// An entry is deleted only if no group refers to it.
    Respect,
}

impl References {
    /// The option with this name.
    pub(super) fn parse(option: &[u8]) -> Option<References> {
        match option {
            _ if is(option, "KEEPREF") => Some(References::Keep),
            _ if is(option, "DELREF") => Some(References::Delete),
            _ if is(option, "ACKED") => Some(References::Respect),
            _ => None,
        }
    }
}

/// What became of an entry that a client wanted to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletion {
    /// There was none.
    Missing,
    Deleted,
    /// It stays, since a group refers to it.
    Referenced,
}

impl Stream {
    /// Deletes entries, and returns what became of each.
    pub(super) fn delete(&mut self, ids: &[Id], references: References) -> Vec<Deletion> {
        let mut referenced = Vec::new();
        if references == References::Respect {
            let (last_read, mut pending) = (self.read_by_all(), PendingAnywhere::new(&self.groups));
            referenced = ascending(ids);
            referenced.retain(|id| *id > last_read || pending.contains(*id));
        }
        let mut delete = |id: &Id| {
            if referenced.binary_search(id).is_ok() {
                return Deletion::Referenced;
            }
            if self.log.delete(*id) { Deletion::Deleted } else { Deletion::Missing }
        };
        let deletions = ids.iter().map(&mut delete).collect();
        if references == References::Delete {
            self.groups.acknowledge(&ascending(ids));
        }
        deletions
    }

    /// Deletes the oldest entries. Returns how many.
    pub(super) fn trim(&mut self, trim: Trim, references: References) -> u64 {
        match references {
            References::Keep => {
                self.unreported = Unreported::Nothing;
                self.log.trim(trim)
            }
            References::Delete => {
                let mut ids = Vec::new();
                let trimmed = self.log.trim_if(trim, Id::MAX, |id| {
                    ids.push(id);
                    true
                });
                self.unreported =
                    Unreported::of(Unreported::Acknowledged, self.groups.acknowledge(&ids));
                trimmed
            }
            References::Respect => {
                let (last_read, mut pending) =
                    (self.read_by_all(), PendingAnywhere::new(&self.groups));
                let (mut has_kept, mut behind_kept) = (false, Vec::new());
                let trimmed = self.log.trim_if(trim, last_read, |id| {
                    let keeps = pending.contains(id);
                    has_kept |= keeps;
                    behind_kept.extend((has_kept && !keeps).then_some(id));
                    !keeps
                });
                self.unreported = Unreported::of(Unreported::Deleted, behind_kept);
                trimmed
            }
        }
    }

    /// The last id that every group has read.
    fn read_by_all(&self) -> Id {
        self.groups.iter().map(|(_, group)| group.progress().last_id).min().unwrap_or(Id::MAX)
    }
}

fn ascending(ids: &[Id]) -> Vec<Id> {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    ids
}

/// Tells for ascending ids whether any group has them pending, without asking every group for every id.
struct PendingAnywhere<'g> {
    groups: Vec<&'g Group>,
    /// The next pending entry of each group that has one, with the group's index.
    next: BinaryHeap<Reverse<(Id, usize)>>,
}

impl<'g> PendingAnywhere<'g> {
    fn new(groups: &'g Groups) -> PendingAnywhere<'g> {
        let groups: Vec<&Group> = groups.iter().map(|(_, group)| group).collect();
        let first = |(index, group): (usize, &&Group)| Some(Reverse((group.ends()?.0, index)));
        PendingAnywhere { next: groups.iter().enumerate().filter_map(first).collect(), groups }
    }

    fn contains(&mut self, id: Id) -> bool {
        while let Some(&Reverse((next, index))) = self.next.peek() {
            if next >= id {
                return next == id;
            }
            self.next.pop();
            let later = self.groups[index].pending_from(id).next();
            self.next.extend(later.map(|(later, _)| Reverse((later, index))));
        }
        false
    }
}
