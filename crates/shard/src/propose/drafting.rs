//! Runs segments with scripts before their entry exists. The entry contains the scripts' effects.

use std::time::Duration;

use keyspace::Clock;
use keyspace::entry::EntriesInFlight;
use raft::{Group, PAYLOAD_BYTES_MAX};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::inbox::Event;
use super::queue::Queue;
use super::taking::Selection;
use super::{Batch, Batcher, Contents, Parts, seed};
use crate::clock::shard_ms;
use crate::request::{Deliveries, Hangups, Outcome, Segment};
use crate::scripts::{Drafted, Job, Scripts};

/// Interval of the checks while scripts run: whether other clients wait for too long, and whether
/// this node still leads.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Plain writes follow effects up to this size. With more, the entry could be too large, and they would be refused
/// with it.
const FOLLOWED_BYTES_MAX: usize = PAYLOAD_BYTES_MAX / 2;

/// An entry has the time at which its first script began. A command that arrives more than this later goes into another
/// entry, or its keys would expire that much too early.
const TIME_LAG_MAX: Duration = Duration::from_millis(2);

/// A batch that begins with scripts.
pub(super) struct Draft {
    pub batch: Batch,
    /// The entries in flight, whose writes the scripts see.
    pub before: EntriesInFlight,
    /// Number of its segments with scripts.
    pub segments: usize,
    /// `false`: this node does not lead, and the segments were returned.
    pub has_run: bool,
    /// Those that need an entry, with their effects and their time. The others are answered.
    pub effects: Option<(Contents, u64)>,
    /// Those that have to wait for the entries in flight.
    pub deferred: Vec<Box<Segment>>,
    /// When it began, in which term and stall epoch (`quorum`), and how many plain writes waited then.
    begun_at: Instant,
    term: u64,
    stall_epoch: Option<u64>,
    earlier: usize,
}

impl Draft {
    pub(super) fn begin(
        batch: Batch,
        before: EntriesInFlight,
        queue: &Queue,
        batcher: &Batcher,
        group: &Group,
    ) -> Box<Draft> {
        Box::new(Draft {
            batch,
            before,
            segments: 0,
            has_run: false,
            effects: None,
            deferred: Vec::new(),
            begun_at: Instant::now(),
            term: group.term(),
            stall_epoch: batcher.quorum().stall_epoch(),
            earlier: queue.len_without_scripts(),
        })
    }

    /// The plain writes that may follow the effects in their entry.
    pub(super) fn followers(&self, batcher: &Batcher, group: &Group) -> Option<Selection> {
        let bytes = self.effects.as_ref().map(|(contents, _)| contents.effects.bytes());
        let is_fresh = bytes.is_none() || self.begun_at.elapsed() <= TIME_LAG_MAX;
        // After a stall or in another term, the proposer first has to confirm this leader.
        let is_confirmed = self.stall_epoch.is_some()
            && (self.stall_epoch, self.term) == (batcher.quorum().stall_epoch(), group.term());
        (self.has_run && is_confirmed && bytes.unwrap_or(0) <= FOLLOWED_BYTES_MAX)
            .then_some(Selection::AfterScripts(if is_fresh { usize::MAX } else { self.earlier }))
    }
}

/// Runs segments, and answers those that need no entry. Nothing else may be proposed meanwhile.
pub(super) async fn run(
    mut draft: Box<Draft>,
    segments: Vec<Box<Segment>>,
    batcher: &Batcher,
    group: &Group,
) -> Box<Draft> {
    let Parts { boot, keyspace, quorum, scripts, .. } = &*batcher.parts;
    draft.segments = segments.len();
    // Scripts need the same guarantee as reads: this node led when they were sent, or later.
    let leads = quorum.allow_reads(group).await.is_ok();
    let Some(scripts) = scripts.get().filter(|_| leads) else {
        deliver(segments, Outcome::NotLeader);
        return draft;
    };
    let (batch, before) = (draft.batch.number, draft.before.clone());
    // An entry that set the time back would change the data that the scripts saw.
    let now_ms = shard_ms(group, keyspace).max(keyspace.last_now_ms()).max(before.now_ms());
    let clock = Clock { now_ms, seed: seed(*boot, batch) };
    let running = scripts.run(Job { segments, clock, term: draft.term, batch, before });
    let drafted = wait(running, scripts, batcher, group).await;
    scripts.set_running_since(None);
    let Some(drafted) = drafted else { return draft };
    let Drafted { segments, killed, interrupted, deferred, effects, published } = drafted;
    draft.deferred = deferred;
    interrupted.into_iter().for_each(Segment::deliver);
    if !group.leads() {
        // The scripts were killed for that, or the proposal would fail. The new leader runs them.
        deliver(segments.into_iter().chain(killed), Outcome::NotLeader);
        return draft;
    }
    draft.has_run = true;
    deliver(killed, Outcome::Done);
    // Without an entry, the node that forwarded a script would take it for not executed, and send it again.
    let needs_receipts =
        !published.is_empty() && segments.iter().any(|segment| segment.request.receipt.is_some());
    if effects.is_empty() && !needs_receipts {
        deliver(segments, Outcome::Done);
        scripts.publish(&published);
    } else {
        let contents = Contents { messages: published, ..Contents::of_scripts(&effects, segments) };
        draft.effects = Some((contents, now_ms));
    }
    draft
}

/// Waits for scripts. After `busy-reply-threshold`, the segments that wait behind them are
/// answered with BUSY. Kills the scripts if this node stops leading, and a long one if its client has left.
async fn wait(
    mut running: oneshot::Receiver<Drafted>,
    scripts: &Scripts,
    batcher: &Batcher,
    group: &Group,
) -> Option<Drafted> {
    let (mut started, mut since) = (scripts.started(), Instant::now());
    loop {
        tokio::select! {
            biased;
            // The channel is closed only when the node is stopping.
            ended = &mut running => return ended.ok(),
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        scripts.overtake();
        // Restart the timer for each script: many short ones do not make the node busy.
        if started != scripts.started() {
            (started, since) = (scripts.started(), Instant::now());
        }
        scripts.set_running_since(Some(since));
        let threshold = batcher.parts.settings.busy_reply_threshold();
        if !threshold.is_zero() && since.elapsed() >= threshold {
            batcher.inbox.send(Event::Busy);
        }
        if !group.leads() {
            scripts.kill();
        } else if since.elapsed() >= Hangups::LONG_WAIT {
            scripts.kill_if_abandoned();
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
