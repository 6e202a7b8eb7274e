//! The feature level that a command needs (decision 0022).
//!
//! An older node stops at a log entry with a command that it does not know, so clients get a new command only once
//! every node understands it. A new option of an old command can get into the log earlier, through an older leader:
//! below the option's level, all versions answer it with an error and change nothing.

use super::Args;

/// A feature level of the cluster.
pub type Level = u32;

/// The level of commands and options that Redis has since 7.4.
pub(crate) const REDIS_8: Level = 2;

/// The level from which writes have a budget, and the log's time can go back.
pub const BUDGETS: Level = 3;

/// The level from which IDMPAUTO ignores the order of fields, and INCREX returns the change of a float as it was
/// rounded, as Redis 8.8 does.
pub(crate) const REDIS_8_8: Level = 3;

/// The highest level that a command needs.
pub(super) const NEEDED_MAX: Level = REDIS_8;

/// The Redis version that clients and scripts are told. Many choose commands by it, so it is one with the commands of
/// [`REDIS_8`] only from that level on.
pub(crate) fn redis_version(level: Level) -> &'static str {
    if level < REDIS_8 { "7.2.4" } else { "8.2.3" }
}

/// What Redis 8.2 has in modules and this server has built in, with their versions. Clients look for these names before
/// they use the commands.
pub(crate) fn redis_modules(level: Level) -> &'static [(&'static str, i64)] {
    if level < REDIS_8 { &[] } else { &[("bf", 20_802), ("ReJSON", 20_803)] }
}

/// The level that arguments need. `None`: every version knows the command with all its options.
pub type NeededLevel = Option<fn(Args<'_>) -> Level>;

/// For a command that is new as a whole.
pub(crate) const NEW: NeededLevel = Some(|_| REDIS_8);

/// For a command with new options: the level of arguments that have one, or have none.
pub(crate) const fn with_option(has_new_option: bool) -> Level {
    if has_new_option { REDIS_8 } else { 0 }
}

/// Whether replies that Redis has changed since 7.0 are those of 8.2. Older nodes answer as 7.0, and some replies
/// follow from state that all replicas must have alike.
pub(crate) const fn answers_as_redis_8(level: Level) -> bool {
    level >= REDIS_8
}
