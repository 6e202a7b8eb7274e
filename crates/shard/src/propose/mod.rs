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
//! One task owns all of this (`proposer`). The others hold a [`Batcher`], which sends it segments and events (`inbox`).
//! Only the segments of the entries in flight are shared, with apply, which answers them (`flights`).
//!
//! Invariants: entries are in the log in the order of their batches. A watched EXEC follows no entry in flight that may
//! change its keys, see `watch`. A batch is proposed
//! only after an entry of this leader's own term was applied, so that the slots' owners are up to
//! date; only while a quorum answers (`quorum`); and only with segments whose clients are still
//! connected (`hangups`).

mod across;
mod closing;
mod drafting;
mod flights;
mod inbox;
mod linger;
mod pace;
mod pipeline;
mod proposals;
mod proposer;
mod queue;
mod quorum;
mod revoked;
mod taking;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::Supervisor;
use cluster::migration::SlotSet;
use keyspace::Keyspace;
use memory::Memory;
use metrics::Metrics;
use proto::transaction::Status;
use raft::Group;
use settings::Settings;
use tokio::sync::oneshot;
use tokio::time::timeout;
use transaction::Scope;

pub(crate) use self::closing::{Batch, Closer, Contents, Preamble};
pub(crate) use self::flights::{Flights, InFlight};
use self::inbox::{Event, Inbox};
pub use self::linger::Linger;
use self::proposer::Proposer;
pub(crate) use self::quorum::Quorum;
use crate::across::Across;
use crate::blocked::Blocked;
use crate::large_writes::Stage;
use crate::request::{Receipt, Segment};
use crate::scripts::Scripts;
use crate::slots::Slots;

/// From this size on, the records of a segment that is alone in its batch are moved into the entry
/// rather than copied. Copying a value of 512 MB takes memory, and time on the thread that sends
/// heartbeats.
pub(crate) const MOVED_BYTES_MIN: usize = 1024 * 1024;

/// Interval of the check whether the entries in flight can still come back.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of a replica that its proposer works with.
pub(crate) struct Parts {
    /// A random number for this process, so that an entry from before a restart is never taken for one of ours.
    pub boot: u64,
    pub keyspace: Arc<Keyspace>,
    pub slots: Arc<Slots>,
    pub blocked: Arc<Blocked>,
    pub across: Arc<Across>,
    pub stage: Arc<Stage>,
    pub settings: Arc<Settings>,
    pub metrics: Arc<Metrics>,
    pub memory: Arc<Memory>,
    pub quorum: Arc<Quorum>,
    /// Until it is set, scripts are answered as if this node did not lead.
    pub scripts: Arc<OnceLock<Scripts>>,
}

/// The way to a replica's proposer.
pub(crate) struct Batcher {
    parts: Arc<Parts>,
    inbox: Inbox,
    /// The batches whose entries were proposed, and are not applied yet.
    pub(crate) flights: Flights,
    /// The replica was removed from the cluster.
    pub(crate) is_removed: AtomicBool,
}

impl Batcher {
    pub(crate) fn new(parts: Parts) -> Batcher {
        let parts = Arc::new(parts);
        Batcher {
            flights: Flights::new(parts.clone()),
            inbox: Inbox::default(),
            is_removed: false.into(),
            parts,
        }
    }

    /// Starts to propose batches, and to watch the quorum.
    pub(crate) fn start(self: &Arc<Batcher>, group: &Group, tasks: &Supervisor) {
        tasks.spawn(Proposer::new(self.clone(), group.clone()).run());
        tasks.spawn(self.parts.quorum.clone().watch(group.clone()));
    }

    /// Whether a quorum answers this node while it leads.
    pub(crate) fn quorum(&self) -> &Quorum {
        &self.parts.quorum
    }

    /// Queues segments with writes. Bounded, since a connection has at most one segment in flight.
    pub(crate) fn submit(&self, segments: impl IntoIterator<Item = Box<Segment>>) {
        self.inbox.add(segments);
    }

    /// Has the proposer check whether there is anything to propose.
    pub(crate) fn wake(&self) {
        self.inbox.nudge();
    }

    /// Lets no batch follow those in flight, until all have come back.
    pub(crate) fn drain(&self) {
        self.inbox.send(Event::Drain);
    }

    /// Holds writes to some slots back. Resolves when every earlier batch has come back. Nothing that
    /// touches the slots is proposed until the result is dropped.
    pub(crate) async fn hold_writes(&self, slots: &SlotSet) -> HeldWrites {
        let ((held, hold), (is_quiet, quiet)) = (oneshot::channel(), oneshot::channel());
        self.inbox.send(Event::Hold { slots: Box::new(slots.clone()), held, is_quiet });
        // Owned during the wait, so that a caller who gives up releases it.
        match (hold.await, quiet.await) {
            (Ok(hold), Ok(())) => hold,
            // The node is stopping.
            _ => std::future::pending().await,
        }
    }

    /// Waits until no entry in flight changes what was just locked, unless that cannot be known soon.
    /// Returns the latest time of the entries that stay in flight, whose reads may yet find those keys expired.
    pub(crate) async fn wait_for_writes_to(
        &self,
        scope: Scope,
        group: &Group,
    ) -> Result<u64, Status> {
        let (answer, mut answered) = oneshot::channel();
        self.inbox.send(Event::Locked { scope, answer });
        loop {
            match timeout(CHECK_INTERVAL, &mut answered).await {
                Ok(answered) => return answered.ok().flatten().ok_or(Status::Unavailable),
                Err(_) if !group.leads() || self.quorum().is_silent() => {
                    return Err(Status::Unavailable);
                }
                Err(_) if self.turns_away() => return Err(Status::Busy),
                Err(_) => {}
            }
        }
    }

    /// [`Scripts::turns_away`]
    pub(crate) fn turns_away(&self) -> bool {
        self.parts.scripts.get().is_some_and(Scripts::turns_away)
    }

    /// Revokes a request, and the earlier ones of its process. Returns whether it is certain now that no entry
    /// after those applied here executes it.
    pub(crate) async fn revoke(&self, receipt: Receipt, group: &Group) -> bool {
        let leads = || group.leads() && group.term() == receipt.term;
        if !leads() {
            return false;
        }
        let (answer, answered) = oneshot::channel();
        self.inbox.send(Event::Revoke { receipt, answer });
        answered.await == Ok(true) && leads()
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
        self.batcher.parts.slots.gate().release_writes(self.number);
        self.batcher.inbox.send(Event::Released);
    }
}
