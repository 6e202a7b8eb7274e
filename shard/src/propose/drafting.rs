//! Runs segments with scripts before their entry exists. The entry contains the scripts' effects.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use keyspace::Clock;
use keyspace::entry::EntriesInFlight;
use keyspace::script::Published;
use raft::{Group, PAYLOAD_BYTES_MAX};
use resp::Reply;
use tokio::time::{Instant, timeout_at};

use super::taking::Selection;
use super::{Batch, Batcher, Contents, Preamble, seed};
use crate::clock::shard_ms;
use crate::request::Deliveries;
use crate::request::{Outcome, Segment};
use crate::scripts::{Drafted, Job, Scripts};
use settings::ReadConsistency;

/// Interval of the checks while scripts run: whether other clients wait for too long, and whether
/// this node still leads.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

const BUSY: Reply<'static> = Reply::error(
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
);

/// Plain writes follow effects up to this size. With more, the entry could be too large, and they would be refused
/// with it.
const FOLLOWED_BYTES_MAX: usize = PAYLOAD_BYTES_MAX / 2;

/// An entry has the time at which its first script began. A command that arrives more than this later goes into another
/// entry, or its keys would expire that much too early.
const TIME_LAG_MAX: Duration = Duration::from_millis(2);

/// A batch whose scripts run.
struct OpenDraft<'a> {
    batch: Batch,
    term: u64,
    before: EntriesInFlight,
    /// Whether it may take further segments.
    is_confirmed: &'a (dyn Fn() -> bool + Sync),
    /// Its segments with scripts.
    taken: usize,
}

/// What a batch that began with scripts proposes.
pub(super) struct DraftedEntry {
    /// `None`: all its segments are answered.
    pub(super) payload: Option<Bytes>,
    /// Number of its clients' segments.
    pub(super) segments: usize,
}

impl Batcher {
    /// Sets where scripts run. Until then, this node answers them as if it did not lead.
    pub(crate) fn run_scripts(&self, scripts: Scripts) {
        assert!(self.scripts.set(scripts).is_ok(), "a node has one script thread");
    }

    /// Where scripts run; `None`: the node is still starting.
    pub(crate) fn scripts(&self) -> Option<&Scripts> {
        self.scripts.get()
    }

    /// Runs segments, and encodes an entry with their effects and with the plain writes that wait by then. Nothing
    /// else may be proposed meanwhile.
    pub(super) async fn draft(
        self: &Arc<Batcher>,
        batch: Batch,
        scripts: Vec<Box<Segment>>,
        before: EntriesInFlight,
        group: &Group,
    ) -> DraftedEntry {
        let (begun_at, stall_epoch, term) =
            (Instant::now(), self.quorum.stall_epoch(), group.term());
        // After a stall or in another term, the proposer first has to confirm this leader.
        let is_confirmed = || {
            stall_epoch.is_some()
                && self.quorum.stall_epoch() == stall_epoch
                && group.term() == term
        };
        let mut open =
            OpenDraft { batch, term, before, is_confirmed: &is_confirmed, taken: scripts.len() };
        let earlier = self.queue.lock().len_without_scripts();
        let ran = self.run_on_draft(&mut open, scripts, group).await;
        self.queue.lock().stop_lingering(Instant::now());
        let Some((drafted, now_ms)) = ran else {
            return DraftedEntry { payload: None, segments: open.taken };
        };
        let effects_bytes = drafted.as_ref().map_or(0, |drafted| drafted.effects.bytes());
        let is_fresh = drafted.is_none() || begun_at.elapsed() <= TIME_LAG_MAX;
        let selection = Selection::AfterScripts(if is_fresh { usize::MAX } else { earlier });
        let plain = match is_confirmed() && effects_bytes <= FOLLOWED_BYTES_MAX {
            true => self.take_segments(batch, selection, Some(&open.before)),
            false => Vec::new(),
        };
        let segments = open.taken + plain.len();
        let payload = match drafted {
            // A record before the effects would change the data that the scripts saw.
            Some(drafted) => {
                self.close(batch, Contents { plain, ..drafted }, now_ms, Preamble::None)
            }
            None => {
                let now_ms = shard_ms(group, &self.keyspace);
                self.close(batch, Contents::of_plain(plain), now_ms, Preamble::WithRoomFor(0))
            }
        };
        DraftedEntry { payload, segments }
    }

    /// Runs segments. Returns them with their effects if they need an entry, and
    /// their time. `None`: this node does not lead, and they were returned.
    async fn run_on_draft(
        &self,
        open: &mut OpenDraft<'_>,
        segments: Vec<Box<Segment>>,
        group: &Group,
    ) -> Option<(Option<Contents>, u64)> {
        // Scripts need the same guarantee as reads: this node led when they were sent, or later.
        let leads = self.has_lease(group) || self.quorum.confirm(group).await.is_ok();
        let Some(scripts) = self.scripts.get().filter(|_| leads) else {
            deliver(segments, Outcome::NotLeader);
            return None;
        };
        let OpenDraft { batch, term, ref before, .. } = *open;
        // An entry that set the time back would change the data that the scripts saw.
        let now_ms =
            shard_ms(group, &self.keyspace).max(self.keyspace.last_now_ms()).max(before.now_ms());
        let clock = Clock { now_ms, seed: seed(self.boot, batch.number) };
        let (sender, more) = mpsc::channel();
        let job = Job { segments, more, clock, term, batch: batch.number, before: before.clone() };
        let sender = self.can_gather(group).then_some(sender);
        let running = scripts.run(job);
        if let Some(sender) = sender {
            self.gather(open, sender, group).await;
        }
        let drafted = self.wait_for_scripts(running, group).await?;
        let Drafted { segments, killed, deferred, effects, published } = drafted;
        if !deferred.is_empty() {
            self.drain();
        }
        self.queue.lock().put_back(deferred);
        if !group.leads() {
            // The scripts were killed for that, or the proposal would fail. The new leader runs
            // them.
            deliver(segments.into_iter().chain(killed), Outcome::NotLeader);
            return None;
        }
        deliver(killed, Outcome::Done);
        // Without an entry, the node that forwarded a script would take it for not executed, and send it again.
        let needs_receipts = !published.is_empty()
            && segments.iter().any(|segment| segment.request.receipt.is_some());
        if effects.is_empty() && !needs_receipts {
            deliver(segments, Outcome::Done);
            scripts.publish(&published);
            return Some((None, clock.now_ms));
        }
        let contents = Contents { messages: published, ..Contents::of_scripts(&effects, segments) };
        Some((Some(contents), clock.now_ms))
    }

    /// Whether a draft may take further scripts while it runs.
    pub(super) fn can_gather(&self, group: &Group) -> bool {
        self.has_lease(group) && self.scripts.get().is_some_and(Scripts::runs_concurrently)
    }

    fn has_lease(&self, group: &Group) -> bool {
        self.settings.read_consistency() == ReadConsistency::Lease && group.lease_valid()
    }

    /// Passes scripts on to a running job for as long as its batch lingers. So most have run when the last one arrives.
    async fn gather(
        &self,
        open: &mut OpenDraft<'_>,
        job: mpsc::Sender<Vec<Box<Segment>>>,
        group: &Group,
    ) {
        let begun_at = Instant::now();
        let mut until = self.queue.lock().lingers(open.taken, true, begun_at);
        while let Some(deadline) = until {
            // Either way, the queue tells whether to go on.
            let _ = timeout_at(deadline, self.arrived.notified()).await;
            if begun_at.elapsed() > TIME_LAG_MAX || !(open.is_confirmed)() {
                // Notes whether the clients did not come.
                self.queue.lock().lingers(open.taken, false, Instant::now());
                return;
            }
            let scripts = self.take_segments(open.batch, Selection::Scripts, Some(&open.before));
            // Checked after they were taken, as for the first ones.
            if !self.has_lease(group) {
                return self.queue.lock().put_back(scripts);
            }
            open.taken += scripts.len();
            // If the thread has ended, the node is stopping.
            let _ = job.send(scripts);
            until = self.queue.lock().lingers(open.taken, true, Instant::now());
        }
    }

    /// Sends the messages of scripts whose effects were applied.
    pub(crate) fn publish(&self, published: &[Published]) {
        if let Some(scripts) = self.scripts.get() {
            scripts.publish(published);
        }
    }

    /// Waits for scripts. After `busy-reply-threshold`, the segments that wait behind them are
    /// answered with BUSY. Kills the scripts if this node stops leading.
    async fn wait_for_scripts(
        &self,
        mut drafted: tokio::sync::oneshot::Receiver<Drafted>,
        group: &Group,
    ) -> Option<Drafted> {
        let scripts = self.scripts.get().expect("scripts run only after this was set");
        let (mut started, mut since) = (scripts.started(), Instant::now());
        loop {
            tokio::select! {
                biased;
                // The channel is closed only when the node is stopping.
                ended = &mut drafted => return ended.ok(),
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
            // Restart the timer for each script: many short ones do not make the node busy.
            if started != scripts.started() {
                (started, since) = (scripts.started(), Instant::now());
            }
            let threshold = self.settings.busy_reply_threshold();
            if !threshold.is_zero() && since.elapsed() >= threshold {
                let mut deliveries = Deliveries::default();
                self.queue.lock().refuse(&BUSY, &self.metrics.errors, &mut deliveries);
                deliveries.flush();
            }
            if !group.leads() {
                scripts.kill();
            }
        }
    }
}

fn deliver(segments: impl IntoIterator<Item = Box<Segment>>, outcome: Outcome) {
    let mut deliveries = Deliveries::default();
    for mut segment in segments {
        segment.response.outcome = outcome;
        deliveries.deliver(segment);
    }
    deliveries.flush();
}
