//! Commands on count-min sketches, which estimate how often each item was counted, never too low.
//!
//! Leaves out: conservative updates. Like Redis, an increment adds to all counters of an item.

mod create;
mod merge;
mod sketch;
mod update;

use resp::Reply;

pub(crate) use self::sketch::CountMin;
use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    update::CMS_INCRBY,
    update::CMS_INFO,
    create::CMS_INITBYDIM,
    create::CMS_INITBYPROB,
    merge::CMS_MERGE,
    update::CMS_QUERY,
];

const NO_KEY: Reply<'static> = Reply::error("CMS: key does not exist");
