//! Commands on sets: SADD, SREM, SPOP, SRANDMEMBER, SINTER, SUNION, SDIFF and so on.

mod algebra;
mod cardinality;
mod change;
mod cost;
mod data;
mod intset;
mod random;
mod read;

use crate::command::Command;
pub(crate) use cost::{long_lookup_steps, lookup_steps};
pub(crate) use data::Set;
pub(crate) use intset::Intset;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    change::SADD,
    read::SCARD,
    algebra::SDIFF,
    cardinality::SDIFFCARD,
    algebra::SDIFFSTORE,
    algebra::SINTER,
    cardinality::SINTERCARD,
    algebra::SINTERSTORE,
    read::SISMEMBER,
    read::SMEMBERS,
    read::SMISMEMBER,
    change::SMOVE,
    random::SPOP,
    random::SRANDMEMBER,
    change::SREM,
    read::SSCAN,
    algebra::SUNION,
    cardinality::SUNIONCARD,
    algebra::SUNIONSTORE,
];
