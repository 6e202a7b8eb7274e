//! Commands on Bloom filters, which tell whether an item was probably added, in a few bits per item.
//!
//! [`layer`] has a filter of fixed size, [`filter`] one that grows by layers. Sizes and bits are those of Redis, so
//! that each server can load the dumps of the other.
//!
//! Leaves out: BF.DEBUG.

mod add;
mod dump;
mod filter;
mod layer;
mod read;
mod reserve;

pub(crate) use self::dump::{expansion_of, redis_options};
pub(crate) use self::filter::Bloom;
pub(crate) use self::layer::{Layer, Size};
use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    add::BF_ADD,
    read::BF_CARD,
    read::BF_EXISTS,
    read::BF_INFO,
    add::BF_INSERT,
    dump::BF_LOADCHUNK,
    add::BF_MADD,
    read::BF_MEXISTS,
    reserve::BF_RESERVE,
    dump::BF_SCANDUMP,
];
