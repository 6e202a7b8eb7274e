//! Runs segments with scripts before their entry exists. The entry contains the scripts' effects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyspace::Clock;
use keyspace::entry::EntriesInFlight;
use keyspace::script::Published;
use raft::{Group, PAYLOAD_BYTES_MAX};
use tokio::time::Instant;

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

/// Plain writes follow effects up to this size. With more, the entry could be too large, and they would be refused
/// with it.
const FOLLOWED_BYTES_MAX: usize = PAYLOAD_BYTES_MAX / 2;

/// An entry has the time at which its first script began. A command that arrives more than this later goes into another
/// entry, or its keys would expire that much too early.
const TIME_LAG_MAX: Duration = Duration::from_millis(2);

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
        let (count, earlier) = (scripts.len(), self.queue.lock().len_without_scripts());
        let Some((drafted, now_ms)) = self.run_on_draft(batch, scripts, &before, term, group).await
        else {
            return DraftedEntry { payload: None, segments: count };
        };
        let effects_bytes = drafted.as_ref().map_or(0, |drafted| drafted.effects.bytes());
        let is_fresh = drafted.is_none() || begun_at.elapsed() <= TIME_LAG_MAX;
        let selection = Selection::AfterScripts(if is_fresh { usize::MAX } else { earlier });
        // After a stall or in another term, the proposer first has to confirm this leader.
        let is_confirmed = stall_epoch.is_some() && self.quorum.stall_epoch() == stall_epoch;
        let plain =
            match is_confirmed && group.term() == term && effects_bytes <= FOLLOWED_BYTES_MAX {
                true => self.take_segments(batch, selection, Some(&before)),
                false => Vec::new(),
            };
        let segments = count + plain.len();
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
        batch: Batch,
        segments: Vec<Box<Segment>>,
        before: &EntriesInFlight,
        term: u64,
        group: &Group,
    ) -> Option<(Option<Contents>, u64)> {
        // Scripts need the same guarantee as reads: this node led when they were sent, or later.
        let by_lease = self.settings.read_consistency() == ReadConsistency::Lease;
        let leads = (by_lease && group.lease_valid()) || self.quorum.confirm(group).await.is_ok();
        let Some(scripts) = self.scripts.get().filter(|_| leads) else {
            deliver(segments, Outcome::NotLeader);
            return None;
        };
        // An entry that set the time back would change the data that the scripts saw.
        let now_ms =
            shard_ms(group, &self.keyspace).max(self.keyspace.last_now_ms()).max(before.now_ms());
        let clock = Clock { now_ms, seed: seed(self.boot, batch.number) };
        let job = Job { segments, clock, term, batch: batch.number, before: before.clone() };
        let drafted = self.wait_for_scripts(scripts.run(job), group).await?;
        let Drafted { segments, killed, interrupted, deferred, effects, published } = drafted;
        if !deferred.is_empty() {
            self.drain();
        }
        self.queue.lock().put_back(deferred);
        interrupted.into_iter().for_each(Segment::deliver);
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
            scripts.overtake();
            // Restart the timer for each script: many short ones do not make the node busy.
            if started != scripts.started() {
                (started, since) = (scripts.started(), Instant::now());
            }
            let threshold = self.settings.busy_reply_threshold();
            if !threshold.is_zero() && since.elapsed() >= threshold {
                let (busy, mut deliveries) = (self.keyspace.busy_error(), Deliveries::default());
                self.queue.lock().refuse(&busy, &self.metrics.errors, &mut deliveries);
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
