//! What a leader keeps for the clients of another node, for as long as their stream lasts.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ::proto::forward::{self as proto, ExecuteRequest, ExecuteResponse};
use ::proto::transaction::Step;
use ::proto::transaction::step::Action;
use memory::Held;
use prost::Message;
use shard::{Ending, Hangups, Segment, Ticket, Watch, WatchFlag, WatchedKey};

use crate::across::encoded;
use crate::links::REQUESTS_MAX;
use crate::long_messages::{self, Sent};
use crate::router::Router;

/// The watches and waits of the other node's clients.
pub(super) struct Sessions {
    router: Arc<Router>,
    watches: HashMap<u64, Watch>,
    /// The sessions that are about to repeat a WATCH which has waited for locks or writes. A hot key always has new
    /// ones.
    have_waited: HashSet<u64>,
    /// By request id.
    pub(super) tickets: HashMap<u64, Arc<Ticket>>,
    /// Requests whose clients have disconnected.
    hangups: Arc<Hangups>,
}

/// How a request uses watches.
pub(super) enum Watched {
    /// Not at all.
    No,
    /// It watches keys, in this term and after this entry.
    Now { term: u64, since: u64 },
    /// It wanted to, but this node does not lead.
    Refused,
    /// It watches keys of which some are locked or have expired. This segment waits for them or deletes them, then the
    /// other node asks again.
    After(Box<Segment>),
    /// It is an EXEC with this watch.
    Exec(Arc<WatchFlag>),
}

impl Sessions {
    pub(super) fn new(router: Arc<Router>, hangups: Arc<Hangups>) -> Sessions {
        let (watches, have_waited, tickets) = Default::default();
        Sessions { router, watches, have_waited, tickets, hangups }
    }

    pub(super) fn prepare(&mut self, request: &ExecuteRequest) -> Watched {
        if !request.watch.is_empty() {
            return self.watch(request);
        }
        if !request.watched_exec {
            return Watched::No;
        }
        // A watch that this node does not have has missed changes.
        let watch = self.watches.get(&request.session);
        Watched::Exec(watch.map_or_else(WatchFlag::broken, |watch| watch.flag.clone()))
    }

    /// Carries out a step of a transaction across shards.
    pub(super) fn step(
        &self,
        request: ExecuteRequest,
        held: Option<Held>,
    ) -> impl Future<Output = Sent<ExecuteResponse>> + use<> {
        let (router, id, takes_parts) = (self.router.clone(), request.id, request.room_bytes > 0);
        // The default has no action, and is refused.
        let step = Step::decode(request.step).ok().filter(|_| request.shard == router.shard.id());
        let step = step.unwrap_or_default();
        // A watch that this node does not have has missed changes.
        let flag = |client| {
            self.watches.get(&client).map_or_else(WatchFlag::broken, |watch| watch.flag.clone())
        };
        let flags = match &step.action {
            Some(Action::Run(run)) => {
                run.watches.iter().map(|watched| flag(watched.client)).collect()
            }
            _ => Vec::new(),
        };
        let has_commands =
            matches!(&step.action, Some(Action::Run(run)) if !run.commands.is_empty());
        super::apart_if(has_commands || held.is_some(), held, async move {
            let (answer, outcome) =
                (encoded(&router.answer_step(step, flags).await), proto::Outcome::Done.into());
            let response = ExecuteResponse { id, outcome, answer, ..ExecuteResponse::default() };
            long_messages::response(response, Default::default(), takes_parts)
        })
    }

    /// Carries out a message that gets no response; `false`: it is none.
    pub(super) fn take_notice(&mut self, request: &ExecuteRequest) -> bool {
        // An ending from a newer version also ends the wait: such a message has no operations, so it is not a request.
        if request.ending != 0 {
            self.end_wait(request);
        } else if request.unwatch {
            self.unwatch(request.session);
        }
        request.ending != 0 || request.unwatch
    }

    fn watch(&mut self, request: &ExecuteRequest) -> Watched {
        let term = self.router.shard.group().term();
        // A valid lease also means that all entries of earlier leaders are applied here.
        if request.shard != self.router.shard.id() || !self.router.shard.group().lease_valid() {
            return Watched::Refused;
        }
        let key = |watched: &proto::WatchedKey| {
            (u8::try_from(watched.db).unwrap_or(0), watched.key.to_vec())
        };
        let keys: Vec<WatchedKey> = request.watch.iter().map(key).collect();
        let has_waited = self.have_waited.remove(&request.session);
        if !has_waited && let Some(read) = self.router.shard.read_behind_locks(&keys) {
            self.have_waited.insert(request.session);
            return Watched::After(read);
        }
        if let Some(deletion) = self.router.shard.deletion_of_expired(&keys, has_waited) {
            self.have_waited.insert(request.session);
            return Watched::After(deletion);
        }
        let fresh = || {
            let watch = Watch { term, ..Watch::new(request.session, request.shard) };
            if request.watched_exec {
                // Its earlier keys were watched on a stream that broke.
                watch.flag.set();
            }
            watch
        };
        let watch = self.watches.entry(request.session).or_insert_with(fresh);
        let since = self.router.shard.watch(&keys, &watch.flag);
        watch.keys.extend(keys);
        if watch.term != term {
            watch.flag.set();
        }
        Watched::Now { term, since }
    }

    /// Ends a wait, or cancels a request that has not been executed yet. Has no effect if the
    /// response is on its way.
    fn end_wait(&self, request: &ExecuteRequest) {
        let ending = match request.ending() {
            // The getter returns `None` for an ending that it does not know.
            proto::Ending::None | proto::Ending::Gone => Ending::Gone,
            proto::Ending::TimedOut => Ending::TimedOut,
            proto::Ending::Unblocked => Ending::Unblocked,
            proto::Ending::Stopping => Ending::Stopping,
        };
        if let Some(ticket) = self.tickets.get(&request.id) {
            return self.router.shard.end_wait(ticket, ending);
        }
        if self.hangups.count() >= REQUESTS_MAX {
            // More than can be in flight: most were answered before this node learned that their
            // clients disconnected.
            self.hangups.clear();
        }
        self.hangups.add(request.id);
    }

    fn unwatch(&mut self, session: u64) {
        self.have_waited.remove(&session);
        if let Some(watch) = self.watches.remove(&session) {
            self.router.shard.unwatch(&watch.keys, &watch.flag);
        }
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
        for (_, watch) in self.watches.drain() {
            self.router.shard.unwatch(&watch.keys, &watch.flag);
        }
        #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
        for (_, ticket) in self.tickets.drain() {
            self.router.shard.end_wait(&ticket, Ending::Gone);
        }
    }
}
