//! The way into a replica for requests: [`Shard::execute`], and what their clients need before and during it.

use std::collections::BTreeSet;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use keyspace::across::Reach;
use keyspace::entry::RequestId;
use keyspace::{Args, Call, Keyspace, Lack, QuickSearch, Room};
use memory::{NoRoom, UNCOUNTED_BYTES_MAX};
use metrics::{Meter, Timed};
use proto::forward::{Inquiry, KeptReplies, Testimony};
use raft::ReadError;
use resp::{Protocol, Reply};
use settings::ReadConsistency;
use tokio::sync::oneshot;
use tokio::time::timeout;
use transaction::{IN_DOUBT_AFTER, Mode, Scope};

use crate::across::{Flaw, each_key};
use crate::large_writes::{LONG_REPLY_BYTES_MIN, WriteWindow};
use crate::propose::MOVED_BYTES_MIN;
use crate::reading::ReadResult;
use crate::receipts::Expectation;
use crate::request::{
    Admission, BlockedNote, Deliveries, Ending, Hangups, Measured, Outcome, Receipt, Replies,
    Request, Segment, SegmentReceiver, Ticket, UnknownCause,
};
use crate::shard::Shard;
use crate::slots::SlotState;
use crate::watch::{ExecWatch, WatchFlag, WatchedKey};
use crate::witness;

const TOO_LARGE: &str = "OOM the query needs more memory than a machine has beside its data: ask for fewer results or \
    fields, or give the machines more memory";

/// How often a script waits for the keys that it has met so far. After that it waits for the whole shard.
const KEY_CLAIMS_MAX: usize = 3;

/// A read that has waited for this long tries to pass the locks. Most are held for two commits.
const PASSING_AFTER: Duration = Duration::from_millis(20);

/// A read that a connection answers from this replica, without a request.
pub struct LocalRead<'a> {
    /// The command.
    pub call: Call<'a>,
    /// The time by which keys expire.
    pub now_ms: u64,
    /// The encoding of the reply.
    pub protocol: Protocol,
    /// It does not count as an access of its keys (CLIENT NO-TOUCH).
    pub is_untouched: bool,
    /// [`Request::needs_all_slots`]
    pub needs_all_slots: bool,
}

/// What became of such a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalAnswer {
    /// It has its reply.
    Done,
    /// It needs more time or memory, and so a request that [is local](Request::is_local).
    Long,
    /// It needs a request for the leader. Its slot moved meanwhile, so it may have missed data. Or a key has just
    /// expired, and all replicas have to agree on that before a client sees it. Or a transaction across shards has
    /// locked a key.
    NotHere,
}

/// Requests.
impl Shard {
    /// Executes a request as the leader, once. Returns it with its response; retries are the caller's.
    pub async fn execute(&self, sink: &impl ReplySink, mut segment: Box<Segment>) -> Box<Segment> {
        if segment.request.watch().is_some_and(ExecWatch::is_broken) {
            // It need not wait behind other requests, or for a quorum.
            segment.abort();
            return segment;
        }
        if segment.request.has_writes() {
            return self.write(sink, segment).await;
        }
        if self.read_barrier().await.is_err() {
            segment.response.outcome = Outcome::NotLeader;
            return segment;
        }
        let (glance, mut result) = (self.across.glance(), None);
        if !self.across.blocks(Mode::Read, || segment.request.reach().into()) {
            let read;
            (segment, read) = self.read(sink, segment).await;
            // A survey may see a part of a transaction that began after it.
            result = Some(read)
                .filter(|_| !self.across.has_granted_since(glance) || segment.request.is_survey());
        }
        if result.is_none() {
            (segment, result) = Box::pin(self.read_after_locks(sink, segment)).await;
        }
        let Some(result) = result else {
            self.give_up_waiting(&mut segment);
            return segment;
        };
        match result {
            ReadResult::Ended(outcome) => segment.response.outcome = outcome,
            ReadResult::NoRoom => self.refuse_for_memory(&mut segment),
            ReadResult::TooLarge => {
                segment.refuse(Outcome::Done, &Reply::error(TOO_LARGE), &self.metrics.errors);
            }
            ReadResult::Moved => segment.response.outcome = Outcome::Moved,
            ReadResult::Unsettled => return self.read_at_new_time(sink, segment).await,
            ReadResult::Malformed(why) => {
                tracing::warn!("refused malformed reads from another node: {why}");
                let error = Reply::error("ERR malformed forwarded command");
                segment.refuse(Outcome::Done, &error, &self.metrics.errors);
            }
        }
        segment
    }

    /// Executes a request that [is local](Request::is_local), unless it turns out to need the leader.
    pub async fn execute_local(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        let (glance, mut result) = (self.across.glance(), ReadResult::Moved);
        if !self.across.blocks(Mode::Read, || segment.request.reach().into()) {
            (segment, result) = self.read(sink, segment).await;
        }
        match result {
            ReadResult::Ended(outcome)
                if !self.across.has_granted_since(glance) && !self.is_restoring() =>
            {
                segment.response.outcome = outcome;
            }
            ReadResult::NoRoom => self.refuse_for_memory(&mut segment),
            _ => {
                segment.response.clear_replies();
                segment.request.is_local = false;
            }
        }
        segment
    }

    async fn read(
        &self,
        sink: &impl ReplySink,
        segment: Box<Segment>,
    ) -> (Box<Segment>, ReadResult) {
        self.reader.read(segment, self.now_ms(), || sink.has_hung_up()).await
    }

    /// Ends a request that cannot get its memory. The other commands of a pipeline may need less.
    pub fn refuse_for_memory(&self, segment: &mut Segment) {
        if segment.request.may_divide && segment.request.records() > 1 {
            segment.response.clear_replies();
            (segment.response.outcome, segment.response.wanted_bytes) = (Outcome::TooLong(1), 1);
        } else {
            segment.refuse(Outcome::Done, &Reply::error(NoRoom::TEXT), &self.metrics.errors);
        }
    }

    /// Reads while transactions across shards are kept away from the keys; `None`: they stay locked. A survey would
    /// have to stop all of them, so it only waits for those that may have been answered.
    async fn read_after_locks(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
    ) -> (Box<Segment>, Option<ReadResult>) {
        segment.response.clear_replies();
        let mut claim = None;
        let may_read = if segment.request.is_survey() {
            Flaw::SearchPastPrepared.is_planted()
                || matches!(
                    timeout(self.group.timeout(IN_DOUBT_AFTER), self.until_prepared_finish()).await,
                    Ok(Ok(()))
                )
        } else {
            let mut waiting =
                std::pin::pin!(self.wait_for_locks(Mode::Read, segment.request.reach().into()));
            claim = match timeout(self.group.timeout(PASSING_AFTER), &mut waiting).await {
                Ok(claim) => claim,
                Err(_) => match self.read_past_sessions(sink, segment).await {
                    (passed, Some(result)) => return (passed, Some(result)),
                    (returned, None) => {
                        segment = returned;
                        waiting.await
                    }
                },
            };
            claim.is_some()
        };
        if !may_read {
            return (segment, None);
        }
        let (segment, result) = self.read(sink, segment).await;
        drop(claim);
        (segment, Some(result))
    }

    /// Reads keys that batches have locked, if none of them has ended its commands: the read then comes before all of
    /// them. `None`: it has to wait after all. So it does for what has expired, which an earlier batch may still see.
    async fn read_past_sessions(
        &self,
        sink: &impl ReplySink,
        segment: Box<Segment>,
    ) -> (Box<Segment>, Option<ReadResult>) {
        let sessions = || self.across.look(|state| state.participant.uncommitted_sessions());
        let (glance, before, reach) = (self.across.glance(), sessions(), segment.request.reach());
        if before.is_none() || reach.is_all || reach.has_patterns || self.busy_error().is_some() {
            return (segment, None);
        }
        let (mut segment, result) = self.read(sink, segment).await;
        let (now_ms, mut has_expired) = (self.now_ms(), false);
        each_key(segment.request.reads.raw(), &mut |db, key| {
            has_expired |= self.keyspace.is_partly_over(db, key, now_ms)
        });
        if has_expired || sessions() != before || self.across.has_granted_since(glance) {
            segment.response.clear_replies();
            return (segment, None);
        }
        (segment, Some(result))
    }

    async fn write(&self, sink: &impl ReplySink, segment: Box<Segment>) -> Box<Segment> {
        let segment = self.write_once(sink, segment).await;
        match segment.response.outcome {
            Outcome::Locked => Box::pin(self.write_after_locks(sink, segment)).await,
            _ => segment,
        }
    }

    async fn write_after_locks(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        let mut reach = segment.request.reach();
        for attempt in 0..=KEY_CLAIMS_MAX {
            reach.add(&segment.met.take().unwrap_or_default());
            let scope = if attempt < KEY_CLAIMS_MAX { reach.clone().into() } else { Scope::All };
            let Some(claim) = self.wait_for_keys(&segment.request, Mode::Write, scope).await else {
                self.give_up_waiting(&mut segment);
                break;
            };
            segment.claim = Some(Box::new(claim));
            segment = self.write_once(sink, segment).await;
            segment.claim = None;
            if segment.response.outcome != Outcome::Locked {
                break;
            }
        }
        segment
    }

    #[inline]
    async fn write_once(&self, sink: &impl ReplySink, mut segment: Box<Segment>) -> Box<Segment> {
        debug_assert!(!segment.response.outcome.may_have_run(), "a write is proposed once");
        let mut measured = segment.request.measure(&self.keyspace, &mut segment.response);
        if measured == Measured::Unknown {
            (segment, measured) = Box::pin(self.rehearse(|| sink.has_hung_up(), segment)).await;
        }
        let Measured::Fits(reply_bytes) = measured else { return segment };
        segment.reply_bytes = reply_bytes;
        let is_large =
            WriteWindow::concerns(&segment.request) || reply_bytes >= LONG_REPLY_BYTES_MIN;
        if is_large && !Box::pin(self.admit_large(|| sink.has_hung_up(), &mut segment)).await {
            (segment.staged, segment.place, segment.response.held) = (None, None, None);
            return segment;
        }
        let (return_to, finished) = sink.promise();
        segment.return_to = Some(return_to);
        sink.submit(self, segment);
        let mut segment = finished.await.unwrap_or_else(lost_segment);
        (segment.staged, segment.place) = (None, None);
        if let Some(held) = &mut segment.response.held {
            held.resize(held.bytes().min(segment.response.out.len()));
        }
        segment
    }

    /// Runs reads after an entry that gives every replica the leader's time.
    async fn read_at_new_time(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        // The added record must not count for the pieces of a pipeline.
        if segment.request.measure(&self.keyspace, &mut segment.response) == Measured::Exceeds {
            return segment;
        }
        let may_divide = std::mem::take(&mut segment.request.may_divide);
        segment.request.advance_time();
        let mut segment = self.write(sink, segment).await;
        segment.request.may_divide = may_divide;
        if segment.response.outcome != Outcome::Done && !segment.request.is_empty() {
            segment.request.undo_advance_time();
            if matches!(segment.response.outcome, Outcome::Unknown(_)) {
                // It only read, so it is safe to send it again.
                segment.response.outcome = Outcome::NotLeader;
            }
        }
        segment
    }

    /// Queues segments with writes for the next batch, for a [`ReplySink`].
    pub fn submit(&self, segments: impl IntoIterator<Item = Box<Segment>>) {
        self.batcher.submit(segments);
    }

    /// Waits until reads of the keyspace are linearizable. Fails if no quorum answers.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        if self.has_read_lease() {
            Ok(())
        } else {
            self.batcher.quorum().allow_reads(&self.group).await
        }
    }

    /// Whether reads of the keyspace are linearizable without asking a quorum.
    #[inline]
    pub fn has_read_lease(&self) -> bool {
        self.settings.read_consistency() == ReadConsistency::Lease && self.group.lease_valid()
    }

    /// Waits until a quorum has confirmed that this node leads, and everything committed by then is applied here.
    pub async fn confirm_leadership(&self) -> Result<(), ReadError> {
        self.batcher.quorum().confirm(&self.group).await
    }

    /// Appends the reply of a read whose slots were served at `admission`, which is then brought up to date. The
    /// caller has checked that this replica may answer.
    #[inline]
    pub fn read_now(
        &self,
        read: &LocalRead<'_>,
        admission: &mut Admission,
        out: &mut Replies,
        meter: &mut Meter,
    ) -> LocalAnswer {
        let glance = self.across.glance();
        if glance.any() && self.is_locked(read.call.args) {
            return LocalAnswer::NotHere;
        }
        let (before, calls) = (out.len(), std::slice::from_ref(&read.call));
        let (mut timed, mut has_room) = (Timed::begin(meter, calls), true);
        let mut put = |reply: Reply<'_>| {
            let size = reply.size();
            has_room = size.bytes() <= UNCOUNTED_BYTES_MAX
                || size.bytes() <= self.memory.free_room_bytes()
                || (size.copied_bytes <= keyspace::QUICK_BYTES && !self.memory.is_tight());
            if !has_room {
                return keyspace::take_back_hit();
            }
            out.put(&reply, read.protocol, &self.memory);
            timed.answered(&reply, out.len() - before);
        };
        let mut run = || self.keyspace.read_within(calls, read.now_ms, &Room::QUICK, &mut put);
        let result: Result<bool, Lack> = match read.is_untouched {
            false => run(),
            true => self.keyspace.without_touching(&read.call, (read.now_ms, &Room::QUICK), run),
        };
        let (Ok(is_settled), true) = (result, has_room) else {
            timed.take_back();
            return LocalAnswer::Long;
        };
        let is_settled = is_settled && !self.across.has_granted_since(glance);
        let since = std::mem::replace(admission, self.gate().admission());
        let has_kept_slots = since == *admission
            || (!read.needs_all_slots
                && self.gate().has_served(read.call.command, read.call.args, since));
        if has_kept_slots && is_settled {
            return LocalAnswer::Done;
        }
        out.truncate(before);
        LocalAnswer::NotHere
    }

    /// Whether [`Shard::search_now`] may answer: this shard has all slots, and no transaction holds a key.
    pub fn may_search(&self) -> bool {
        self.gate().state_of_all(None) == SlotState::Served && !self.across.glance().any()
    }

    /// Answers a search from this replica, if that is quick. The caller has checked that this replica may answer.
    pub fn search_now(&self, search: &QuickSearch<'_>) -> Option<Reply<'static>> {
        let admission = self.gate().admission();
        let reply = self.may_search().then(|| self.keyspace.search_quickly(search))?;
        reply.filter(|_| self.gate().admission() == admission && !self.is_restoring())
    }

    /// Whether a transaction across shards keeps this read away from a key.
    #[cold]
    fn is_locked(&self, args: Args<'_>) -> bool {
        let mut reach = Reach::default();
        reach.add_command(args);
        self.across.blocks(Mode::Read, || reach.into())
    }
}

/// Watches.
impl Shard {
    /// Sets `flag` when one of these keys changes in this replica. Returns the last entry that had ended before.
    pub fn watch(&self, keys: &[WatchedKey], flag: &Arc<WatchFlag>) -> u64 {
        let since = self.watches.history.last();
        keys.iter().for_each(|(db, key)| self.watches.add(*db, key, flag));
        since
    }

    /// Ends that, and sets the flag: an EXEC that nobody waits for any more may still use it.
    pub fn unwatch(&self, keys: &[WatchedKey], flag: &Arc<WatchFlag>) {
        self.watches.remove(flag, keys);
    }

    /// A request that deletes those of the keys that have expired; `None`: none has. It has to run before they are
    /// watched: afterwards it would break the watch, though the client sees no change.
    /// A key whose slot is being written for long counts as expired, unless the caller `has_waited` for that before.
    pub fn deletion_of_expired(
        &self,
        keys: &[WatchedKey],
        has_waited: bool,
    ) -> Option<Box<Segment>> {
        deletion_of_expired(&self.keyspace, keys, self.now_ms(), has_waited)
    }
}

/// Blocking commands.
impl Shard {
    /// A ticket for a command that may block. `note` is sent when it blocks here, for a client of another node.
    pub fn ticket(&self, note: Option<oneshot::Sender<BlockedNote>>) -> Arc<Ticket> {
        self.blocked.ticket(note)
    }

    /// Ends a wait: at once if the command is blocked here, else when it would block.
    pub fn end_wait(&self, ticket: &Ticket, ending: Ending) {
        self.blocked.end(ticket, ending);
    }

    /// Lets a command run, but not block. Returns whether it is blocked already, so that its wait has to end.
    pub fn forbid_blocking(&self, ticket: &Ticket) -> bool {
        self.blocked.forbid_blocking(ticket)
    }

    /// Returns the commands with the tickets of these ids as not executed.
    pub fn return_blocked(&self, tickets: &BTreeSet<u64>) {
        let is_returned = |segment: &Segment| {
            segment.request.blocking().is_some_and(|blocking| tickets.contains(&blocking.ticket.id))
        };
        let mut deliveries = Deliveries::default();
        self.blocked.reroute_segments(is_returned, &mut deliveries);
        deliveries.flush();
    }

    /// No command blocks any more, since the node is stopping.
    pub fn stop_blocking(&self) {
        self.blocked.stop();
    }

    /// The replica was removed from the cluster. It never leads again, and its log may never tell what became of its
    /// entries.
    pub fn note_removal(&self) {
        self.group.abstain();
        self.batcher.is_removed.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// Whether [`Shard::stop_blocking`] was called.
    pub fn is_stopping(&self) -> bool {
        self.blocked.is_stopping()
    }

    /// Unix time in milliseconds when this node ceased to lead; `None`: it leads, or has never led.
    pub fn led_until_ms(&self) -> Option<u64> {
        self.blocked.led_until_ms()
    }
}

/// Requests that a follower forwards to this shard's leader.
impl Shard {
    /// On the follower: expects a request in the log, if that needs a receipt.
    pub fn expect(&self, request: &Request, lane: Option<u32>) -> Option<Expectation<'_>> {
        self.needs_receipt(request).then(|| self.receipts.expect(request, self.group.term(), lane))
    }

    /// Whether a snapshot would bring the replies to a request, if that had a lane.
    pub fn saves_replies_to(&self, request: &Request) -> bool {
        self.keyspace.level() >= base::level::HEALTH && self.may_have_lane(request)
    }

    /// An id for a request to another shard, if that needs a receipt and its outline fits into the log.
    pub fn id_for_witnesses(&self, request: &Request) -> Option<RequestId> {
        self.may_have_lane(request).then(|| self.receipts.next_id())
    }

    fn may_have_lane(&self, request: &Request) -> bool {
        self.needs_receipt(request)
            && (request.scripts().is_some()
                || request.outline_bytes() <= witness::OUTLINE_BYTES_MAX)
    }

    /// Not if it can simply be sent again. Large requests do without, since the leader would have to copy them to put
    /// a receipt before them.
    fn needs_receipt(&self, request: &Request) -> bool {
        !request.is_repeatable() && request.writes.bytes() < MOVED_BYTES_MIN
    }

    /// What became of a request from another shard. Drops the replies that its sender has released.
    pub fn testify(&self, inquiry: &Inquiry) -> Testimony {
        self.witness.release(inquiry.released.iter().copied().map(Receipt::from));
        self.witness.testify(inquiry, (self.group.applied(), self.group.applied_term()))
    }

    /// On the leader: logs the kept replies of a shard that is about to be removed. `false`: try again.
    pub async fn inherit(&self, kept: &[KeptReplies]) -> bool {
        // During an upgrade, no replies outlast their replicas.
        if self.group.level() < base::level::HEALTH {
            return true;
        }
        let proposed = self.group.propose(witness::inheritance(kept)).await;
        // A reply of that size was not kept either.
        matches!(proposed, Ok(()) | Err(raft::ProposeError::TooLarge))
    }

    /// The replies that are kept for such inquiries.
    pub fn kept_replies(&self) -> Vec<KeptReplies> {
        self.witness.pin().0
    }

    /// The bytes of the replies that are kept for such inquiries.
    pub fn witnessed_bytes(&self) -> usize {
        self.witness.bytes()
    }

    /// On the leader: makes sure that a request does not run any more. Returns whether it is certain now that no entry
    /// after those applied here executes it.
    pub async fn revoke(&self, receipt: Receipt) -> bool {
        self.batcher.revoke(receipt, &self.group).await
    }
}

pub(crate) fn deletion_of_expired(
    keyspace: &Keyspace,
    keys: &[WatchedKey],
    now_ms: u64,
    has_waited: bool,
) -> Option<Box<Segment>> {
    let mut request = Request::default();
    let may_be_over = |(db, key): &&WatchedKey| {
        keyspace.is_over_at_a_glance(*db, key, now_ms).unwrap_or(!has_waited)
    };
    for (db, key) in keys.iter().filter(may_be_over) {
        request.write(*db, &[b"ringfort.expire", key], true);
    }
    request.has_writes().then(|| Segment::of(request))
}

/// Stands in for a segment that was dropped, since the node is stopping.
pub fn lost_segment() -> Box<Segment> {
    let mut segment = Box::<Segment>::default();
    segment.response.outcome = Outcome::Unknown(UnknownCause::Leader);
    segment
}

/// Receives finished segments for one client.
pub trait ReplySink {
    /// The receiver to put into the segment, and a future for the finished segment. The future
    /// yields `None` if the segment was lost, since the node is stopping.
    fn promise(&self) -> (SegmentReceiver, impl Future<Output = Option<Box<Segment>>>);

    /// Sends a segment with writes on its way into the log.
    fn submit(&self, shard: &Shard, segment: Box<Segment>);

    /// Notes whether a command is in flight.
    fn set_in_flight(&self, _in_flight: bool) {}

    /// Whether the client disconnected while its command waited.
    fn has_hung_up(&self) -> impl Future<Output = bool>;
}

/// For a task on any runtime, which waits until it has the reply.
pub struct TaskReplySink;

impl ReplySink for TaskReplySink {
    #[expect(
        refining_impl_trait,
        reason = "users of this sink need to know that the future is Send"
    )]
    fn promise(&self) -> (SegmentReceiver, impl Future<Output = Option<Box<Segment>>> + Send) {
        let (sender, receiver) = oneshot::channel();
        (SegmentReceiver::Task(sender), async { receiver.await.ok() })
    }

    fn submit(&self, shard: &Shard, segment: Box<Segment>) {
        shard.submit([segment]);
    }

    #[expect(refining_impl_trait, reason = "as above")]
    fn has_hung_up(&self) -> Ready<bool> {
        ready(false)
    }
}

/// For a request that another node forwarded for its client.
pub struct RequestReplySink {
    /// Disconnected clients among the stream's requests.
    pub hangups: Arc<Hangups>,
    /// The request's id on the stream.
    pub id: u64,
}

impl ReplySink for RequestReplySink {
    #[expect(refining_impl_trait, reason = "as above")]
    fn promise(&self) -> (SegmentReceiver, impl Future<Output = Option<Box<Segment>>> + Send) {
        let (answer, receiver) = oneshot::channel();
        let return_to =
            SegmentReceiver::Request { answer, hangups: self.hangups.clone(), id: self.id };
        (return_to, async { receiver.await.ok() })
    }

    fn submit(&self, shard: &Shard, segment: Box<Segment>) {
        shard.submit([segment]);
    }

    #[expect(refining_impl_trait, reason = "as above")]
    fn has_hung_up(&self) -> Ready<bool> {
        ready(self.hangups.contains(self.id))
    }
}
