//! The shard's open batch: segments with writes on their way into the log. One batch is one Raft
//! entry.
//!
//! A batch closes when the previous one has come back and the clients that it answered have sent
//! their next commands (`linger`). The next batch grows while one is in flight, which on few cores
//! beats a deeper pipeline. When the round trip rather than the CPU is the limit, several batches
//! are in flight (`pipeline`).
//!
//! Scripts run first, on a draft (`drafting`). The plain writes that wait by then follow their effects in the same
//! entry: segments of different connections have no order.
//!
//! Writes to slots that are about to move are held back here (`queue`), until the slots' new owner is
//! known.
//!
//! Invariants: entries are in the log in the order of their batches. A watched EXEC follows no entry in flight that may
//! change its keys, see `watch`. A batch is proposed
//! only after an entry of this leader's own term was applied, so that the slots' owners are up to
//! date; only while a quorum answers (`quorum`); and only with segments whose clients are still
//! connected (`hangups`).

mod across;
mod closing;
mod drafting;
mod keeping;
mod linger;
mod pipeline;
mod proposer;
mod queue;
mod quorum;
mod revoking;
mod taking;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cluster::migration::SlotSet;
use keyspace::Keyspace;
use keyspace::entry::Origin;
use keyspace::script::Published;
use parking_lot::Mutex;
use raft::{Group, ProposeError};
use resp::Reply;
use tokio::sync::Notify;

pub(crate) use self::closing::{Batch, Contents, Preamble};
pub use self::linger::Linger;
use self::pipeline::Pipeline;
use self::queue::Queue;
use self::quorum::Quorum;
use self::revoking::Revoked;
use crate::across::{Across, Queued, Stored};
use crate::blocked::{Blocked, Failure, Listed};
use crate::receipts::Receipts;
use crate::request::Deliveries;
use crate::request::{Outcome, Segment, UnknownCause};
use crate::scripts::Scripts;
use crate::slots::Slots;
use metrics::Metrics;
use settings::Settings;

/// From this size on, the records of a segment that is alone in its batch are moved into the entry
/// rather than copied. Copying a value of 512 MB takes memory, and time on the thread that sends
/// heartbeats.
pub(crate) const MOVED_BYTES_MIN: usize = 1024 * 1024;

/// Reply to a single command that is larger than an entry can be.
const TOO_LARGE: &str = "ERR the command is too large for the log: it was not executed";

/// Segments waiting for a batch, and batches in flight by number.
pub(crate) struct Batcher {
    queue: Mutex<Queue>,
    arrived: Notify,
    in_flight: Mutex<Vec<(u64, InFlight)>>,
    /// Notified when a batch comes back, for tasks that hold writes back.
    completed: Notify,
    /// Proposals that were given up, but may still be committed.
    abandoned: AtomicUsize,
    blocked: Arc<Blocked>,
    slots: Arc<Slots>,
    /// Locks, and the records of transactions across shards.
    pub(crate) across: Arc<Across>,
    /// A random number for this process, so that an entry from before a restart is never taken for
    /// one of ours.
    boot: u64,
    settings: Arc<Settings>,
    metrics: Arc<Metrics>,
    keyspace: Arc<Keyspace>,
    quorum: Arc<Quorum>,
    scripts: OnceLock<Scripts>,
    pipeline: Mutex<Pipeline>,
    /// A segment waits for the batches in flight, so no other one may be proposed until all have come back.
    must_drain: AtomicBool,
    /// Batches that have begun, and whose place in the log is not settled yet. None may follow them meanwhile.
    opening: AtomicUsize,
    /// Notified when one of them is settled.
    opened: Notify,
    /// This node's segments that are on their way into the log through another node.
    receipts: Receipts,
    /// Other nodes' segments that must not run any more.
    revoked: Mutex<Revoked>,
    /// Snapshots that have replaced the state. Each may hide the entry of a batch in flight.
    restores: AtomicU64,
}

/// A batch in flight, with the segments that wait for its entry.
pub(crate) struct InFlight {
    /// Records at the start of the entry that evict keys.
    pub evictions: usize,
    /// The segments that ran on a draft. The record after the preamble has their effects.
    pub drafted: Vec<Box<Segment>>,
    /// The other segments, in the order of their records.
    pub plain: Vec<Box<Segment>>,
    /// What their scripts publish once the effects are applied.
    pub messages: Vec<Published>,
    /// The blocked commands that the entry may serve.
    pub listed: Listed,
    /// Its records of transactions across shards.
    pub records: Vec<Queued>,
    /// The entry, if the only segment's records were moved into it.
    moved_into: Option<Bytes>,
}

impl Batcher {
    /// `boot`: a random number that identifies this process.
    pub(crate) fn new(
        boot: u64,
        (keyspace, slots, blocked): (Arc<Keyspace>, Arc<Slots>, Arc<Blocked>),
        settings: Arc<Settings>,
        metrics: Arc<Metrics>,
    ) -> Batcher {
        Batcher {
            queue: Mutex::default(),
            arrived: Notify::new(),
            in_flight: Mutex::default(),
            completed: Notify::new(),
            abandoned: AtomicUsize::new(0),
            blocked,
            slots,
            across: Arc::default(),
            boot,
            quorum: Arc::new(Quorum::new(settings.clone())),
            settings,
            metrics,
            keyspace,
            scripts: OnceLock::new(),
            pipeline: Mutex::default(),
            must_drain: AtomicBool::new(false),
            opening: AtomicUsize::new(0),
            opened: Notify::new(),
            receipts: Receipts::new(boot),
            revoked: Mutex::default(),
            restores: AtomicU64::new(0),
        }
    }

    /// Whether a quorum answers this node while it leads.
    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// The segments that this node has forwarded to its shard's leader.
    pub(crate) fn receipts(&self) -> &Receipts {
        &self.receipts
    }

    /// Called before a snapshot replaces the state: the log no longer tells what became of segments in flight.
    pub(crate) fn begin_restoring(&self) {
        self.restores.fetch_add(1, Ordering::SeqCst);
        self.receipts.lose_all();
    }

    /// Queues segments with writes. Bounded, since a connection has at most one segment in flight.
    pub(crate) fn submit(&self, segments: impl IntoIterator<Item = Box<Segment>>) {
        if self.queue.lock().extend(segments) {
            self.arrived.notify_one();
        }
    }

    /// Holds writes to some slots back. Resolves when every earlier batch has come back. Nothing that
    /// touches the slots is proposed until the result is dropped.
    pub(crate) async fn hold_writes(self: &Arc<Batcher>, slots: &SlotSet) -> HeldWrites {
        let (number, next_batch) = {
            // Under the queue's lock, so that the next batch knows of the hold.
            let queue = self.queue.lock();
            let next_batch = queue.next_batch();
            (self.slots.gate().hold_writes(slots, next_batch), next_batch)
        };
        let held = HeldWrites { batcher: self.clone(), number };
        self.wait_for_batches_before(next_batch).await;
        held
    }

    /// Waits until every batch with a lower number has come back.
    async fn wait_for_batches_before(&self, next_batch: u64) {
        loop {
            let completed = self.completed.notified();
            tokio::pin!(completed);
            completed.as_mut().enable();
            if self.queue.lock().all_completed_before(next_batch) {
                return;
            }
            completed.await;
        }
    }

    /// Whether a proposal that was given up may still change watched keys.
    fn has_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed) > 0
    }

    /// Lets no batch follow those in flight, until all have come back.
    pub(crate) fn drain(&self) {
        self.must_drain.store(true, Ordering::Relaxed);
    }

    /// Wakes the proposer, which checks whether there is anything to propose.
    pub(crate) fn wake(&self) {
        self.arrived.notify_one();
    }

    /// Removes the batch of a committed entry, if this process proposed it and still waits for it.
    pub(crate) fn take(&self, origin: Origin) -> Option<InFlight> {
        if origin.boot != self.boot {
            return None;
        }
        self.take_batch(origin.batch)
    }

    fn take_batch(&self, batch: u64) -> Option<InFlight> {
        // There are a handful.
        let mut in_flight = self.in_flight.lock();
        let at = in_flight.iter().position(|(number, _)| *number == batch)?;
        Some(in_flight.swap_remove(at).1)
    }

    /// Returns segments to the router, which looks for another leader: those held back for too long
    /// and, while no quorum answers, all waiting ones. The result says whether to check again soon.
    fn return_held(&self, group: &Group) -> bool {
        let is_silent = self.quorum.is_silent();
        let mut queue = self.queue.lock();
        if !queue.has_held() && !is_silent {
            return false;
        }
        let mut deliveries = Deliveries::default();
        queue.return_segments(group.leads() && !is_silent, &mut deliveries);
        let has_held = queue.has_held();
        drop(queue);
        deliveries.flush();
        has_held || is_silent
    }

    /// Called by apply for an entry that it skips, since it was committed in another term than its fence says.
    pub(crate) fn skipped(&self, origin: Origin) {
        if let Some(in_flight) = self.take(origin) {
            self.fail(in_flight, Err(ProposeError::NotLeader { leader: None }));
        }
    }

    /// Called when a batch came back. If it was applied, `take` has already removed its segments.
    pub(crate) fn completed(&self, batch: u64, result: Result<(), ProposeError>) {
        self.queue.lock().completed(batch);
        self.pipeline.lock().remove(batch);
        self.completed.notify_waiters();
        if let Some(in_flight) = self.take_batch(batch) {
            self.fail(in_flight, result);
        }
    }

    /// Why the outcome of a batch that is given up now is unknown.
    fn unknown_cause(&self) -> UnknownCause {
        if self.quorum.is_lost() { UnknownCause::Quorum } else { UnknownCause::Leadership }
    }

    /// Returns the segments of a batch that was not applied here.
    fn fail(&self, mut in_flight: InFlight, result: Result<(), ProposeError>) {
        let (outcome, failure) = match result {
            Err(ProposeError::NotLeader { .. }) => (Outcome::NotLeader, Failure::NotExecuted),
            Err(ProposeError::TooLarge) => (Outcome::Done, Failure::NotExecuted),
            _ => {
                let cause = self.unknown_cause();
                (Outcome::Unknown(cause), Failure::Unknown(cause))
            }
        };
        if let (Outcome::NotLeader, Some(payload)) = (outcome, &in_flight.moved_into) {
            // The router sends the segment again, to the new leader.
            in_flight.plain.iter_mut().for_each(|only| only.request.writes.restore(payload));
        }
        for queued in in_flight.records {
            match failure {
                Failure::NotExecuted => self.across.drop_record(queued),
                Failure::Unknown(_) => queued.answer(Stored::Unknown),
            }
        }
        let mut deliveries = Deliveries::default();
        for mut segment in in_flight.drafted.into_iter().chain(in_flight.plain) {
            match outcome {
                Outcome::Done => {
                    segment.refuse(outcome, &Reply::error(TOO_LARGE), &self.metrics.errors);
                }
                _ => segment.fail(outcome),
            }
            deliveries.deliver(segment);
        }
        self.blocked.fail(in_flight.listed, failure, &mut deliveries);
        deliveries.flush();
    }
}

/// The seed of a batch's entry. It need not be secret, only unique and the same on every replica.
fn seed(boot: u64, batch: u64) -> u64 {
    boot ^ batch.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Holds writes to some slots back until it is dropped.
pub(crate) struct HeldWrites {
    batcher: Arc<Batcher>,
    number: u64,
}

impl Drop for HeldWrites {
    fn drop(&mut self) {
        self.batcher.slots.gate().release_writes(self.number);
        self.batcher.queue.lock().recheck_held();
        self.batcher.wake();
    }
}
