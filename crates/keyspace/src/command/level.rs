//! The feature level that a command needs (decision 0022).
//!
//! An older node stops at a log entry with a command that it does not know, so clients get a new command only once
//! every node understands it. A new option of an old command can get into the log earlier, through an older leader:
//! below the option's level, all versions answer it with an error and change nothing.

pub use base::level::Level;
pub(crate) use base::level::{REDIS_8, TRANSACTIONS};

use super::Args;

/// The Redis version that clients and scripts are told. Many choose commands by it, so it is one with the commands of
/// [`REDIS_8`] only from that level on.
pub(crate) fn redis_version(level: Level) -> &'static str {
    if level < REDIS_8 { "7.2.4" } else { "8.2.3" }
}

/// What Redis 8.2 has in modules and this server has built in, with their versions. Clients look for these names before
/// they use the commands.
pub(crate) fn redis_modules(level: Level) -> &'static [(&'static str, i64)] {
    const MODULES: [(&str, i64); 3] = [("bf", 20_802), ("ReJSON", 20_803), ("search", 80_205)];
    match level {
        ..REDIS_8 => &[],
        REDIS_8..base::level::INCARNATIONS => &MODULES[..2],
        _ => &MODULES,
    }
}

/// The level that arguments need. `None`: every version knows the command with all its options.
pub type NeededLevel = Option<fn(Args<'_>) -> Level>;

/// For a command that came with level [`REDIS_8`]. A later command names its own level.
pub(crate) const NEEDS_REDIS_8: NeededLevel = Some(|_| REDIS_8);

/// For a command that got options with level [`REDIS_8`]: the level of arguments that have one, or have none.
pub(crate) const fn redis_8_if(has_new_option: bool) -> Level {
    if has_new_option { REDIS_8 } else { base::level::LEGACY }
}

/// Whether replies that Redis has changed since 7.0 are those of 8.2. Older nodes answer as 7.0, and some replies
/// follow from state that all replicas must have alike.
pub(crate) const fn answers_as_redis_8(level: Level) -> bool {
    level >= REDIS_8
}
