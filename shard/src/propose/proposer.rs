//! The task that decides when a batch closes, proposes its entry, and waits for the outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Supervisor;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::entry::EntryReader;
use raft::{Group, ProposeError};
use tokio::time::{Instant, sleep, timeout};

use super::drafting::DraftedEntry;
use super::linger::Linger;
use super::taking::Selection;
use super::{Batch, Batcher, Contents, Preamble};
use crate::clock::shard_ms;
use crate::receipts;
use crate::request::Deliveries;
use crate::request::Segment;

/// Batches in flight at once: enough to hide a round trip of several times [`PIPELINE_AFTER`].
const IN_FLIGHT_MAX: usize = 4;

/// A batch in flight for longer than this waits for a distant network, not for the CPU or a disk,
/// so another one may follow it. A local quorum takes about a millisecond. A slow disk takes some
/// ten for a sync, and a second batch would only split what one sync can carry.
const PIPELINE_AFTER: Duration = Duration::from_millis(20);

/// Interval of the check whether a proposal may still get an answer.
const PROPOSAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the check whether a later leader's entry was applied, after this node has lost its term.
const LATER_TERM_POLL: Duration = Duration::from_millis(10);

/// Entries that may precede waiting scripts. After a large cut of `maxmemory`, neither the scripts
/// nor the writes behind them wait until all of that memory is freed.
const BEFORE_SCRIPTS_MAX: usize = 2;

/// Interval of the check whether this node still leads, while segments are held back.
const HELD_CHECK_INTERVAL: Duration = Duration::from_millis(10);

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
    Scripts(Vec<Box<Segment>>),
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
            runs_alone: false,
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
                    && !self
                        .queue
                        .lock()
                        .front()
                        .is_some_and(|next| next.request.needs_current_data()));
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
                Some(returned) = in_flight.next() => {
                    let Returned { number, segments, result } = returned;
                    proposer.runs_alone = false;
                    self.completed(number, result);
                    let (waiting, now) = (self.queue.lock().len(), Instant::now());
                    linger.completed(segments, waiting, now - proposed_at, now);
                }
                () = self.arrived.notified(), if may_propose => {}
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
    ) -> Result<(), ProposeError> {
        let fence = EntryReader::new(&payload).ok().and_then(|entry| entry.fence());
        let restores = self.restores.load(Ordering::SeqCst);
        let mut should_give_up = self.give_up_check(batch, group);
        let leader = group.clone();
        let mut proposing = Box::pin(async move { leader.propose(payload).await });
        let Some(proposed) = wait(&mut proposing, &mut should_give_up).await else {
            self.abandoned.fetch_add(1, Ordering::Relaxed);
            let batcher = self.clone();
            tokio::spawn(async move {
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
    /// The batch in flight holds a watched EXEC or scripts: nothing may follow it yet.
    runs_alone: bool,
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
    ) -> Option<impl Future<Output = Returned> + use<>> {
        let number = self.batcher.queue.lock().begin(self.batcher.slots.gate());
        let is_fenced =
            !self.batcher.slots.is_standalone() && self.group.level() >= receipts::LEVEL;
        let batch = Batch { number, fence: is_fenced.then(|| self.group.term()) };
        let Some(content) = self.content(batch, nothing_in_flight) else {
            self.batcher.completed(number, Ok(()));
            return None;
        };
        let (group, batcher) = (self.group.clone(), self.batcher.clone());
        Some(async move {
            let DraftedEntry { payload, segments, published } = match content {
                Opening::Entry(payload, segments) => {
                    DraftedEntry { payload: Some(payload), segments, published: Vec::new() }
                }
                Opening::Scripts(scripts) => batcher.draft(batch, scripts, &group).await,
            };
            let Some(payload) = payload else {
                return Returned { number, segments, result: Ok(()) };
            };
            let result = batcher.propose(number, payload, &group).await;
            batcher.publish(&published, &result);
            Returned { number, segments, result }
        })
    }

    fn now_ms(&self) -> u64 {
        shard_ms(&self.group, &self.batcher.keyspace)
    }

    /// Takes the segments that a batch begins with; `None`: there is nothing to propose.
    fn content(&mut self, batch: Batch, nothing_in_flight: bool) -> Option<Opening> {
        if nothing_in_flight && self.batcher.queue.lock().has_scripts() {
            let scripts = self.batcher.take_segments(batch, Selection::Scripts);
            if !scripts.is_empty() {
                self.runs_alone = true;
                return Some(self.precede_scripts(batch, scripts));
            }
        }
        let selection = if nothing_in_flight { Selection::Plain } else { Selection::Pipelined };
        let segments = self.batcher.take_segments(batch, selection);
        self.runs_alone |= segments.iter().any(|segment| segment.request.needs_current_data());
        let preamble = if self.group.leads() { Preamble::WithRoomFor(0) } else { Preamble::None };
        let count = segments.len();
        let payload =
            self.batcher.close(batch, Contents::of_plain(segments), self.now_ms(), preamble)?;
        Some(Opening::Entry(payload, count))
    }

    /// Encodes the entry that has to precede scripts, if there is one; the scripts wait meanwhile. Evictions,
    /// served waiters and setting the time back change the data that scripts see. In the same entry they would
    /// invalidate the scripts' effects, each time anew.
    fn precede_scripts(&mut self, batch: Batch, scripts: Vec<Box<Segment>>) -> Opening {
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
            return Opening::Scripts(scripts);
        };
        self.before_scripts += 1;
        self.batcher.queue.lock().put_back(scripts);
        Opening::Entry(before, 0)
    }
}
