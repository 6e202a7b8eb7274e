//! Commands on keys of any type, and on whole databases.
//!
//! Leaves out: expiry, which is a family of its own, and MIGRATE.

mod database;
mod dump;
mod keys;
mod memory;
mod object;
mod restore_parts;
mod scan;
mod slot_commands;
mod sort;
mod transfer;

pub(crate) use restore_parts::PART_COMMANDS;
pub use restore_parts::RestoreInParts;
pub(crate) use slot_commands::SLOT_COMMANDS;
pub use sort::option_with_other_keys;
pub(crate) use sort::{has_key_patterns, pattern_keys, reads_other_slots};

use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    transfer::COPY,
    database::DBSIZE,
    keys::DEL,
    dump::DUMP,
    keys::EXISTS,
    database::FLUSHALL,
    database::FLUSHDB,
    scan::KEYS,
    memory::MEMORY,
    transfer::MOVE,
    object::OBJECT,
    scan::RANDOMKEY,
    transfer::RENAME,
    transfer::RENAMENX,
    dump::RESTORE,
    scan::SCAN,
    sort::SORT,
    sort::SORT_RO,
    database::SWAPDB,
    keys::TOUCH,
    keys::TYPE,
    keys::UNLINK,
];
