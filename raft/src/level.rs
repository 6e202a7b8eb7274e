//! The feature level of a group: what all nodes of the cluster understand. Decision 0022.
//!
//! A leader proposes a higher level as an entry of its group's log, once every node can follow. From that
//! entry on the group uses the formats of that level, on disk and to its peers. Checkpoints contain the
//! level.
//!
//! [`base::level`] names the levels.
//!
//! A new group is at level 0 until its leader knows the versions of all nodes.
//!
//! Invariant: a level never falls.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

pub use base::level::{Level, MAX as LEVEL_MAX};
use bytes::Bytes;

/// The beginning of a payload that raises the level; the level follows, as a little-endian number. No other
/// entry begins like this: data entries begin with their version, which is not 0, and those of the meta
/// group with a random number of eight bytes.
const RAISE: [u8; 16] = *b"\0raise the level";

/// The highest level of a node's groups, which decides the format of its record.
#[derive(Debug, Default)]
pub(crate) struct NodeLevel(AtomicU32);

impl NodeLevel {
    pub(crate) fn get(&self) -> Level {
        self.0.load(Ordering::Acquire)
    }

    pub(crate) fn raise_to(&self, to: Level) {
        self.0.fetch_max(to, Ordering::AcqRel);
    }
}

/// A group's level, shared by everything that writes in its formats.
#[derive(Debug, Default)]
pub(crate) struct GroupLevel {
    own: AtomicU32,
    node: Arc<NodeLevel>,
}

impl GroupLevel {
    /// A group on the node with this level.
    pub(crate) fn new(node: Arc<NodeLevel>) -> GroupLevel {
        GroupLevel { own: AtomicU32::new(0), node }
    }

    pub(crate) fn get(&self) -> Level {
        self.own.load(Ordering::Acquire)
    }

    pub(crate) fn raise_to(&self, to: Level) {
        self.own.fetch_max(to, Ordering::AcqRel);
        self.node.raise_to(to);
    }
}

/// The payload of an entry that raises the level.
pub(crate) fn raise_payload(to: Level) -> Bytes {
    [&RAISE[..], &to.to_le_bytes()].concat().into()
}

/// The level to which an entry's payload raises its group, if it is such an entry.
pub(crate) fn raised_level(payload: &[u8]) -> Option<Level> {
    let level = payload.strip_prefix(&RAISE)?;
    Some(Level::from_le_bytes(level.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_entries_raise_the_level() {
        assert_eq!(raised_level(&raise_payload(7)), Some(7));
        assert_eq!(raised_level(&raise_payload(7)[..19]), None);
        assert_eq!(raised_level(b"\x01SET k v"), None);
    }

    #[test]
    fn a_level_never_falls_and_a_node_has_the_highest_of_its_groups() {
        let node = Arc::<NodeLevel>::default();
        let (one, other) = (GroupLevel::new(node.clone()), GroupLevel::new(node.clone()));
        one.raise_to(2);
        one.raise_to(1);
        other.raise_to(1);
        assert_eq!((one.get(), other.get(), node.get()), (2, 1, 2));
    }
}
