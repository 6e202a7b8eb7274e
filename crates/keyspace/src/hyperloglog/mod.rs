//! Commands on HyperLogLogs: PFADD, PFCOUNT, PFMERGE, PFDEBUG.
//!
//! A HyperLogLog is a string in exactly Redis' format, so that values can be moved between the two:
//! a header, then 16,384 registers of 6 bits, packed (`dense`) or as runs (`sparse`). The hash
//! (`hash`) and the estimator (`estimate`) are those of Redis, too.
//!
//! Clients can write any string (SET, RESTORE), so its bytes are checked before they are used.
//!
//! Leaves out: PFSELFTEST, which would block a shard for seconds; our tests check the same.

mod add;
mod count;
mod debug;
mod dense;
mod estimate;
mod hash;
mod merge;
mod sketch;
mod sparse;

use crate::command::Command;
pub(crate) use count::estimate_distinct;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] =
    &[add::PFADD, count::PFCOUNT, debug::PFDEBUG, merge::PFMERGE];
