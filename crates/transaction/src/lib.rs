//! The protocol of transactions across shards: two-phase locking and two-phase commit, as state machines. They take
//! messages and the time, and return messages. They have no clock, no I/O and no data, so the server, the simulation
//! and the exhaustive model in `tests` run the same code.
//!
//! # The protocol
//!
//! The node of the clients is the [`Coordinator`]. It runs their transactions together, as one *batch*, and keeps
//! nothing on disk. The leader of each shard is a [`Participant`]. One shard is the batch's *home*: its log decides.
//!
//! ```text
//!  coordinator      home                 other shard, written        other shard, only read
//!  Run ---------->  lock, run on draft   lock, run on draft          lock, read
//!  Prepare -------------------------->   log the draft's effects
//!  Release ------------------------------------------------------>   unlock
//!  Commit ------->  log effects and outcome, unlock
//!     the clients get their replies
//!  Finish --------------------------->   log: apply the effects, unlock
//!  forget ------->  log: drop the outcome
//! ```
//!
//! The first Run opens a *session* at a shard: the batch's locks and its draft, in the leader's memory. Prepare and
//! Release are votes. Each proves that the session held its locks until the batch had all of them, and that moment is
//! the batch's place in the serial order. A batch that only reads logs nothing.
//!
//! # When something fails
//!
//! - **A leader is replaced, or the coordinator is silent for a second.** The session ends. No vote and no Commit can
//!   follow, so the batch is aborted, and its transactions run again in another one.
//! - **The answer to Commit is lost.** The coordinator ends its session at home, and asks for the outcome (Inquire).
//! - **The coordinator dies after Prepare.** The prepared shard asks home. Without an outcome and without a session
//!   there, the batch can never commit. With an outcome, home itself sends Finish until every shard has confirmed it.
//! - **Home has no quorum.** The prepared keys stay locked: the batch is *in doubt*. Nobody queues behind it.
//!
//! # Invariants
//!
//! 1. A batch is committed exactly if its Commit is applied in home's log.
//! 2. From its first Run until its effects are applied or dropped, a batch holds the locks of the keys that it
//!    changes. No timeout releases a prepared lock.
//! 3. A session belongs to one term, and its number is never used again. Its record runs in that term or never, and it
//!    does not end before that is known.
//! 4. Home keeps an outcome until every prepared shard has finished, and for longer than a coordinator believes that a
//!    missing one means "aborted".
//! 5. No deadlock: a batch waits for another open session only while it locks shards in the order of their numbers
//!    ([`Patience`]).
//!
//! # What the callers do
//!
//! `routing::across` forms batches, runs their commands, and carries the coordinator's messages. `shard::participant`
//! keeps the drafts, proves leadership, and proposes records. Decision 0040 has the reasons.

mod coordinator;
mod locks;
mod message;
mod participant;

pub use self::coordinator::{Coordinator, Output, Terms, Verdict};
pub use self::locks::{ClaimId, IN_DOUBT_AFTER, Locks, Mode, News, Patience, Refusal, Scope};
pub use self::message::{BatchId, Message, Request, SessionId, ShardId, Term, Time};
pub use self::participant::{
    Envelope, Heard, Ledger, Participant, PreparedBatch, Proof, Query, Reaction, SESSION_IDLE_MAX,
};
