//! The shard's open batch: segments with writes on their way into the log. One batch is one Raft
//! entry.
//!
//! A batch closes when the previous one has come back and the clients that it answered have sent
//! their next commands (`linger`). The next batch grows while one is in flight, which on few cores
//! beats a deeper pipeline. When the round trip rather than the CPU is the limit, several batches
//! are in flight.
//!
//! Writes to slots that are about to move are held back here (`queue`), until the slots' new owner is
//! known.
//!
//! Invariants: a batch with a watched EXEC is in flight alone, see `watch`. A batch is proposed
//! only after an entry of this leader's own term was applied, so that the slots' owners are up to
//! date; only while a quorum answers (`quorum`); and only with segments whose clients are still
//! connected (`hangups`).

mod drafting;
mod linger;
mod queue;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cluster::migration::SlotSet;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::entry::{EntryWriter, Origin};
use keyspace::slot::slot_of;
use keyspace::{Clock, Keyspace};
use parking_lot::Mutex;
use raft::{Group, ProposeError, uptime};
use resp::Reply;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::linger::Linger;
use self::queue::Queue;
use crate::base::clock::unix_ms;
use crate::base::settings::Settings;
use crate::blocked::{Blocked, Failure, Listed};
use crate::delivery::Deliveries;
use crate::eviction::Evictor;
use crate::migration::Slots;
use crate::quorum::Quorum;
use crate::scripts::Scripts;
use crate::segment::{Outcome, Segment, UnknownCause};

/// Batches in flight at once: enough to hide a round trip of several times [`PIPELINE_AFTER`].
const IN_FLIGHT_MAX: usize = 4;

/// A batch in flight for longer than this waits for a distant network, not for the CPU or a disk,
/// so another one may follow it. A local quorum takes about a millisecond. A slow disk takes some
/// ten for a sync, and a second batch would only split what one sync can carry.
const PIPELINE_AFTER: Duration = Duration::from_millis(20);

/// Interval of the check whether a proposal may still get an answer.
const PROPOSAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Entries that may precede waiting scripts. After a large cut of `maxmemory`, neither the scripts
/// nor the writes behind them wait until all of that memory is freed.
const BEFORE_SCRIPTS_MAX: usize = 2;

/// Interval of the check whether this node still leads, while segments are held back.
const HELD_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// From this size on, the records of a segment that is alone in its batch are moved into the entry
/// rather than copied. Copying a value of 512 MB takes memory, and time on the thread that sends
/// heartbeats.
const MOVED_BYTES_MIN: usize = 1024 * 1024;

/// Reply to a single command that is larger than an entry can be.
const TOO_LARGE: &str = "ERR the command is too large for the log: it was not executed";

/// Segments waiting for a batch, and batches in flight by number.
pub struct Batcher {
    queue: Mutex<Queue>,
    arrived: Notify,
    in_flight: Mutex<Vec<(u64, InFlight)>>,
    /// Notified when a batch comes back, for tasks that hold writes back.
    completed: Notify,
    /// Proposals that were given up, but may still be committed.
    abandoned: AtomicUsize,
    blocked: Arc<Blocked>,
    slots: Arc<Slots>,
    /// A random number for this process, so that an entry from before a restart is never taken for
    /// one of ours.
    boot: u64,
    settings: Arc<Settings>,
    keyspace: Arc<Keyspace>,
    quorum: Arc<Quorum>,
    scripts: OnceLock<Scripts>,
    /// Whether the last scripts' effects were applied. No other batch is in flight with them.
    effects_applied: AtomicBool,
}

/// A batch in flight, with the segments that wait for its entry.
pub struct InFlight {
    /// Records at the start of the entry that evict keys.
    pub evictions: usize,
    /// Its segments, in order.
    pub segments: Vec<Box<Segment>>,
    /// The blocked commands that the entry may serve.
    pub listed: Listed,
    /// The entry, if the only segment's records were moved into it.
    moved_into: Option<Bytes>,
}

impl Batcher {
    /// `boot`: a random number that identifies this process.
    pub fn new(
        boot: u64,
        settings: Arc<Settings>,
        blocked: Arc<Blocked>,
        slots: Arc<Slots>,
        keyspace: Arc<Keyspace>,
    ) -> Batcher {
        Batcher {
            queue: Mutex::default(),
            arrived: Notify::new(),
            in_flight: Mutex::default(),
            completed: Notify::new(),
            abandoned: AtomicUsize::new(0),
            blocked,
            slots,
            boot,
            quorum: Arc::new(Quorum::new(settings.clone())),
            settings,
            keyspace,
            scripts: OnceLock::new(),
            effects_applied: AtomicBool::new(false),
        }
    }

    /// Whether a quorum answers this node while it leads.
    pub fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Queues segments with writes. Bounded, since a connection has at most one segment in flight.
    pub fn submit(&self, segments: impl IntoIterator<Item = Box<Segment>>) {
        if self.queue.lock().extend(segments) {
            self.arrived.notify_one();
        }
    }

    /// Holds writes to some slots back. Resolves when every earlier batch has come back. Nothing that
    /// touches the slots is proposed until the result is dropped.
    pub async fn hold_writes(self: &Arc<Batcher>, slots: &SlotSet) -> HeldWrites {
        let (number, next_batch) = {
            // Under the queue's lock, so that the next batch knows of the hold.
            let queue = self.queue.lock();
            let next_batch = queue.next_batch();
            (self.slots.gate().hold_writes(slots, next_batch), next_batch)
        };
        let held = HeldWrites { batcher: self.clone(), number };
        loop {
            let completed = self.completed.notified();
            tokio::pin!(completed);
            completed.as_mut().enable();
            if self.queue.lock().all_completed_before(next_batch) {
                return held;
            }
            completed.await;
        }
    }

    /// Whether a proposal that was given up may still change watched keys.
    fn has_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed) > 0
    }

    /// Wakes the proposer, which checks whether there is anything to propose.
    pub fn wake(&self) {
        self.arrived.notify_one();
    }

    /// Removes the batch of a committed entry, if this process proposed it and still waits for it.
    pub fn take(&self, origin: Origin) -> Option<InFlight> {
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

    /// Encodes segments as one entry and keeps them as batch `batch`. `None`: there is nothing to
    /// propose. `may_begin`: evictions and ready keys may precede the segments.
    pub fn close(
        &self,
        batch: u64,
        mut segments: Vec<Box<Segment>>,
        now_ms: u64,
        may_begin: bool,
    ) -> Option<Bytes> {
        let bytes = segments.iter().map(|segment| segment.writes.bytes()).sum();
        let mut writer = EntryWriter::with_capacity(bytes);
        let is_open = |slot| self.slots.gate().takes_writes(slot, batch);
        let seed = seed(self.boot, batch);
        let evictor = Evictor { keyspace: &self.keyspace, settings: &self.settings, now_ms, seed };
        let evictions = if may_begin { evictor.make_room(bytes, &is_open, &mut writer) } else { 0 };
        if segments.is_empty() && evictions == 0 && !self.blocked.has_ready_keys() {
            return None;
        }
        let is_closed = |key: &[u8]| !may_begin || !is_open(slot_of(key));
        let listed = self.blocked.list_waiters(batch, &segments, &is_closed, &mut writer);
        if segments.is_empty() && evictions == 0 && listed.is_empty() {
            return None;
        }
        // A segment that may block is needed again after its entry.
        let may_move = matches!(&segments[..], [only] if only.blocking.is_none());
        let moves = may_move && writer.records() == 0 && bytes >= MOVED_BYTES_MIN;
        for segment in &mut segments {
            match moves {
                true => writer.take(&mut segment.writes),
                false => writer.append(&segment.writes),
            }
        }
        let origin = Origin { boot: self.boot, batch };
        let payload = writer.finish(origin, Clock { now_ms, seed });
        let moved_into = moves.then(|| payload.clone());
        self.in_flight.lock().push((batch, InFlight { evictions, segments, listed, moved_into }));
        Some(payload)
    }

    /// Proposes batches for as long as the node lives.
    pub async fn run(self: Arc<Batcher>, group: Group) {
        tokio::spawn(self.quorum.clone().watch(group.clone()));
        let mut proposer = Proposer {
            batcher: self.clone(),
            group,
            ready: None,
            runs_alone: false,
            last_batch_len: 0,
            before_scripts: 0,
        };
        let mut in_flight = FuturesUnordered::new();
        let mut linger = Linger::new(Instant::now());
        let mut proposed_at = Instant::now();
        loop {
            let has_held = self.return_held(&proposer.group);
            let now = Instant::now();
            let is_slow = now >= proposed_at + PIPELINE_AFTER;
            // While a segment that must run alone is next, propose nothing, not even evictions, or
            // it could starve.
            let may_propose = in_flight.is_empty()
                || (is_slow
                    && in_flight.len() < IN_FLIGHT_MAX
                    && !proposer.runs_alone
                    && !self.queue.lock().front().is_some_and(must_run_alone));
            let lingers = in_flight.is_empty() && self.queue.lock().lingers(&mut linger, now);
            if may_propose
                && !lingers
                && proposer.is_ready().await
                && let Some(proposal) = proposer.propose_next(in_flight.is_empty())
            {
                in_flight.push(proposal);
                proposed_at = Instant::now();
                continue;
            }
            // The last attempt may have held some back.
            let has_held = has_held || self.queue.lock().has_held();
            let deadlines = [
                lingers.then_some(linger.until),
                (!is_slow && !in_flight.is_empty()).then_some(proposed_at + PIPELINE_AFTER),
                has_held.then(|| now + HELD_CHECK_INTERVAL),
            ];
            let next_check = deadlines.into_iter().flatten().min();
            tokio::select! {
                biased;
                Some((batch, result)) = in_flight.next() => {
                    proposer.runs_alone = false;
                    self.completed(batch, result);
                    let (waiting, now) = (self.queue.lock().len(), Instant::now());
                    linger.completed(proposer.last_batch_len, waiting, now - proposed_at, now);
                }
                () = self.arrived.notified(), if may_propose => {}
                () = self.quorum.changed() => {}
                () = tokio::time::sleep_until(next_check.unwrap_or(proposed_at)),
                    if next_check.is_some() => {}
            }
        }
    }

    /// Returns a check whether to give up a proposal. While this node leads, a proposal waits as
    /// long as a quorum answers. After that, it waits as long as a command may be without a leader.
    fn give_up_check(self: &Arc<Batcher>, group: &Group) -> impl FnMut() -> bool + use<> {
        let (quorum, group) = (self.quorum.clone(), group.clone());
        let mut without_leadership = Duration::ZERO;
        move || {
            if group.leads() {
                return quorum.is_lost();
            }
            without_leadership += PROPOSAL_CHECK_INTERVAL;
            without_leadership >= Duration::from_millis(quorum.limit())
        }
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

    /// Called when a batch came back. If it was applied, `take` has already removed its segments.
    pub fn completed(&self, batch: u64, result: Result<(), ProposeError>) {
        self.queue.lock().completed(batch);
        self.completed.notify_waiters();
        let Some(mut in_flight) = self.take_batch(batch) else { return };
        let (outcome, failure) = match result {
            Err(ProposeError::NotLeader { .. }) => (Outcome::NotLeader, Failure::NotExecuted),
            Err(ProposeError::TooLarge) => (Outcome::Done, Failure::NotExecuted),
            _ => {
                let is_lost = self.quorum.is_lost();
                let cause = if is_lost { UnknownCause::Quorum } else { UnknownCause::Leadership };
                (Outcome::Unknown(cause), Failure::Unknown(cause))
            }
        };
        if let (Outcome::NotLeader, Some(payload)) = (outcome, &in_flight.moved_into) {
            // The router sends the segment again, to the new leader.
            in_flight.segments.iter_mut().for_each(|only| only.writes.restore(payload));
        }
        let mut deliveries = Deliveries::default();
        for mut segment in in_flight.segments.into_iter().flat_map(Segment::into_client_segments) {
            segment.outcome = outcome;
            if outcome == Outcome::Done {
                segment.refuse(&Reply::error(TOO_LARGE));
            } else if segment.is_repeatable() {
                segment.outcome = Outcome::NotLeader;
            }
            deliveries.deliver(segment);
        }
        self.blocked.fail(in_flight.listed, failure, &mut deliveries);
        deliveries.flush();
    }
}

/// Waits for a proposal's outcome until `should_give_up`; `None`: given up, though it may still be
/// committed. This thread may have been stalled for longer than the limit, so the outcome is
/// checked first.
async fn wait<F: Future + Unpin>(
    proposing: &mut F,
    mut should_give_up: impl FnMut() -> bool,
) -> Option<F::Output> {
    loop {
        if let Ok(outcome) = timeout(PROPOSAL_CHECK_INTERVAL, &mut *proposing).await {
            return Some(outcome);
        }
        if should_give_up() {
            return None;
        }
    }
}

/// Whether a segment runs only when nothing else is in flight, since it depends on the current
/// data.
fn must_run_alone(segment: &Segment) -> bool {
    segment.watch.is_some() || segment.has_scripts
}

/// The seed of a batch's entry. It need not be secret, only unique and the same on every replica.
fn seed(boot: u64, batch: u64) -> u64 {
    boot ^ batch.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Holds writes to some slots back until it is dropped.
pub struct HeldWrites {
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

/// The state of the task that proposes batches.
struct Proposer {
    batcher: Arc<Batcher>,
    group: Group,
    /// The term in which an entry of this leader was applied, and [`Quorum::stall_epoch`] at that time.
    ready: Option<(u64, u64)>,
    /// The batch in flight holds a watched EXEC or scripts: nothing may follow it yet.
    runs_alone: bool,
    /// Number of segments in the last batch.
    last_batch_len: usize,
    /// Entries that preceded the waiting scripts.
    before_scripts: usize,
}

impl Proposer {
    /// Whether batches may be proposed. A node that does not lead may propose: its batches come
    /// back at once. A leader first has to apply all entries of earlier leaders, and to confirm its
    /// leadership after the process was stalled.
    async fn is_ready(&mut self) -> bool {
        let (term, era) = (self.group.term(), self.batcher.quorum.stall_epoch());
        let now = era.map(|era| (term, era));
        if (now.is_some() && now == self.ready) || !self.group.leads() {
            return true;
        }
        if self.batcher.quorum.confirm(&self.group).await.is_ok() && self.group.term() == term {
            self.ready = now;
            return true;
        }
        let mut deliveries = Deliveries::default();
        self.batcher.queue.lock().return_segments(false, &mut deliveries);
        deliveries.flush();
        false
    }

    /// Closes the open batch and proposes it; `None`: nothing can be proposed now.
    fn propose_next(
        &mut self,
        nothing_in_flight: bool,
    ) -> Option<impl Future<Output = (u64, Result<(), ProposeError>)> + use<>> {
        let (batch, segments) = self.take_segments(nothing_in_flight);
        let has_scripts = segments.first().is_some_and(|first| first.has_scripts);
        let (closed, scripts) = match has_scripts {
            true => self.precede_scripts(batch, segments),
            false => {
                (self.batcher.close(batch, segments, unix_ms(), self.group.leads()), Vec::new())
            }
        };
        if closed.is_none() && scripts.is_empty() {
            self.batcher.queue.lock().completed(batch);
            self.batcher.completed.notify_waiters();
            return None;
        }
        let (group, batcher) = (self.group.clone(), self.batcher.clone());
        let leader = group.clone();
        Some(async move {
            let (payload, published) = match closed {
                Some(payload) => (payload, Vec::new()),
                None => match batcher.draft(batch, scripts, &group).await {
                    Some(entry) => entry,
                    None => return (batch, Ok(())),
                },
            };
            let mut proposing = Box::pin(async move { group.propose(payload).await });
            let proposed = wait(&mut proposing, batcher.give_up_check(&leader)).await;
            let proposed = proposed.unwrap_or_else(|| {
                batcher.abandoned.fetch_add(1, Ordering::Relaxed);
                let batcher = batcher.clone();
                tokio::spawn(async move {
                    // The outcome does not matter: applying the entry has already broken the
                    // affected watches.
                    let _ = proposing.await;
                    batcher.abandoned.fetch_sub(1, Ordering::Relaxed);
                });
                Err(ProposeError::Unknown)
            });
            batcher.publish(&published, &proposed);
            (batch, proposed)
        })
    }

    /// Encodes the entry that has to precede scripts; the scripts wait meanwhile. If there is none,
    /// returns the scripts to run now. Evictions and served waiters change the data that scripts
    /// see. In the same entry they would invalidate the scripts' effects, each time anew.
    fn precede_scripts(
        &mut self,
        batch: u64,
        scripts: Vec<Box<Segment>>,
    ) -> (Option<Bytes>, Vec<Box<Segment>>) {
        let may_wait = self.before_scripts < BEFORE_SCRIPTS_MAX && self.group.leads();
        let close = || self.batcher.close(batch, Vec::new(), unix_ms(), true);
        let before = may_wait.then(close).flatten();
        if before.is_none() {
            self.before_scripts = 0;
            return (None, scripts);
        }
        self.before_scripts += 1;
        self.last_batch_len = 0;
        self.batcher.queue.lock().put_back(scripts);
        (before, Vec::new())
    }

    /// Starts a batch: takes waiting segments up to the limits, but at least one. Answers the
    /// watched EXECs whose keys changed.
    fn take_segments(&mut self, nothing_in_flight: bool) -> (u64, Vec<Box<Segment>>) {
        let mut taken: Vec<Box<Segment>> = Vec::new();
        let (mut bytes, mut commands) = (0, 0);
        let bytes_max = self.batcher.settings.batch_bytes_max();
        let commands_max = self.batcher.settings.batch_commands_max();
        let mut deliveries = Deliveries::default();
        let gate = self.batcher.slots.gate();
        let now = uptime();
        let mut queue = self.batcher.queue.lock();
        let batch = queue.begin(gate);
        while let Some(next) = queue.front() {
            let full = bytes + next.writes.bytes() > bytes_max
                || commands + next.writes.records() > commands_max;
            // Scripts run after everything before them was applied, and share a batch only with
            // scripts.
            let mixes = taken.first().is_some_and(|first| first.has_scripts != next.has_scripts);
            let waits = must_run_alone(next) && !nothing_in_flight;
            if ((full || mixes) && !taken.is_empty()) || waits {
                break;
            }
            self.runs_alone |= next.has_scripts;
            let Some(mut segment) = queue.take(batch, gate, &mut deliveries) else { continue };
            let ticket = segment.blocking.as_ref().map(|blocking| &blocking.ticket);
            let is_connected =
                segment.return_to.as_ref().is_none_or(|receiver| receiver.is_connected(now));
            if !is_connected || ticket.is_some_and(|ticket| ticket.ending().is_some()) {
                // Not executed: its client has disconnected, and may have sent the command again
                // elsewhere.
                segment.outcome = Outcome::NotLeader;
                deliveries.deliver(segment);
                continue;
            }
            match &segment.watch {
                Some(flag) if flag.is_set() || self.batcher.has_abandoned() => {
                    Reply::NullArray.encode(segment.protocol, &mut segment.out);
                    segment.outcome = Outcome::Done;
                    deliveries.deliver(segment);
                    continue;
                }
                Some(_) => self.runs_alone = true,
                None => {}
            }
            bytes += segment.writes.bytes();
            commands += segment.writes.records();
            taken.push(segment);
        }
        drop(queue);
        deliveries.flush();
        self.last_batch_len = taken.len();
        (batch, taken)
    }
}
