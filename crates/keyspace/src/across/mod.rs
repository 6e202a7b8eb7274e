//! Commands on keys of several shards (decision 0040).
//!
//! The coordinator turns a command into *parts*, each of which has keys of one slot, and joins their replies. A
//! [`Plan`] does that where no part depends on another one's reply. The other commands, and scripts, run in an
//! [`Engine`](crate::script::Engine) that sends parts to [`Shards`] as it goes (`remote`). Each shard runs its parts on
//! a [`PartDraft`].
//!
//! Invariant: together the parts have the reply, the effect and the notifications that the command has on one node.
//! Parts are by slot, not by shard, so they can be repeated where only some of the slots have moved.
//!
//! Leaves out: locks, logs and messages.

mod copies;
mod moves;
mod part_draft;
mod plan;
mod reach;
mod remote;
mod rows;

pub use self::part_draft::{PartDraft, decode_replies};
pub use self::plan::{Plan, probes, with_first_keys, with_later_ids};
pub use self::reach::{KeyId, Reach};
pub(crate) use self::remote::Remote;
pub use self::remote::{Shards, ShardsState};
pub(crate) use self::rows::COMMANDS;

/// How a command runs if its keys are in several slots, unless [`Coverage`](crate::command::Coverage) splits it by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// At the coordinator, on copies of its keys.
    Copies,
    /// On one key after the other, until one has a result.
    FirstFound,
    /// On each stream alone.
    Streams,
    /// As a pop and a push.
    ListMove,
    /// As a removal and an addition.
    SetMove,
    /// As the command in it, with each part at that command's time.
    AtEarlierTime,
}
