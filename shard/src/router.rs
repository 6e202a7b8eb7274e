//! Sends each segment to the leader that can execute it, and retries where that is safe.
//!
//! Invariants: a segment that may have been executed is never sent again; an error that says "not
//! executed" is true. Retries end at a deadline. Time that the segment spent with a working leader
//! does not count.

mod forwarding;
mod in_doubt;
mod put_back;
mod reading;
mod split_segment;

use std::collections::VecDeque;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use keyspace::entry::Record;
use keyspace::slot::slot_of;
use resp::Reply;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use self::put_back::put_back;
use self::split_segment::Piece;
use crate::base::hangups::Hangups;
use crate::batch::Batcher;
use crate::blocked::{Ending, UNBLOCKED};
use crate::delivery::SegmentReceiver;
use crate::local_clients::RequestGrouping;
use crate::local_shard::LocalShard;
use crate::segment::{Outcome, Segment, UnknownCause};
use crate::watch::Watch;

/// Retry interval while no leader is known. A change of leadership ends it early.
pub const LEADER_POLL: Duration = Duration::from_millis(20);

/// Retry interval while a slot's old and new owner do not yet agree on who owns it.
const MOVED_POLL: Duration = Duration::from_millis(2);

/// The most that one attempt counts against the deadline. An attempt without a working leader takes
/// at most this long: the link cannot be opened, or the leader has no quorum. A longer one had a
/// working leader.
const LEADER_SEARCH_MAX: Duration = Duration::from_millis(600);

/// A slot takes milliseconds to move, and longer only if one of the two shards has no leader. Up to
/// this limit, waiting for the move does not count against the deadline.
const MOVING_MAX: Duration = Duration::from_secs(4);

/// Renewals of one EXEC's watch. Each follows another change of leader or another broken stream.
const RENEWALS_MAX: usize = 8;

/// Reply when nothing was executed because the shard has no leader.
pub const NO_LEADER: &str = "CLUSTERDOWN The shard has no leader: the command was not executed";

/// Reply to a client that closed only its sending side, and was taken for disconnected.
const HUNG_UP: &str = "CLUSTERDOWN The client closed its connection while the command waited: the \
     command was not executed";

/// Receives finished segments for one client.
pub trait ReplySink {
    /// The receiver to put into the segment, and a future for the finished segment. The future
    /// yields `None` if the segment was lost, since the node is stopping.
    fn promise(&self) -> (SegmentReceiver, impl Future<Output = Option<Box<Segment>>>);

    /// Sends a segment with writes on its way into the log.
    fn submit(&self, batcher: &Batcher, segment: Box<Segment>);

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

    fn submit(&self, batcher: &Batcher, segment: Box<Segment>) {
        batcher.submit([segment]);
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

    fn submit(&self, batcher: &Batcher, segment: Box<Segment>) {
        batcher.submit([segment]);
    }

    #[expect(refining_impl_trait, reason = "as above")]
    fn has_hung_up(&self) -> Ready<bool> {
        ready(self.hangups.contains(self.id))
    }
}

/// Executes a segment on `shard`, wherever its leader is. Returns it with all its replies, which are errors unless its
/// outcome is [`Outcome::Done`].
pub async fn execute(
    local: &Arc<LocalShard>,
    sink: &impl ReplySink,
    shard: u32,
    segment: Box<Segment>,
) -> Box<Segment> {
    sink.set_in_flight(true);
    let mut deadline = Instant::now() + local.forward_timeout();
    let mut segment = route(local, sink, shard, segment, &mut deadline).await;
    if segment.outcome == Outcome::Moved {
        segment = route_pieces(local, sink, segment, &mut deadline).await;
    }
    sink.set_in_flight(false);
    segment
}

/// The same for an EXEC with a watch, which is renewed if its leader has lost it and that is possible.
pub async fn execute_watched(
    local: &Arc<LocalShard>,
    sink: &impl ReplySink,
    mut segment: Box<Segment>,
    watch: &mut Watch,
) -> Box<Segment> {
    for _ in 0..RENEWALS_MAX {
        segment = execute(local, sink, watch.shard, segment).await;
        if segment.outcome != Outcome::WatchOutdated {
            return segment;
        }
        sink.set_in_flight(true);
        match local.renew_watch(watch).await {
            Some(true) => segment.replace_watch(watch),
            Some(false) => break,
            None => {
                sink.set_in_flight(false);
                return unavailable(segment, NO_LEADER);
            }
        }
    }
    sink.set_in_flight(false);
    aborted(segment)
}

/// Answers an EXEC as one whose watched keys have changed.
fn aborted(mut segment: Box<Segment>) -> Box<Segment> {
    Reply::NullArray.encode(segment.protocol, &mut segment.out);
    segment.outcome = Outcome::Done;
    segment
}

/// Executes a segment whose slots belong to several shards.
async fn route_pieces(
    local: &Arc<LocalShard>,
    sink: &impl ReplySink,
    segment: Box<Segment>,
    deadline: &mut Instant,
) -> Box<Segment> {
    let mut whole = Box::new(Segment {
        protocol: segment.protocol,
        client: segment.client,
        outcome: Outcome::Done,
        ..Segment::default()
    });
    let mut pieces = VecDeque::from(split_segment::pieces(local, segment));
    while let Some(piece) = pieces.pop_front() {
        match piece {
            Piece::Answered(reply) => whole.out.extend_from_slice(&reply),
            Piece::Execute(shard, piece) => {
                let piece = route(local, sink, shard, piece, deadline).await;
                if piece.outcome == Outcome::Moved {
                    for smaller in split_segment::pieces(local, piece).into_iter().rev() {
                        pieces.push_front(smaller);
                    }
                    continue;
                }
                append_replies(&mut whole, *piece, shard == local.id);
            }
        }
    }
    whole
}

/// Appends a piece's replies to those of the earlier pieces; `is_ours`: this node's shard executed
/// it.
fn append_replies(whole: &mut Segment, piece: Segment, is_ours: bool) {
    whole.out.extend_from_slice(&piece.out);
    if is_ours {
        // WAIT uses the index in this shard's log. Another shard's index means nothing there.
        whole.index = whole.index.max(piece.index);
    }
    whole.seen = whole.seen.max(piece.seen);
    whole.ends = piece.ends;
    if piece.outcome != Outcome::Done {
        whole.outcome = piece.outcome;
    }
}

/// Sends a segment to `shard` until it is executed or refused there, or belongs to another shard:
/// [`Outcome::Moved`].
pub async fn route(
    local: &Arc<LocalShard>,
    sink: &impl ReplySink,
    shard: u32,
    mut segment: Box<Segment>,
    deadline: &mut Instant,
) -> Box<Segment> {
    let mut begun = Instant::now();
    let moving_until = begun + MOVING_MAX;
    loop {
        if let Some(ending) = ending(local, &segment) {
            segment.end_wait(ending);
            redirect_blocked_reply(local, &mut segment);
            return segment;
        }
        segment = attempt(local, sink, shard, segment, *deadline).await;
        match segment.outcome {
            Outcome::Done => {
                redirect_blocked_reply(local, &mut segment);
                return segment;
            }
            Outcome::Unknown(cause) => {
                segment.refuse(&cause.reply());
                return segment;
            }
            Outcome::WatchOutdated => return segment,
            Outcome::Moved if !split_segment::belongs_to(local, shard, &segment) => return segment,
            // This node does not know the new owner yet.
            Outcome::Moved | Outcome::NotLeader | Outcome::Pending | Outcome::Unavailable => {}
        }
        if sink.has_hung_up().await {
            return unavailable(segment, HUNG_UP);
        }
        let now = Instant::now();
        let is_moving = segment.outcome == Outcome::Moved && now < moving_until;
        let leader_search_max = if is_moving { Duration::ZERO } else { LEADER_SEARCH_MAX };
        *deadline += (now - begun).saturating_sub(leader_search_max);
        begun = now;
        let blocking = segment.blocking.as_ref();
        if blocking.is_some_and(|blocking| blocking.ticket.take_was_blocked()) {
            // It was blocked at a leader until now, so the search for a new one begins here.
            *deadline = now + local.forward_timeout();
        }
        // Without a quorum, this node does not learn of a new leader either.
        let has_lost_quorum = shard == local.id && local.batcher.quorum().is_lost();
        if now >= *deadline || has_lost_quorum {
            return unavailable(segment, NO_LEADER);
        }
        segment.out.clear();
        segment.ends.clear();
        let retry_interval = match segment.outcome {
            Outcome::Moved => MOVED_POLL,
            _ => LEADER_POLL,
        };
        segment.outcome = Outcome::Pending;
        local.leader_changed(retry_interval).await;
    }
}

fn unavailable(mut segment: Box<Segment>, error: &'static str) -> Box<Segment> {
    segment.refuse(&Reply::error(error));
    segment.outcome = Outcome::Unavailable;
    segment
}

/// Redirects a client whose wait ended only because the node is stopping to the new leader. Without
/// one, there is no reply, and the connection closes.
fn redirect_blocked_reply(local: &LocalShard, segment: &mut Segment) {
    let Some(blocking) = &segment.blocking else { return };
    let is_old_leaders_reply =
        segment.out.strip_prefix(b"-").is_some_and(|text| text.starts_with(UNBLOCKED.as_bytes()));
    let has_reply = !segment.out.is_empty() && !is_old_leaders_reply;
    if blocking.ticket.ending() != Some(Ending::Stopping) || has_reply {
        return;
    }
    segment.out.clear();
    let find_redirection = || {
        let mut records = segment.writes.reader();
        let Ok(Some(Record::Command { args, .. })) = records.next_record() else { return None };
        let mut slot = None;
        let mut first = |index| slot = slot.or(Some(slot_of(args[index])));
        keyspace::lookup(&args)?.spec.key_indexes(&args, &mut first).ok()?;
        local.redirection(segment.client, slot?, local.id, RequestGrouping::Alone)
    };
    if !segment.is_silent()
        && let Some(moved) = find_redirection()
    {
        moved.encode(segment.protocol, &mut segment.out);
    }
}

/// Why a blocking segment has to end instead of being sent again.
fn ending(local: &LocalShard, segment: &Segment) -> Option<Ending> {
    let blocking = segment.blocking.as_ref()?;
    let ticket = &blocking.ticket;
    if ticket.ending().is_none() && local.blocked.is_stopping() {
        ticket.end(Ending::Stopping);
    }
    // Elsewhere it gets an error long before.
    let times_out = local.settings.is_single_redis() && blocking.is_overdue();
    ticket.ending().or(times_out.then_some(Ending::TimedOut))
}

async fn attempt(
    local: &Arc<LocalShard>,
    sink: &impl ReplySink,
    shard: u32,
    mut segment: Box<Segment>,
    deadline: Instant,
) -> Box<Segment> {
    let here = shard == local.id && local.group.leads();
    let watch_kept_here = segment.watch.is_some();
    let watch_kept_at_leader = segment.watch_session.is_some();
    let has_moved = (here && watch_kept_at_leader) || (!here && watch_kept_here);
    match segment.watch_epoch {
        Some(epoch) if has_moved || epoch != local.watch_epoch() => {
            segment.outcome = Outcome::WatchOutdated;
            return segment;
        }
        // Leadership changed since WATCH, and the new leader does not know what changed in between.
        None if has_moved => return aborted(segment),
        _ => {}
    }
    if here {
        return lead(local, sink, segment).await;
    }
    let Some(leader) = local.leader_of(shard).filter(|&leader| leader != local.node_id) else {
        // A removed shard owns no slots any more.
        let exists = shard == local.id || local.topology().shard(shard).is_some();
        segment.outcome = if exists { Outcome::NotLeader } else { Outcome::Moved };
        return segment;
    };
    forwarding::forward(local, sink, (leader, shard), segment, deadline).await
}

/// Executes a segment as the leader.
pub async fn lead(
    local: &Arc<LocalShard>,
    sink: &impl ReplySink,
    mut segment: Box<Segment>,
) -> Box<Segment> {
    if segment.has_writes() {
        return write(local, sink, segment).await;
    }
    if local.read_barrier().await.is_err() {
        segment.outcome = Outcome::NotLeader;
        return segment;
    }
    let (mut segment, outcome) =
        reading::read(&local.keyspace, &local.slots, segment, local.now_ms()).await;
    segment.outcome = match outcome {
        Ok(Outcome::Pending) => return read_at_new_time(local, sink, segment).await,
        Ok(outcome) => outcome,
        Err(what) => {
            // Only another node can send malformed records. Its client gets an error.
            tracing::warn!("refused malformed reads from another node: {what}");
            segment.refuse(&Reply::error("ERR malformed forwarded command"));
            Outcome::Done
        }
    };
    segment
}

async fn write(
    local: &LocalShard,
    sink: &impl ReplySink,
    mut segment: Box<Segment>,
) -> Box<Segment> {
    let (return_to, finished) = sink.promise();
    segment.return_to = Some(return_to);
    sink.submit(&local.batcher, segment);
    finished.await.unwrap_or_else(reply_lost)
}

/// Runs a segment's reads after an entry that gives every replica the leader's time.
async fn read_at_new_time(
    local: &LocalShard,
    sink: &impl ReplySink,
    mut segment: Box<Segment>,
) -> Box<Segment> {
    segment.advance_time();
    let mut segment = write(local, sink, segment).await;
    if segment.outcome != Outcome::Done && !segment.is_empty() {
        segment.undo_advance_time();
        if matches!(segment.outcome, Outcome::Unknown(_)) {
            // It only read, so it is safe to send it again.
            segment.outcome = Outcome::NotLeader;
        }
    }
    segment
}

fn reply_lost() -> Box<Segment> {
    Box::new(Segment { outcome: Outcome::Unknown(UnknownCause::Leader), ..Segment::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_does_not_use_an_index_of_another_shards_log() {
        let mut whole = Segment::default();
        let piece = |index| Segment {
            index,
            out: "+OK\r\n".into(),
            outcome: Outcome::Done,
            ..Segment::default()
        };
        append_replies(&mut whole, piece(7), true);
        append_replies(&mut whole, piece(1_000), false);
        assert_eq!((whole.index, &whole.out[..]), (7, &b"+OK\r\n+OK\r\n"[..]));
    }
}
