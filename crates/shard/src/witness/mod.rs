//! Keeps the replies to requests from nodes of other shards, which cannot look into this log if the leader fails before
//! it answers (decision 0032). Also to those from this shard's followers, which may get a snapshot instead of the log.
//! Checkpoints and snapshots have them too (`saved`).
//!
//! A sender has at most one request in each of its *lanes*, so a replica keeps only the last request of each. It
//! keeps long replies only until the sender has them: they may be all that is left of a popped element.
//!
//! Invariant: a request is said never to have run only if this process has applied every entry that could have run it,
//! and has forgotten nothing of them.

mod saved;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyspace::entry::RequestId;
use parking_lot::Mutex;
use prost::Message;
use proto::forward::testimony::Finding;
use proto::forward::{Inquiry, Testimony};

pub(crate) use self::saved::{INHERITANCE_BYTE, PinnedReplies, WITNESS_UNIT, inheritance};
use crate::long_commands::copying;
use crate::receipts::Verdict;
use crate::request::{Outcome, Receipt, Replies, Request, Response, Seen, Segment};

/// The reads and known replies of a request that go into the log with it. With more, it has no lane.
pub(crate) const OUTLINE_BYTES_MAX: usize = 16 * 1024;

/// The sender releases longer replies when it has them. Shorter ones stay until their lane is used again.
pub const UNRELEASED_BYTES_MAX: usize = 1024;

/// Kept replies, however much memory there is. The outcomes of further requests are unknown if their leader fails.
const BYTES_MAX: usize = 768 << 20;

/// Beyond their limit, replies are dropped until this share of it is free, since that goes through all lanes.
const FREED_ONE_IN: usize = 8;

/// Long replies that are at least so many periods old are dropped first.
const STALE_AGE_MIN: u16 = 2;

/// A sender that has stopped releases nothing. So beyond this many bytes, long replies are kept for only so many
/// periods, which is longer than any election.
const LASTING_BYTES_MAX: usize = 16 << 20;
const AGE_MAX: u16 = 10;
const PERIOD: Duration = Duration::from_secs(60);

/// Lanes of all senders, those that have stopped included. Beyond this the old ones are forgotten, or else all.
const LANES_MAX: usize = 65_536;

/// A request in its lane.
#[derive(Clone, Copy)]
pub(crate) struct Subject {
    pub(crate) id: RequestId,
    pub(crate) lane: u32,
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Witness(Mutex<Memory>);

#[derive(Default)]
struct Memory {
    /// By the sender's process and lane.
    last: BTreeMap<(u64, u32), Executed>,
    bytes: usize,
    /// The process has no room for a longer reply.
    reply_bytes_max: Option<usize>,
    /// The limit of all kept replies together, which follows the spare memory.
    bytes_max: Option<usize>,
    /// The lane that last got a long reply.
    last_long: (u64, u32),
    /// Nothing is known of the entries up to this one.
    unseen_index: u64,
    /// No earlier than that entry's term; `None`: nothing is unseen.
    unseen_term: Option<u64>,
}

struct Executed {
    number: u64,
    /// With the ends of a transaction's replies; `None`: they are lost or released.
    replies: Option<(Bytes, Vec<u32>)>,
    /// In periods.
    age: u16,
}

impl Executed {
    fn new(subject: Subject, replies: Option<(Bytes, Vec<u32>)>) -> Executed {
        Executed { number: subject.id.number, replies, age: 0 }
    }

    fn bytes(&self) -> usize {
        self.replies.as_ref().map_or(0, |(replies, ends)| replies.len() + size_of_val(&ends[..]))
    }
}

/// The outline for a request's receipt; empty if it has no lane.
pub(crate) fn outline(request: &Request) -> Vec<u8> {
    request.receipt.and_then(|receipt| receipt.lane).map_or_else(Vec::new, |_| request.outline())
}

impl Witness {
    /// Notes that the entry at `index` has executed a request. `response` is `None` if its replies are lost.
    pub(crate) fn note(&self, subject: Subject, response: Option<&Response>, index: u64) {
        let long = response.filter(|it| !it.out.is_in_one_buffer());
        let copied = long.map(|it| self.copy_of_long(&it.out, subject));
        let mut memory = self.0.lock();
        if memory.is_over(subject) {
            return;
        }
        if memory.last.len() >= LANES_MAX {
            memory.make_room(index);
        }
        let replies = response.filter(|it| memory.has_room_for(&it.out)).and_then(|it| {
            let bytes = copied.unwrap_or_else(|| Some(Bytes::copy_from_slice(it.out.start())));
            Some((bytes?, it.ends()))
        });
        if long.is_some() && replies.is_some() {
            memory.last_long = (subject.id.boot, subject.lane);
        }
        memory.keep(subject, Executed::new(subject, replies));
    }

    /// Equal long replies in a row share one copy, as those of the groups that one XADD serves. It is made without the
    /// lock, which Raft's thread takes to measure the process. `None`: they are not kept.
    #[cold]
    fn copy_of_long(&self, replies: &Replies, subject: Subject) -> Option<Bytes> {
        let memory = self.0.lock();
        (!memory.is_over(subject) && memory.has_room_for(replies)).then_some(())?;
        let earlier = memory.last.get(&memory.last_long).and_then(|last| last.replies.as_ref());
        let earlier = earlier.map(|(bytes, _)| bytes.clone());
        drop(memory);
        let equal = earlier.filter(|bytes| copying(replies.len(), || replies.equals(bytes)));
        Some(equal.unwrap_or_else(|| Box::<[u8]>::from(replies.joined()).into()))
    }

    /// The same on the leader, which has executed the request itself. Its answer may be lost, and all followers may
    /// restart before they are asked.
    #[inline]
    pub(crate) fn note_own(&self, Segment { request, response, .. }: &Segment, index: u64) {
        let Some(Receipt { id, lane: Some(lane), .. }) = request.receipt else { return };
        self.note(Subject { id, lane }, Some(response), index);
    }

    /// Keeps no longer replies from now on, and no more in all.
    pub(crate) fn set_limits(&self, reply_bytes_max: usize, bytes_max: usize) {
        let mut memory = self.0.lock();
        (memory.reply_bytes_max, memory.bytes_max) = (Some(reply_bytes_max), Some(bytes_max));
        memory.stay_within_limit();
    }

    /// Drops the replies to requests after which their sender will not ask. They may not be applied here yet.
    pub(crate) fn release(&self, receipts: impl IntoIterator<Item = Receipt>) {
        let mut memory = self.0.lock();
        for Receipt { id, lane, .. } in receipts {
            let Some(subject) = lane.map(|lane| Subject { id, lane }) else { continue };
            let last = memory.number_in_lane(subject);
            if last.map_or(memory.last.len() < LANES_MAX, |last| last <= id.number) {
                memory.keep(subject, Executed::new(subject, None));
            }
        }
    }

    /// The replies to a request, if they are kept.
    pub(crate) fn response(&self, id: RequestId, lane: u32) -> Option<Response> {
        let memory = self.0.lock();
        let last = memory.last.get(&(id.boot, lane)).filter(|last| last.number == id.number)?;
        let (replies, ends) = last.replies.clone()?;
        drop(memory);
        let mut response = Response::default();
        response.set_encoded(&replies, ends);
        Some(response)
    }

    /// The bytes of the kept replies.
    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// Drops the replies that nobody has released, for as long as the node lives.
    pub(crate) async fn run_aging(self: Arc<Witness>) {
        loop {
            tokio::time::sleep(PERIOD).await;
            self.0.lock().end_period();
        }
    }

    /// Called when a snapshot replaces the entries up to `index`; with `u64::MAX` before it does.
    pub(crate) fn missed_through(&self, index: u64) {
        self.0.lock().miss_through(index);
    }

    /// Called with the term of an entry after the unseen ones, which bounds theirs.
    pub(crate) fn sees_term(&self, term: u64) {
        let mut memory = self.0.lock();
        memory.unseen_term = memory.unseen_term.map(|unseen| unseen.min(term));
    }

    /// What became of a request, on a replica that had applied up to `index`, of `term`, before this call.
    pub(crate) fn testify(&self, inquiry: &Inquiry, (index, term): (u64, u64)) -> Testimony {
        let only = |finding: Finding| Testimony { finding: finding.into(), ..Testimony::default() };
        let Some(Receipt { id, term: fence, lane: Some(lane) }) =
            inquiry.receipt.map(Receipt::from)
        else {
            return only(Finding::Lost);
        };
        let memory = self.0.lock();
        if let Some(last) =
            memory.last.get(&(id.boot, lane)).filter(|last| last.number >= id.number)
        {
            return match last.replies.clone().filter(|_| last.number == id.number) {
                Some((replies, ends)) => Testimony { replies, ends, ..only(Finding::Executed) },
                None => only(Finding::Lost),
            };
        }
        let has_seen_all = memory.unseen_index <= inquiry.sent_after
            || memory.unseen_term.is_none_or(|unseen| unseen < fence);
        let is_too_late = term > fence || inquiry.last_possible.is_some_and(|last| index >= last);
        only(match (is_too_late, has_seen_all) {
            (false, _) => Finding::Pending,
            (true, true) => Finding::Never,
            (true, false) => Finding::Lost,
        })
    }
}

impl Memory {
    fn miss_through(&mut self, index: u64) {
        (self.unseen_index, self.unseen_term) = (index, Some(u64::MAX));
    }

    /// Forgets lanes while the entry at `index` is applied.
    fn make_room(&mut self, index: u64) {
        self.last.retain(|_, last| last.age <= AGE_MAX);
        if self.last.len() > LANES_MAX / 2 {
            self.last.clear();
        }
        self.bytes = self.last.values().map(Executed::bytes).sum();
        self.miss_through(index);
    }

    fn number_in_lane(&self, Subject { id, lane }: Subject) -> Option<u64> {
        self.last.get(&(id.boot, lane)).map(|last| last.number)
    }

    /// Whether the sender has released a request, or has given it up and used its lane again.
    fn is_over(&self, subject: Subject) -> bool {
        self.number_in_lane(subject) >= Some(subject.id.number)
    }

    fn has_room_for(&self, replies: &Replies) -> bool {
        self.reply_bytes_max.is_none_or(|max| replies.len() <= max)
    }

    /// Replaces the last request of a lane.
    fn keep(&mut self, subject: Subject, executed: Executed) {
        self.bytes += executed.bytes();
        let replaced = self.last.insert((subject.id.boot, subject.lane), executed);
        self.bytes -= replaced.map_or(0, |replaced| replaced.bytes());
        self.stay_within_limit();
    }

    /// Drops stale replies, and then the longest, so that as many as possible stay. Nobody releases those of a log that
    /// is applied again after a restart.
    fn stay_within_limit(&mut self) {
        let bytes_max = self.bytes_max.map_or(BYTES_MAX, |bytes| bytes.min(BYTES_MAX));
        if self.bytes <= bytes_max {
            return;
        }
        self.drop_long_replies(STALE_AGE_MIN);
        let mut all: Vec<&mut Executed> = self.last.values_mut().collect();
        all.sort_by_key(|last| last.bytes());
        while self.bytes > bytes_max - bytes_max / FREED_ONE_IN
            && let Some(longest) = all.pop()
        {
            self.bytes -= longest.bytes();
            longest.replies = None;
        }
    }

    fn end_period(&mut self) {
        self.last.values_mut().for_each(|last| last.age = last.age.saturating_add(1));
        if self.bytes > LASTING_BYTES_MAX {
            self.drop_long_replies(AGE_MAX + 1);
        }
    }

    fn drop_long_replies(&mut self, age_min: u16) {
        let all = self.last.values_mut();
        for last in all.filter(|last| last.age >= age_min && last.bytes() > UNRELEASED_BYTES_MAX) {
            self.bytes -= last.bytes();
            last.replies = None;
        }
    }
}

impl Verdict {
    /// What an encoded testimony says; `None`: it is too early to tell.
    pub fn of_testimony(encoded: &[u8]) -> Option<Verdict> {
        // The default, like a finding of a newer version, says that it is lost.
        let testimony = Testimony::decode(encoded).unwrap_or_default();
        Some(match testimony.finding() {
            Finding::Pending => return None,
            Finding::Lost => Verdict::Lost,
            Finding::Never => Verdict::Never,
            Finding::Executed => {
                // It is not known which entry has executed the request.
                let seen = Seen::Through(Reverse(0));
                let mut response = Response { outcome: Outcome::Done, seen, ..Response::default() };
                response.set_encoded(&testimony.replies, testimony.ends);
                Verdict::Executed(response)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: u64 = 5;
    const LONG: usize = LASTING_BYTES_MAX + 1;
    /// A replica that has applied an entry of the next term.
    const LATER: (u64, u64) = (100, TERM + 1);

    pub(super) fn subject(lane: u32, number: u64) -> Subject {
        Subject { id: RequestId { boot: 9, number }, lane }
    }

    pub(super) fn inquiry(lane: u32, number: u64) -> Inquiry {
        let receipt = Receipt { id: subject(lane, number).id, term: TERM, lane: Some(lane) };
        Inquiry { receipt: Some(receipt.into()), sent_after: 10, ..Inquiry::default() }
    }

    pub(super) fn replies(bytes: usize) -> Response {
        Response::done(bytes::BytesMut::from(&vec![b'x'; bytes][..]))
    }

    /// Of the first request in each of three lanes.
    pub(super) fn findings(witness: &Witness) -> [Finding; 3] {
        [0, 1, 2].map(|lane| witness.testify(&inquiry(lane, 1), LATER).finding())
    }

    #[test]
    fn long_replies_are_kept_until_they_are_released_even_if_that_comes_first() {
        let witness = Witness::default();
        let receipt = |lane, number| inquiry(lane, number).receipt.map(Receipt::from);
        witness.release(receipt(0, 1));
        (0..3).for_each(|lane| witness.note(subject(lane, 1), Some(&replies(LONG)), 11));
        assert_eq!(findings(&witness), [Finding::Lost, Finding::Executed, Finding::Executed]);
        witness.release([receipt(1, 0), receipt(2, 1)].into_iter().flatten());
        assert_eq!(findings(&witness), [Finding::Lost, Finding::Executed, Finding::Lost]);
        assert_eq!(witness.bytes(), LONG);
    }

    #[test]
    fn replies_that_nobody_releases_are_dropped_in_the_end_unless_they_are_few() {
        let witness = Witness::default();
        let pass = |periods| (0..periods).for_each(|_| witness.0.lock().end_period());
        witness.note(subject(0, 1), Some(&replies(UNRELEASED_BYTES_MAX)), 11);
        witness.note(subject(1, 1), Some(&replies(UNRELEASED_BYTES_MAX + 1)), 11);
        pass(100 * AGE_MAX);
        assert_eq!(findings(&witness), [Finding::Executed, Finding::Executed, Finding::Never]);
        witness.note(subject(2, 1), Some(&replies(LONG)), 12);
        pass(AGE_MAX);
        assert_eq!(findings(&witness), [Finding::Executed, Finding::Lost, Finding::Executed]);
        pass(1);
        assert_eq!(witness.bytes(), UNRELEASED_BYTES_MAX);
    }

    #[test]
    fn a_request_has_not_run_only_once_no_entry_can_run_it() {
        let witness = Witness::default();
        witness.note(subject(0, 1), Some(&replies(3)), 11);
        let finding = |inquiry, applied| witness.testify(&inquiry, applied).finding();
        assert_eq!(&witness.testify(&inquiry(0, 1), (11, TERM)).replies[..], b"xxx");
        assert_eq!(finding(inquiry(0, 2), (50, TERM)), Finding::Pending);
        assert_eq!(finding(inquiry(0, 2), LATER), Finding::Never);
        let revoked = Inquiry { last_possible: Some(50), ..inquiry(0, 2) };
        assert_eq!(finding(revoked.clone(), (49, TERM)), Finding::Pending);
        assert_eq!(finding(revoked, (50, TERM)), Finding::Never);
    }

    #[test]
    fn a_request_that_runs_after_it_was_given_up_does_not_hide_the_next_one() {
        let witness = Witness::default();
        witness.note(subject(0, 2), Some(&replies(2)), 11);
        witness.note(subject(0, 1), Some(&replies(1)), 12);
        assert_eq!(&witness.testify(&inquiry(0, 2), LATER).replies[..], b"xx");
    }

    #[test]
    fn entries_in_a_snapshot_may_have_run_a_request() {
        for (last, next_term, finding) in
            [(10, TERM, Finding::Never), (11, TERM, Finding::Lost), (11, TERM - 1, Finding::Never)]
        {
            let witness = Witness::default();
            witness.missed_through(last);
            witness.sees_term(next_term);
            witness.sees_term(TERM + 1);
            assert_eq!(witness.testify(&inquiry(0, 1), LATER).finding(), finding);
        }
    }

    #[test]
    fn the_lanes_of_senders_that_have_stopped_are_forgotten_first() {
        let witness = Witness::default();
        (2..=LANES_MAX as u32)
            .for_each(|lane| witness.note(subject(lane, 1), Some(&replies(1)), 11));
        (0..=AGE_MAX).for_each(|_| witness.0.lock().end_period());
        (0..2).for_each(|lane| witness.note(subject(lane, 1), Some(&replies(3)), 12));
        assert_eq!(findings(&witness), [Finding::Executed, Finding::Executed, Finding::Lost]);
        assert_eq!(witness.bytes(), 6);
    }

    #[test]
    fn only_equal_long_replies_share_their_memory() {
        let witness = Witness::default();
        let kept = [(0, b'x'), (1, b'x'), (2, b'y')].map(|(lane, last)| {
            let mut response = Response::default();
            response.out.push(vec![b'x'; LONG].into());
            response.out.extend_from_slice(&[last]);
            witness.note(subject(lane, 1), Some(&response), 11);
            witness.testify(&inquiry(lane, 1), LATER).replies
        });
        assert_eq!((kept[0].as_ptr(), kept[2].last()), (kept[1].as_ptr(), Some(&b'y')));
    }

    #[test]
    fn the_longest_replies_give_way_when_the_process_needs_their_memory() {
        let witness = Witness::default();
        for (lane, bytes) in [(0, 2_000), (1, 90_000), (2, 50_000)] {
            witness.note(subject(lane, 1), Some(&replies(bytes)), 11);
        }
        witness.set_limits(LONG, 100_000);
        assert_eq!(findings(&witness), [Finding::Executed, Finding::Lost, Finding::Executed]);
    }

    #[test]
    fn what_is_forgotten_for_lack_of_room_is_lost_rather_than_not_executed() {
        let witness = Witness::default();
        witness.set_limits(LONG, LONG + LONG / 2);
        let keep = |lane| witness.note(subject(lane, 1), Some(&replies(LONG)), 11);
        (0..2).for_each(keep);
        assert_eq!(findings(&witness), [Finding::Executed, Finding::Lost, Finding::Never]);
        (0..2).for_each(|_| witness.0.lock().end_period());
        keep(2);
        assert_eq!(findings(&witness), [Finding::Lost, Finding::Lost, Finding::Executed]);
        (3..=LANES_MAX as u32).for_each(|lane| witness.note(subject(lane, 1), None, 12));
        assert_eq!(witness.0.lock().last.len(), 1);
        assert_eq!(witness.testify(&inquiry(2, 1), LATER).finding(), Finding::Lost);
    }
}
