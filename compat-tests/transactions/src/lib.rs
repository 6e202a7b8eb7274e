//! Transactions across shards for the simulation and the fault injection: what clients send, and whether what they got
//! is possible on one server that never fails.
//!
//! There is no I/O and no clock here. A client asks the [`Workload`] for an [`Attempt`], sends its requests to any
//! node, and hands the replies back.
//!
//! ```text
//! workload     chooses operations, and records their outcomes
//!   operation    their requests
//!   lists        strict serializability of transactions that append to lists and read them
//!     graph        finds a cycle of dependencies
//!   registers    MSET and MGET are atomic and linearizable
//!   jobs         LMOVE and BLPOP neither lose a job nor double it
//! ```

mod graph;
mod jobs;
mod lists;
mod operation;
mod registers;
mod reply;
mod workload;

pub use operation::Operation;
pub use reply::{Reply, SendError};
pub use workload::{Attempt, Counts, Role, Workload};

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was executed and answered.
    Done,
    /// It was certainly not executed.
    Failed,
    /// It may have been executed, or may be yet.
    Unknown,
}

/// When an operation ran, as positions among the starts and ends of all operations, and how it ended.
#[derive(Clone, Copy, Debug)]
struct Span {
    started: u64,
    ended: u64,
    outcome: Outcome,
}

impl Span {
    /// The moment by which it has taken effect, if it ever does.
    fn latest(&self) -> u64 {
        if self.outcome == Outcome::Unknown { u64::MAX } else { self.ended }
    }
}

/// A value that is written once. They are counted from 1.
type Element = u64;
