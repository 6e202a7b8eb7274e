//! One replica of one shard: it turns requests into entries of a replicated log, and entries into data and replies.
//!
//! # The write path
//!
//! Redis executes a command and then replicates it, so a failover can lose what was acknowledged. A shard does it the
//! other way round: a command is first stored in the log of a majority of the replicas, and then executed by each of
//! them. They reach the same data because executing is deterministic: the time and the random seed are in the entry.
//!
//! ```text
//!  connection        propose                raft                    apply
//!  ----------        -------                ----                    -----
//!  Request  ---->  queue -> batch  ---->  entry, on the disk  ---->  interpreter -> keyspace    (every replica)
//!                    |                    of a majority                   |
//!                    | scripts                                            | replies            (the leader)
//!                    v                                                    v
//!                  interpreter -> draft -> effects, into the batch     Response  ---->  connection
//! ```
//!
//! 1. A connection collects the commands of one read in a [`Request`], which travels in a [`Segment`] (`request`).
//! 2. [`Shard::execute`] queues it (`execute`). The caller has found the leader; this crate does not retry.
//! 3. While one entry is in flight, the requests of all connections gather in the next batch (`propose`). One entry,
//!    one round trip and one fsync then serve all of them. The batch is remembered under a number that is also in the
//!    entry.
//! 4. Raft commits the entry, and every replica applies it (`apply`): the `interpreter` runs its commands. The leader
//!    finds the batch by its number, and encodes the replies into each [`Response`]. Followers build replies only
//!    for receipts.
//! 5. The segments return to their connections, with one wake-up for each thread (`request::delivery`).
//!
//! An attempt ends with an [`Outcome`]. *Not executed* is certain, so the request can be sent again. *Unknown* means
//! that the entry left this node's hands and may still be committed; such a request is never sent again,
//! unless the log shows that it did not run.
//!
//! # What takes another way
//!
//! - **Reads** need no entry. A leader with a lease answers on the connection's thread ([`Shard::read_now`]); others
//!   wait for a read barrier (`reading`). Reads between writes run on the leader, at their place in the entry.
//! - **Scripts** must not run on every replica, since they can be killed and take any time. The leader runs them
//!   before their entry exists, on a copy-on-write draft (`scripts`), and the entry has their effects.
//! - **A watched EXEC** waits for entries in flight that may change its keys. `watch::verdict` decides whether it runs:
//!   before each attempt, before the batch, and in the entry.
//! - **A blocking command** that finds nothing waits on the leader (`blocked`). Each later entry lists the waiters that
//!   it may serve, so that all replicas serve the same.
//! - **A forwarded request** is checked like a client's (`admit`). It carries a receipt, by which its sender finds
//!   it in its own log if the leader fails (`receipts`), or asks the replicas (`witness`).
//! - **A transaction across shards** has a session here, with locks and a draft (`participant`, `across`). Other
//!   requests wait for its keys before the batcher (`locked`). Any replica can predict its replies (`mirror`).
//! - **Slots** move between shards by steps in both logs (`slots`, `moving`). The gate says which are served here.
//!
//! # The rest
//!
//! | topic | where |
//! |---|---|
//! | several entries in flight | `propose::pipeline` spaces them by the distance of the quorum (decision 0039) |
//! | whether a quorum answers | `propose::quorum`; `request::hangups` has disconnected clients (decision 0020) |
//! | expiry and eviction | `upkeep::expiry` and `eviction`, through the log; `apply::pacing` keeps the memory |
//! | memory | `request::room` limits replies, and `replica_memory` follows the budget (decision 0051) |
//! | long replies of writes | `request::room` and `rehearsal` measure them, and `admit_large` lets in a few at a time |
//! | large values | `large_writes` and `admit_large` let small writes pass them |
//! | search | `upkeep::indexes` keeps the indexes current, and their graphs on disk (decision 0049) |
//! | the time | `clock` (decision 0034) |
//! | an entry that stops every replica | `apply::skipping` (decision 0035) |
//! | reads from replicas | `replica_lag` measures how old their data is |
//! | comparing replicas | `consistency`, at the same index after each checkpoint |
//! | caching, messages, PSYNC | `client_events` (decisions 0014 and 0047) and `psync` (decision 0027) |
//! | any moment of the past | `replay` runs an archive's entries again (decision 0028) |
//!
//! # Adding a kind of request
//!
//! 1. Add a variant to `Kind`, and a method that builds it and asserts what may stand beside it (`request`). The
//!    compiler then asks whether it runs on a draft, whether other batches may be in flight, and for its message.
//! 2. Followers see only the entry, never the `Kind`. What changes data in a new way is a new record
//!    (`keyspace::entry`), which the `interpreter` runs.
//! 3. An older leader ignores a new field of `crates/proto/forward.proto`, and an older replica stops at a new record.
//!    So use neither below a new feature level. Check what a peer sends in `request::message` and `admit`.
//! 4. In `routing`, say how it is split when slots move (`execute/split.rs`), and whether it may be sent again
//!    ([`Request::is_repeatable`]).
//! 5. In `server`, `dispatch` flushes before a request that must be alone, and the connection sends it at once.
//!
//! Knows no sockets, sessions, other shards' leaders or topology changes. What it needs of its node is in the traits
//! [`ClientNotifier`], [`ScriptServer`], [`ClusterRules`] and [`MigrationHost`].

// Segments stay boxed as they pass between threads: a move copies a pointer, not 300 bytes.
#![allow(clippy::vec_box)]

mod across;
mod admit;
mod admit_large;
mod apply;
mod blocked;
mod catch_up;
mod client_events;
mod clock;
mod consistency;
mod eviction;
mod execute;
mod interpreter;
mod key_counts;
mod large_writes;
mod locked;
mod long_commands;
mod mirror;
mod moving;
mod participant;
mod propose;
mod psync;
mod reading;
mod receipts;
mod rehearsal;
mod replay;
mod replica_lag;
mod replica_memory;
mod request;
mod scripts;
mod shard;
mod slots;
mod start;
mod unreadable;
mod upkeep;
mod watch;
mod witness;

// The replica.
pub use self::clock::uptime_ms;
pub use self::replay::{Replay, time_of};
pub use self::shard::{Shard, ShardStatus};
pub use self::slots::{SlotGate, SlotState};
pub use self::start::{ShardOptions, StartError};
pub use self::upkeep::clock_check::ClockCheck;

// Requests and responses.
pub use self::execute::{
    LocalAnswer, LocalRead, ReplySink, RequestReplySink, TaskReplySink, lost_segment,
};
pub use self::large_writes::WriteWindow;
#[cfg(feature = "sim")]
pub use self::large_writes::stage_small_writes;
pub use self::receipts::{Expectation, Verdict};
pub use self::request::{
    Admission, BlockedNote, Blocking, DEFAULT_USER, Ending, Hangups, Inbox, MESSAGE_BYTES_MAX,
    Outcome, Part, Receipt, Request, Response, RunAs, ScriptUser, Seen, Segment, SegmentReceiver,
    Ticket, Transaction, UnknownCause, UserName, each_command_of, outcome_of,
};
pub use self::request::{BeyondMemory, Replies};
pub use self::watch::{
    ExecWatch, Home, Placement, Shadow, Watch, WatchEpoch, WatchFlag, WatchVerdict, WatchedKey,
};
pub use self::witness::UNRELEASED_BYTES_MAX;

// Transactions across shards.
pub use self::across::{Flaw, StepKind, each_key};
pub use self::interpreter::Planned;
pub use self::long_commands::{copying, is_large};
pub use self::mirror::Mirror;
pub use self::participant::{Awaited, BatchInDoubt, STEP_BYTES_MAX};
pub use self::propose::Linger;
pub use self::scripts::{Predict, Ran, Runner, RunnerEvent};
pub use transaction::BatchId;

// What it needs of its node, and tells it.
pub use self::client_events::{
    AppliedEntry, Change, ClientEvents, ClientNotifier, KeyspaceEvent, Notice, TrackingProgress,
};
pub use self::moving::{
    MigrationHost, MoveProgress, Plan, PlannedMove, ReportError, Stage, WriteHold,
};
pub use self::psync::{BACKLOG_KEPT, Follower, PING_INTERVAL, PsyncFeed, PsyncLost, PsyncPosition};
pub use self::scripts::{ClusterRules, ScriptServer};
