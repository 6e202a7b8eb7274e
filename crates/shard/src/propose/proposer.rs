//! The task that decides when a batch closes, proposes its entry, and waits for the outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Supervisor;
use base::level;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::entry::{EntriesInFlight, EntryReader};
use raft::{Group, ProposeError};
use tokio::time::{Instant, sleep, timeout};

use super::drafting::DraftedEntry;
use super::linger::Linger;
use super::pipeline::{IN_FLIGHT_MAX, SPACING_MAX, spacing};
use super::taking::Selection;
use super::{Batch, Batcher, Contents, Preamble};
use crate::clock::shard_ms;
use crate::request::Deliveries;
use crate::request::Segment;

/// Interval of the check whether a proposal may still get an answer.
const PROPOSAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the check whether a later leader's entry was applied, after this node has lost its term.
const LATER_TERM_POLL: Duration = Duration::from_millis(10);

/// Entries that may precede waiting scripts. After a large cut of `maxmemory`, neither the scripts
/// nor the writes behind them wait until all of that memory is freed.
const BEFORE_SCRIPTS_MAX: usize = 2;

/// Interval of the check whether this node still leads, while segments are held back.
const HELD_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Interval of the check how far away the quorum is.
const SPACING_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Pause after an entry without a client's segment has failed. Its evictions, waiters or change of the time are still
/// due, and a leader without a lease, or one that hands over, refuses the next entry at once too.
const REFUSAL_PAUSE: Duration = Duration::from_millis(10);

/// A batch that has come back.
struct Returned {
    number: u64,
    /// Number of its clients' segments.
    segments: usize,
    result: Result<(), ProposeError>,
}

/// What a batch begins with.
enum Opening {
    /// An entry with this many segments.
    Entry(Bytes, usize),
    /// Segments with scripts, which have to run before there is an entry.
    Scripts(Vec<Box<Segment>>, EntriesInFlight),
}

impl Batcher {
    /// Starts to propose batches, and to watch the quorum.
    pub(crate) fn start(self: &Arc<Batcher>, group: &Group, tasks: &Supervisor) {
        tasks.spawn(self.clone().run(group.clone()));
        tasks.spawn(self.quorum.clone().watch(group.clone()));
    }

    async fn run(self: Arc<Batcher>, group: Group) {
        let mut proposer = Proposer {
            batcher: self.clone(),
            group,
            ready: None,
            spacing: SPACING_MAX,
            spaced_at: Instant::now(),
            before_scripts: 0,
        };
        let mut in_flight = FuturesUnordered::new();
        let mut linger = Linger::new(Instant::now());
        let mut proposed_at = Instant::now();
        loop {
            let has_held = self.return_held(&proposer.group);
            let now = Instant::now();
            proposer.update_spacing(now);
            if in_flight.is_empty() {
                self.must_drain.store(false, Ordering::Relaxed);
            }
            // While a segment waits for the batches in flight, propose nothing, not even evictions, or it could starve.
            let is_opening = self.opening.load(Ordering::Relaxed) > 0;
            let has_room =
                in_flight.len() < IN_FLIGHT_MAX && !self.must_drain.load(Ordering::Relaxed);
            let next_at = proposed_at + proposer.spacing;
            let may_propose = in_flight.is_empty() || (has_room && !is_opening && now >= next_at);
            let is_distant = proposer.spacing < SPACING_MAX;
            let lingers = in_flight.is_empty() && self.queue.lock().lingers(&mut linger, now);
            if may_propose
                && !lingers
                && proposer.is_ready().await
                && let Some(proposal) = proposer.propose_next(in_flight.len())
            {
                in_flight.push(proposal);
                proposed_at = Instant::now();
                continue;
            }
            // The last attempt may have held some back.
            let has_held = has_held || self.queue.lock().has_held();
            let deadlines = [
                lingers.then_some(linger.until),
                (!may_propose && now < next_at).then_some(next_at),
                has_held.then(|| now + HELD_CHECK_INTERVAL),
            ];
            let next_check = deadlines.into_iter().flatten().min();
            tokio::select! {
                biased;
                Some(Returned { number, segments, result }) = in_flight.next() => {
                    self.completed(number, result);
                    // With several entries in flight, nobody waits for a whole round.
                    if !is_distant {
                        let (waiting, now) = (self.queue.lock().len(), Instant::now());
                        linger.completed(segments, waiting, now - proposed_at, now);
                    }
                }
                // Timers are late by up to a millisecond, so an arrival may find that the spacing is over.
                () = self.arrived.notified(), if may_propose || (is_distant && !is_opening) => {}
                () = self.opened.notified(), if is_opening && (is_distant || now >= next_at) => {}
                () = self.quorum.changed() => {}
                () = tokio::time::sleep_until(next_check.unwrap_or(proposed_at)),
                    if next_check.is_some() => {}
            }
        }
    }

    /// Proposes an entry, and waits until it is applied here, is certain never to be, or is given up.
    async fn propose(
        self: &Arc<Batcher>,
        batch: u64,
        payload: Bytes,
        group: &Group,
        opening: OpeningGuard,
    ) -> Result<(), ProposeError> {
        let fence = EntryReader::new(&payload).ok().and_then(|entry| entry.fence());
        let restores = self.restores.load(Ordering::SeqCst);
        let mut should_give_up = self.give_up_check(batch, group);
        let leader = group.clone();
        let mut proposing = Box::pin(async move {
            let submitted = leader.submit(payload).await;
            drop(opening);
            submitted?.await
        });
        let Some(proposed) = wait(&mut proposing, &mut should_give_up).await else {
            self.abandoned.fetch_add(1, Ordering::Relaxed);
            let batcher = self.clone();
            base::spawn(async move {
                // The outcome does not matter: applying the entry has already broken the affected watches.
                let _ = proposing.await;
                batcher.abandoned.fetch_sub(1, Ordering::Relaxed);
            });
            return Err(ProposeError::Unknown);
        };
        let (Err(ProposeError::Unknown), Some(term)) = (&proposed, fence) else { return proposed };
        // The entry has left this node's log, but another replica may still have it. If it is committed after all,
        // apply answers its segments before it reaches a later term.
        let mut term_is_over = Box::pin(async {
            while group.applied_term() <= term {
                sleep(LATER_TERM_POLL).await;
            }
        });
        match wait(&mut term_is_over, &mut should_give_up).await {
            Some(()) if self.restores.load(Ordering::SeqCst) == restores => {
                Err(ProposeError::NotLeader { leader: group.leader() })
            }
            _ => proposed,
        }
    }

    /// Returns a check whether to give up a proposal. While this node leads, a proposal waits as
    /// long as a quorum answers. After that, it waits as long as a command may be without a leader.
    /// A batch with blocking commands may be kept longer (`keeping`).
    fn give_up_check(&self, batch: u64, group: &Group) -> impl FnMut() -> bool {
        let mut without_leadership = Duration::ZERO;
        move || {
            let is_due = if group.leads() {
                self.quorum.is_lost()
            } else {
                without_leadership += PROPOSAL_CHECK_INTERVAL;
                without_leadership >= Duration::from_millis(self.quorum.limit())
            };
            is_due && !self.keep_blocking(batch)
        }
    }
}

/// Keeps other batches from beginning, until the place of this one in the log is settled or it needs none.
struct OpeningGuard(Arc<Batcher>);

impl OpeningGuard {
    fn new(batcher: Arc<Batcher>) -> OpeningGuard {
        batcher.opening.fetch_add(1, Ordering::Relaxed);
        OpeningGuard(batcher)
    }
}

impl Drop for OpeningGuard {
    fn drop(&mut self) {
        self.0.opening.fetch_sub(1, Ordering::Relaxed);
        self.0.opened.notify_one();
    }
}

/// Waits for a proposal's outcome until `should_give_up`; `None`: given up, though it may still be
/// committed. This thread may have been stalled for longer than the limit, so the outcome is
/// checked first.
async fn wait<F: Future + Unpin>(
    proposing: &mut F,
    should_give_up: &mut impl FnMut() -> bool,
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

/// The state of the task that proposes batches.
struct Proposer {
    batcher: Arc<Batcher>,
    group: Group,
    /// The term in which an entry of this leader was applied, and its stall epoch (`quorum`) at that time.
    ready: Option<(u64, u64)>,
    /// The time between two entries in flight, and when it was determined.
    spacing: Duration,
    spaced_at: Instant,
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

    fn update_spacing(&mut self, now: Instant) {
        if now >= self.spaced_at + SPACING_CHECK_INTERVAL {
            (self.spacing, self.spaced_at) = (spacing(self.group.quorum_round_trip()), now);
        }
    }

    /// Closes the open batch and proposes it; `None`: nothing can be proposed now.
    fn propose_next(&mut self, in_flight: usize) -> Option<impl Future<Output = Returned> + use<>> {
        let number = self.batcher.queue.lock().begin(self.batcher.slots.gate());
        let is_fenced =
            !self.batcher.slots.is_standalone() && self.group.level() >= level::TRANSACTIONS;
        let batch = Batch { number, fence: is_fenced.then(|| self.group.term()) };
        let before = match in_flight {
            0 => Some(EntriesInFlight::default()),
            // A proposal that was given up may still get in between.
            _ if self.batcher.has_abandoned() => None,
            _ => self.batcher.pipeline.lock().entries(in_flight),
        };
        let Some(content) = self.content(batch, before) else {
            self.batcher.completed(number, Ok(()));
            return None;
        };
        let (group, batcher) = (self.group.clone(), self.batcher.clone());
        let opening = OpeningGuard::new(batcher.clone());
        Some(async move {
            let DraftedEntry { payload, segments } = match content {
                Opening::Entry(payload, segments) => {
                    DraftedEntry { payload: Some(payload), segments }
                }
                Opening::Scripts(scripts, before) => {
                    batcher.draft(batch, scripts, before, &group).await
                }
            };
            let Some(payload) = payload else {
                return Returned { number, segments, result: Ok(()) };
            };
            let result = batcher.propose(number, payload, &group, opening).await;
            if result.is_err() && segments == 0 {
                sleep(REFUSAL_PAUSE).await;
            }
            Returned { number, segments, result }
        })
    }

    fn now_ms(&self) -> u64 {
        shard_ms(&self.group, &self.batcher.keyspace)
    }

    /// Takes the segments that a batch begins with; `None`: there is nothing to propose.
    fn content(&mut self, batch: Batch, before: Option<EntriesInFlight>) -> Option<Opening> {
        if let Some(before) = &before
            && self.batcher.queue.lock().has_scripts()
        {
            let scripts = self.batcher.take_segments(batch, Selection::Scripts, Some(before));
            if !scripts.is_empty() {
                return Some(self.precede_scripts(batch, scripts, before));
            }
        }
        let segments = self.batcher.take_segments(batch, Selection::Plain, before.as_ref());
        let preamble = if self.group.leads() { Preamble::WithRoomFor(0) } else { Preamble::None };
        let count = segments.len();
        let payload =
            self.batcher.close(batch, Contents::of_plain(segments), self.now_ms(), preamble)?;
        Some(Opening::Entry(payload, count))
    }

    /// Encodes the entry that has to precede scripts, if there is one; the scripts wait meanwhile. Evictions,
    /// served waiters and setting the time back change the data that scripts see. In the same entry they would
    /// invalidate the scripts' effects, each time anew.
    fn precede_scripts(
        &mut self,
        batch: Batch,
        scripts: Vec<Box<Segment>>,
        in_flight: &EntriesInFlight,
    ) -> Opening {
        let may_wait = self.before_scripts < BEFORE_SCRIPTS_MAX && self.group.leads();
        let close = || {
            // The entry of the scripts evicts nothing for the plain writes in it.
            let waiting_bytes = self.batcher.queue.lock().bytes();
            let room =
                Preamble::WithRoomFor(waiting_bytes.min(self.batcher.settings.batch_bytes_max()));
            self.batcher.close(batch, Contents::default(), self.now_ms(), room)
        };
        let Some(before) = may_wait.then(close).flatten() else {
            self.before_scripts = 0;
            return Opening::Scripts(scripts, in_flight.clone());
        };
        self.before_scripts += 1;
        self.batcher.queue.lock().put_back(scripts);
        Opening::Entry(before, 0)
    }
}
