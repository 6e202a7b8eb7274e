//! Commands on cuckoo filters, which tell whether an item was probably added, and from which items can be deleted.
//!
//! [`filter`] grows by [`layer`]s. Everything is placed as in Redis, so that each server can load the dumps of the
//! other.
//!
//! Leaves out: CF.DEBUG.

mod add;
mod change;
mod dump;
mod filter;
mod layer;
mod read;

use resp::Reply;

pub(crate) use self::filter::{Cuckoo, Parts};
use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    add::CF_ADD,
    add::CF_ADDNX,
    change::CF_COMPACT,
    read::CF_COUNT,
    change::CF_DEL,
    read::CF_EXISTS,
    read::CF_INFO,
    add::CF_INSERT,
    add::CF_INSERTNX,
    dump::CF_LOADCHUNK,
    read::CF_MEXISTS,
    change::CF_RESERVE,
    dump::CF_SCANDUMP,
];

const NOT_FOUND: Reply<'static> = Reply::error("ERR not found");
const TOO_LARGE: Reply<'static> = Reply::error("ERR Insufficient memory to create filter");
