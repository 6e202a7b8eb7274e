//! Sends each request to the leader that can execute it, and retries where that is safe.
//!
//! Invariants: a request that may have been executed is never sent again; an error that says "not
//! executed" is true. Retries end at a deadline. Time that the request spent with a working leader
//! does not count, unless it waited for locks in vain.

mod forwarding;
mod handover;
mod in_doubt;
mod pieces;
mod pop;
mod put_back;
pub(crate) mod room;
mod split;
mod spread;
mod witnesses;

use std::time::Duration;

use keyspace::slot::slot_of;
use memory::GIVE_WAY_AFTER;
use resp::Reply;
use shard::{Admission, Ending, Outcome, ReplySink, Response, Segment, Watch, WatchVerdict};
use tokio::time::Instant;

pub(crate) use self::in_doubt::send_releases;
pub(crate) use self::pieces::Refused;
use self::room::{Denial, Room};
use crate::local_clients::RequestGrouping;
use crate::router::{LEADER_POLL, Router};

/// Retry interval while a slot's old and new owner do not yet agree on who owns it.
pub(crate) const MOVED_POLL: Duration = Duration::from_millis(2);

/// The most that one attempt counts against the deadline. An attempt without a working leader takes
/// at most this long: the link cannot be opened, or the leader has no quorum. A longer one had a
/// working leader.
const LEADER_SEARCH_MAX: Duration = Duration::from_millis(600);

/// A slot takes milliseconds to move, and longer only if one of the two shards has no leader. Up to
/// this limit, waiting for the move does not count against the deadline.
pub(crate) const MOVING_MAX: Duration = Duration::from_secs(4);

/// A request that its leader has had no memory for is sent again at this rate, or after this pause. Each attempt keeps
/// the threads of both nodes busy.
const RESENT_BYTES_PER_MS: usize = 64 << 10;
const RESENDING_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Renewals of one EXEC's watch. Each follows another change of leader or another broken stream.
const RENEWALS_MAX: usize = 8;

/// Reply when nothing was executed because the shard has no leader.
pub const NO_LEADER: &str = "CLUSTERDOWN The shard has no leader: the command was not executed";

/// Reply when nothing was executed because a key stays locked.
pub(crate) const LOCKED: &str = "CLUSTERDOWN A key is locked by a transaction across shards that takes long, or whose \
    shard has no leader: the command was not executed";

/// Reply to a client that closed only its sending side, and was taken for disconnected.
pub(crate) const HUNG_UP: &str = "CLUSTERDOWN The client closed its connection while the command waited: the \
     command was not executed";

impl Router {
    /// Executes a request on `shard`, wherever its leader is. Returns it with all its replies, which are errors unless
    /// its outcome is [`Outcome::Done`].
    pub async fn execute(
        &self,
        sink: &impl ReplySink,
        shard: u32,
        segment: Box<Segment>,
    ) -> Box<Segment> {
        self.execute_with(sink, shard, segment, &mut []).await
    }

    async fn execute_with(
        &self,
        sink: &impl ReplySink,
        shard: u32,
        mut segment: Box<Segment>,
        watches: &mut [Watch],
    ) -> Box<Segment> {
        sink.set_in_flight(true);
        let mut deadline = Instant::now() + self.forward_timeout();
        let is_spread = self.is_spread(&segment.request) || watches.len() > 1;
        if !is_spread {
            segment = self.route(sink, shard, segment, &mut deadline).await;
        }
        if is_spread || self.has_left_shard(&segment) {
            // Boxed, or every connection's future would have room for it.
            segment = Box::pin(self.execute_spread(sink, segment, watches)).await;
        } else if segment.response.outcome == Outcome::Moved {
            segment = Box::pin(self.execute_at_owners(sink, segment, deadline)).await;
        }
        sink.set_in_flight(false);
        segment
    }

    /// The same for an EXEC with a watch at each of some shards. They are renewed if their leaders have lost them and
    /// that is possible.
    pub async fn execute_watched(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
        watches: &mut Vec<Watch>,
    ) -> Box<Segment> {
        for _ in 0..RENEWALS_MAX {
            segment = self.execute_with(sink, watches[0].shard, segment, watches).await;
            let mut holds = false;
            sink.set_in_flight(true);
            if segment.response.outcome == Outcome::WatchOutdated {
                match self.renew_watch(&mut watches[0]).await {
                    Some(true) => holds = true,
                    Some(false) => segment.abort(),
                    None => segment = self.unavailable(segment, NO_LEADER),
                }
            }
            if segment.is_aborted() && self.may_have_lost(watches) {
                holds = self.renew_watches(watches).await;
                (segment.request.needs_all_slots, segment.request.admission) =
                    (true, Admission::NONE);
            }
            sink.set_in_flight(false);
            if !holds {
                return segment;
            }
            segment.request.replace_watch(&watches[0]);
            segment.response = Response::default();
        }
        segment.abort();
        segment
    }

    /// Sends a request to `shard` until it is executed or refused there, or belongs to another shard:
    /// [`Outcome::Moved`].
    pub(crate) async fn route(
        &self,
        sink: &impl ReplySink,
        shard: u32,
        mut segment: Box<Segment>,
        deadline: &mut Instant,
    ) -> Box<Segment> {
        let mut room = Room::offer(self.shard.memory(), &mut segment);
        loop {
            segment = match room.held_by(&segment) {
                None => self.route_within_room(sink, shard, segment, deadline).await,
                Some(ticket) => {
                    let attempts = Box::pin(self.route_within_room(sink, shard, segment, deadline));
                    Box::pin(room.until_blocked(&ticket, attempts)).await
                }
            };
            if !room.is_too_little(segment.response.outcome) {
                break;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            segment.response.outcome = Outcome::Pending;
            // Boxed, or every connection's future would have room for it.
            match Box::pin(room.raise(self.shard.memory(), sink, &mut segment)).await {
                Ok(()) => *deadline = Instant::now() + left,
                Err(Denial::NoRoom) => break self.shard.refuse_for_memory(&mut segment),
                Err(Denial::HungUp) => break segment = self.unavailable(segment, HUNG_UP),
            }
        }
        room.end(&mut segment);
        segment
    }

    async fn route_within_room(
        &self,
        sink: &impl ReplySink,
        shard: u32,
        mut segment: Box<Segment>,
        deadline: &mut Instant,
    ) -> Box<Segment> {
        let mut begun = Instant::now();
        let (first_begun, moving_until) = (begun, begun + self.timeout(MOVING_MAX));
        loop {
            match self.ending(&segment) {
                Some(ending) => segment.end_wait(ending, &self.metrics.errors),
                None => segment = self.attempt(sink, shard, segment, *deadline).await,
            }
            let outcome = segment.response.outcome;
            if outcome == Outcome::Moved {
                self.check_left_behind();
            }
            match outcome {
                Outcome::Done => {
                    self.redirect_if_stopping(&mut segment);
                    return segment;
                }
                Outcome::Unknown(cause) => {
                    segment.refuse(outcome, &cause.reply(), &self.metrics.errors);
                    return segment;
                }
                Outcome::WatchOutdated
                | Outcome::SpansShards
                | Outcome::TooLong(_)
                | Outcome::Partial(_) => {
                    return segment;
                }
                Outcome::Moved if !split::belongs_to(self, shard, &segment.request) => {
                    return segment;
                }
                // This node does not know the new owner yet.
                Outcome::Moved
                | Outcome::NotLeader
                | Outcome::Pending
                | Outcome::Unavailable
                | Outcome::NoMemory
                | Outcome::Locked => {}
            }
            if sink.has_hung_up().await {
                return self.unavailable(segment, HUNG_UP);
            }
            let now = Instant::now();
            let is_moving = outcome == Outcome::Moved && now < moving_until;
            let leader_search_max = if is_moving { Duration::ZERO } else { LEADER_SEARCH_MAX };
            if outcome != Outcome::Locked {
                *deadline += (now - begun).saturating_sub(leader_search_max);
            }
            begun = now;
            if segment.request.blocking().is_some_and(|blocking| blocking.ticket.take_was_blocked())
            {
                // It was blocked at a leader until now, so the search for a new one begins here.
                *deadline = now + self.forward_timeout();
            }
            if outcome == Outcome::NoMemory
                && (now >= *deadline || (segment.gives_way && now - first_begun >= GIVE_WAY_AFTER))
            {
                self.shard.refuse_for_memory(&mut segment);
                return segment;
            }
            // Without a quorum, this node does not learn of a new leader either.
            if now >= *deadline || (shard == self.shard.id() && self.shard.has_lost_quorum()) {
                return self.unavailable(
                    segment,
                    if outcome == Outcome::Locked { LOCKED } else { NO_LEADER },
                );
            }
            segment.response.clear_replies();
            segment.response.outcome = Outcome::Pending;
            self.leader_changed(pause_after(outcome, segment.request.bytes())).await;
        }
    }

    async fn attempt(
        &self,
        sink: &impl ReplySink,
        shard: u32,
        mut segment: Box<Segment>,
        deadline: Instant,
    ) -> Box<Segment> {
        debug_assert!(
            !segment.response.outcome.may_have_run(),
            "what may have run is not sent again"
        );
        if segment.request.is_local {
            segment = Box::pin(self.shard.execute_local(sink, segment)).await;
            if segment.request.is_local {
                return segment;
            }
        }
        let leads = self.leads(shard);
        match segment.request.watch().map(|watch| watch.before_attempt(leads, self.watch_epoch())) {
            None | Some(WatchVerdict::Holds) => {}
            Some(WatchVerdict::Renew) => {
                segment.response.outcome = Outcome::WatchOutdated;
                return segment;
            }
            Some(WatchVerdict::Broken) => {
                segment.abort();
                return segment;
            }
        }
        if leads {
            return forwarding::execute_here(self, sink, segment, deadline).await;
        }
        let Some(leader) = self.leader_of(shard).filter(|&leader| leader != self.node_id) else {
            // A removed shard owns no slots any more.
            segment.response.outcome =
                if self.has_shard(shard) { Outcome::NotLeader } else { Outcome::Moved };
            return segment;
        };
        forwarding::forward(self, sink, (leader, shard), segment, deadline).await
    }

    fn unavailable(&self, mut segment: Box<Segment>, error: &'static str) -> Box<Segment> {
        debug_assert!(!segment.response.outcome.may_have_run(), "\"not executed\" is true");
        segment.refuse(Outcome::Unavailable, &Reply::error(error), &self.metrics.errors);
        segment
    }

    /// Why a blocking command has to end instead of being sent again.
    #[inline]
    pub(crate) fn ending(&self, segment: &Segment) -> Option<Ending> {
        let blocking = segment.request.blocking()?;
        let ticket = &blocking.ticket;
        if ticket.ending().is_none() && self.shard.is_stopping() {
            ticket.end(Ending::Stopping);
        }
        // Elsewhere it gets an error long before.
        let times_out = self.mode().is_single_redis() && blocking.is_overdue();
        ticket.ending().or(times_out.then_some(Ending::TimedOut))
    }

    /// Redirects a client whose wait ended only because the node is stopping to the new leader. Without
    /// one, there is no reply, and the connection closes.
    #[inline]
    fn redirect_if_stopping(&self, Segment { request, response, .. }: &mut Segment) {
        let ending = request.blocking().and_then(|blocking| blocking.ticket.ending());
        if ending != Some(Ending::Stopping) || !response.out.is_empty() || request.is_silent() {
            return;
        }
        let find_redirection = || {
            let (_, args) = request.blocking_command()?;
            let mut slot = None;
            let mut first = |index| slot = slot.or(Some(slot_of(args[index])));
            keyspace::lookup(&args)?.spec.key_indexes(&args, &mut first).ok()?;
            self.redirection(request.client, slot?, self.shard.id(), RequestGrouping::Alone)
        };
        if let Some(moved) = find_redirection() {
            moved.encode(request.protocol, response.out.buffer());
        }
    }
}

/// How long a request of so many bytes waits for its next attempt, unless the leader changes.
fn pause_after(outcome: Outcome, bytes: usize) -> Duration {
    match outcome {
        Outcome::Moved => MOVED_POLL,
        Outcome::NoMemory => Duration::from_millis((bytes / RESENT_BYTES_PER_MS) as u64)
            .clamp(LEADER_POLL, RESENDING_PAUSE_MAX),
        _ => LEADER_POLL,
    }
}
