//! The commands that set, clear and read the expiry of keys.
//!
//! If the given time has passed, the command itself deletes the key. Otherwise the key is hidden
//! from its expiry on, until the leader deletes it by a log entry.

mod set;
mod ttl;

use crate::command::Command;
pub(crate) use set::{CONDITION, Conditions};

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    set::EXPIRE,
    set::EXPIREAT,
    ttl::EXPIRETIME,
    set::PERSIST,
    set::PEXPIRE,
    set::PEXPIREAT,
    ttl::PEXPIRETIME,
    ttl::PTTL,
    ttl::TTL,
];
