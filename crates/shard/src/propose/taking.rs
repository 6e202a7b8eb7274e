//! Chooses the waiting segments for a batch.
//!
//! Invariant: no segment starves. Scripts overtake plain writes only within the segments that fit into one batch, and
//! those writes then follow in the same entry. Those that wait for a large write are the first of the next batch.

use std::time::Duration;

use keyspace::Shortage;
use keyspace::entry::EntriesInFlight;
use raft::{Group, uptime};

use super::pace::Pace;
use super::queue::Queue;
use super::revoked::Revoked;
use super::{Batch, Parts, across};
use crate::request::Deliveries;
use crate::request::{BeyondMemory, Measured, Outcome, Request, Segment};

/// From this size on, a segment has to fit the disk. For many smaller ones at once, the disk's margin suffices.
const MEASURED_BYTES_MIN: usize = 1 << 20;

/// Many requests may return what a write of this size stores. They wait for the next batch, and are measured again.
const LARGE_BYTES_MIN: usize = 256 << 10;

/// Which segments to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// Those with scripts, among the first that fit into a batch.
    Scripts,
    /// Those without scripts that fit, to follow the effects of scripts: at most so many.
    AfterScripts(usize),
    /// Those without scripts that fit, but at least one.
    Plain,
}

/// What decides whether a segment may be in a batch.
pub(super) struct Taking<'a> {
    pub parts: &'a Parts,
    pub group: &'a Group,
    pub revoked: &'a Revoked,
    pub batch: Batch,
    /// A proposal that was given up may still change watched keys.
    pub has_abandoned: bool,
}

impl Taking<'_> {
    /// Takes waiting segments for a batch. Answers those that must not run any more. `before` are the entries
    /// in flight; `None`: there are some, but they are not known.
    pub(super) fn take(
        &self,
        queue: &mut Queue,
        pace: &mut Pace,
        selection: Selection,
        before: Option<&EntriesInFlight>,
    ) -> Vec<Box<Segment>> {
        let (mut taken, mut passed) = (Vec::new(), Vec::new());
        let (mut bytes, mut commands) = (0, 0);
        let bytes_max = self.parts.settings.batch_bytes_max();
        let commands_max = self.parts.settings.batch_commands_max();
        let mut deliveries = Deliveries::default();
        let (now, mut has_large) = (uptime(), false);
        while let Some(next) = queue.front() {
            if selection == Selection::AfterScripts(taken.len()) {
                break;
            }
            if has_to_wait(&next.request, before) {
                pace.drain();
                break;
            }
            if has_large && next.request.is_measured() && next.staged.is_none() {
                passed.extend(queue.pass());
                continue;
            }
            let is_wanted = next.request.scripts().is_some() == (selection == Selection::Scripts);
            if is_wanted || selection == Selection::Scripts {
                let is_first = commands == 0 && !matches!(selection, Selection::AfterScripts(_));
                bytes += next.request.writes.bytes();
                commands += next.request.writes.records();
                if (bytes > bytes_max || commands > commands_max) && !is_first {
                    break;
                }
            }
            if !is_wanted {
                passed.extend(queue.pass());
                continue;
            }
            let (own_bytes, own_commands) =
                (next.request.writes.bytes(), next.request.writes.records());
            let before = taken.len();
            if let Some(mut segment) =
                queue.take(self.batch.number, self.parts.slots.gate(), &mut deliveries)
            {
                let has_grown = |it: &mut Segment| queue.follows_large && self.has_grown(it);
                match self.ends_unexecuted(&mut segment, now) || has_grown(&mut segment) {
                    true => deliveries.deliver(segment),
                    false => taken.push(segment),
                }
            }
            if taken.len() == before {
                (bytes, commands) = (bytes - own_bytes, commands - own_commands);
            } else {
                has_large |= own_bytes >= LARGE_BYTES_MIN;
            }
        }
        queue.put_back(passed);
        let is_settled = queue.len() == 0 && queue.batches_in_flight() == 1;
        queue.follows_large = has_large || (queue.follows_large && !is_settled);
        deliveries.flush();
        taken
    }

    /// Gives a segment its outcome if it must not run any more, and returns whether it did.
    fn ends_unexecuted(&self, segment: &mut Segment, now: Duration) -> bool {
        let ticket = segment.request.blocking().map(|blocking| &blocking.ticket);
        // Its client may have sent the command again elsewhere.
        let has_left =
            segment.return_to.as_ref().is_some_and(|receiver| !receiver.is_connected(now))
                || ticket.is_some_and(|ticket| ticket.ending().is_some());
        // So may the node that forwarded it.
        let is_outdated = segment.request.receipt.is_some_and(|receipt| {
            Some(receipt.term) != self.batch.fence || self.revoked.contains(receipt)
        });
        if has_left || is_outdated {
            segment.response.outcome = Outcome::NotLeader;
            return true;
        }
        if let Some(obstacle) = across::obstacle(self.parts, &segment.request) {
            segment.response.outcome = obstacle;
            return true;
        }
        if segment.staged.is_none() && self.exceeds_disk(&segment.request) {
            segment.refuse(Outcome::Done, &Shortage::Disk.reply(), &self.parts.metrics.errors);
            return true;
        }
        if ticket.is_some() {
            // It may stay here for long. A transaction that follows waits for this batch.
            segment.claim = None;
        }
        let watch = segment.request.watch();
        let is_broken = watch.is_some_and(|watch| !watch.holds_before_entry(self.has_abandoned));
        if is_broken {
            segment.abort();
        }
        is_broken
    }

    /// Gives a segment back if its replies have become long since it was admitted, and returns whether it did.
    fn has_grown(&self, Segment { request, response, reply_bytes, .. }: &mut Segment) -> bool {
        let measured = request.measure(&self.parts.keyspace, response);
        let Measured::Fits(bytes) = measured else { return measured == Measured::Exceeds };
        let has_grown = bytes >= LARGE_BYTES_MIN && bytes / 2 > *reply_bytes;
        if has_grown {
            response.outcome = Outcome::NotLeader;
        }
        has_grown
    }

    /// Whether it only adds data, and more than there is room for. Many such requests may have been admitted at once.
    fn exceeds_disk(&self, request: &Request) -> bool {
        let bytes = request.writes.bytes();
        bytes >= MEASURED_BYTES_MIN
            && self.group.disk_room().entry_bytes_max.is_some_and(|most| bytes as u64 > most)
            && matches!(BeyondMemory::of(request, Shortage::Disk), BeyondMemory::All(_))
    }
}

/// Whether a request has to wait until the entries in flight have come back. A script finds out more when it runs.
fn has_to_wait(request: &Request, before: Option<&EntriesInFlight>) -> bool {
    match before {
        None => request.needs_current_data(),
        Some(before) => {
            !before.0.is_empty()
                && request.watch().is_some()
                && before.may_change_watched(&request.writes)
        }
    }
}
