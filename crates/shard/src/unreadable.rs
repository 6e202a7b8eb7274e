//! Why an entry or a checkpoint stops the node: it is damaged, or a newer version wrote it.

use keyspace::Corrupt;
use keyspace::entry::BadEntry;
use raft::Unreadable;

/// Why an entry's records stop the node.
pub(crate) fn of_entry(bad: BadEntry) -> Unreadable {
    if bad.is_newer() { Unreadable::Newer } else { bad.to_string().into() }
}

/// Why a unit of a checkpoint stops the node.
pub(crate) fn of_unit(corrupt: Corrupt) -> Unreadable {
    if corrupt.is_newer() { Unreadable::Newer } else { corrupt.to_string().into() }
}
