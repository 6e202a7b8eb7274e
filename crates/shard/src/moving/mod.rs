//! Moves slots between shards. A shard's leader carries out the moves that the topology plans for it, and
//! receives the slots that other shards' leaders send.
//!
//! Both groups' logs hold everything that must survive (`cluster::migration`, decision 0007). The state here is
//! only in memory, so a new leader continues from the logs. If an attempt's export was lost, it asks the target
//! to abort the attempt, and the target's answer is final.
//!
//! Invariants:
//! - `Activate` is sent only after `Freeze` was applied here and all captured writes were sent.
//! - `Release` is proposed only after the target has confirmed that the attempt is activated, `Cancel` only
//!   after it has confirmed that the attempt failed.
//! - A move is reported as finished only after `Release` or `Cancel` was applied here, so that the target may
//!   forget a finished migration.
//! - Every call has a deadline. A failed move is retried with backoff for as long as this node leads, and the
//!   other moves do not wait for it.
//!
//! Leaves out: which slots move where (the meta group), holding writes back (`propose`).

mod answer;
mod attempt;
mod backoff;
mod driver;
mod host;
mod progress;
use ::proto::migrate as proto;
use base::level;
mod service;
mod step_sender;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::migration::Step;
use keyspace::Keyspace;
use raft::{Group, Identity, Peers};

pub(crate) use self::driver::run;
pub use self::host::{MigrationHost, Plan, PlannedMove, ReportError, WriteHold};
pub(crate) use self::progress::MoveTracker;
pub use self::progress::{MoveProgress, Stage};
pub(crate) use self::service::MigrateService;
use crate::client_events::ClientNotifier;
use crate::clock::shard_ms;
use crate::slots::Slots;
use settings::Settings;

/// Moves in flight from one shard: while one commits its steps, others copy. More would share the same disk and
/// network, and each keeps copies of the writes made meanwhile. Moves that wait for an unresponsive shard do
/// neither, and do not count.
const MOVES_IN_FLIGHT_MAX: usize = 4;

/// Unanswered steps of one move: enough that each sync of the target's log has some to write.
const STEPS_IN_FLIGHT_MAX: usize = 32;

/// Bytes of those steps; a single longer one goes alone. The handover of another move waits behind them.
const STEP_BYTES_IN_FLIGHT_MAX: usize = 256 << 10;

/// A chunk of slots or writes: some 500 small keys, which the target imports in half a millisecond, so that its
/// other entries do not wait long.
const CHUNK_BYTES: usize = 64 << 10;

/// Longest wait for a step's answer, which takes a commit at the target: several elections.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest wait for a commit of this group, or until pending writes are in the log.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer of a target that has no memory for more slots. The source compares the text, so it must not
/// change.
const FULL: &str = "the shard that gets the slots has no memory left (maxmemory, without eviction)";

/// The parts of a replica that the driver and the service use.
#[derive(Clone)]
pub(crate) struct MigrationShard {
    /// This node, as others know it.
    pub identity: Identity,
    /// The other nodes.
    pub peers: Peers,
    /// Its shard.
    pub shard: u32,
    /// The shard's group.
    pub group: Group,
    /// The shard's slots.
    pub slots: Arc<Slots>,
    /// The shard's data.
    pub keyspace: Arc<Keyspace>,
    /// The node's settings.
    pub settings: Arc<Settings>,
    /// Delivers the shard's messages.
    pub notifier: Arc<dyn ClientNotifier>,
}

impl MigrationShard {
    /// A step as this group's log takes it now.
    fn payload(&self, step: Bytes) -> Bytes {
        let is_timed = self.group.level() >= level::REDIS_8;
        if is_timed { Step::timed(&step, self.now_ms()).into() } else { step }
    }

    fn now_ms(&self) -> u64 {
        shard_ms(&self.group, &self.keyspace)
    }
}

/// Why a move or a step failed. All of these are retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum MoveError {
    /// A step of this group was not applied.
    #[error("{0} was not applied: {1}")]
    Own(&'static str, String),
    /// The target is unreachable, or its answer is unexpected.
    #[error("the target: {0}")]
    Target(String),
    /// The target has no memory for more.
    #[error("{}", FULL)]
    Full,
    /// Not all writes were captured.
    #[error("the captured writes are incomplete")]
    Lost,
    /// The operator has cancelled the migration.
    #[error("the migration is cancelled")]
    Cancelled,
    /// The meta group has not taken the report yet.
    #[error("the meta group: {0}")]
    Meta(String),
}
