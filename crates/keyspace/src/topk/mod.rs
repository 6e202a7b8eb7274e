//! Commands on top-k lists, which keep the items that were counted most, in constant memory.
//!
//! [`sketch`] has the counters, and [`list`] the items. Both are those of HeavyKeeper (Gong and others, 2018).

mod change;
mod list;
mod read;
mod sketch;

use resp::Reply;

pub(crate) use self::list::Entry;
pub(crate) use self::sketch::{Bucket, Shape, TopK};
use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    change::TOPK_ADD,
    read::TOPK_COUNT,
    change::TOPK_INCRBY,
    read::TOPK_INFO,
    read::TOPK_LIST,
    read::TOPK_QUERY,
    change::TOPK_RESERVE,
];

const NO_KEY: Reply<'static> = Reply::error("TopK: key does not exist");
