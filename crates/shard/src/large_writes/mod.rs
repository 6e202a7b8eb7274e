//! Lets small writes pass large ones on their way into the log (decision 0051).
//!
//! Only a few large writes are in flight at a time (`window`). The records of a very large one go into the log ahead of
//! it, in parts between other entries, and every replica collects them (`stage`). The write then joins a batch as
//! usual, whose entry names the parts instead of containing them.
//!
//! Invariant: parts have no effect of their own. If they do not all arrive, the write goes into the log whole.

mod sizes;
mod stage;
mod window;

use std::sync::Arc;

use tokio::sync::Mutex;

#[cfg(feature = "sim")]
pub use self::sizes::stage_small_writes;
pub(crate) use self::sizes::{LONG_REPLY_BYTES_MIN, sizes};
pub(crate) use self::stage::{
    PART_BYTE, PinnedStage, STAGE_UNIT, Shortened, Stage, part, without_parts,
};
pub use self::window::WriteWindow;

/// The large writes of a shard that this node leads.
#[derive(Default)]
pub(crate) struct LargeWrites {
    pub(crate) window: WriteWindow,
    /// The stage has one user at a time. They follow each other in the order of their arrival.
    pub(crate) turn: Arc<Mutex<()>>,
    /// Only one request at a time runs on a draft to measure its replies.
    pub(crate) rehearsal: Arc<Mutex<()>>,
}
