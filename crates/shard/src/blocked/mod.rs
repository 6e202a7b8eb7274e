//! Blocked clients (BLPOP, XREAD BLOCK, ...): the leader keeps their segments here until the
//! command is served, times out, or its client disconnects.
//!
//! Terms:
//! - *waiter*: the number of one blocked command. Numbers ascend in the order of arrival.
//! - *listed*: an entry contains the waiters that it may serve (`listing`). Apply serves them
//!   directly after the command that added the data, in the same way on every replica.
//! - *ready key*: a key that may hold data for a waiter that no entry has listed since. The next
//!   entry lists its waiters. For example, the key got data in the same entry in which the waiter
//!   blocked.
//! - *reroute*: return the segment to `routing`, which sends it to the key's current leader.
//! - *ticket*: the handle by which a client's connection follows its wait and ends it.
//!
//! Nothing here is replicated.
//!
//! Invariants: a waiter is listed by at most one entry in flight. Until that entry comes back, the
//! waiter does not time out, end or move, since it may have been served. A key that holds data for
//! a waiter is ready, or an entry in flight serves it. Each key serves its waiters first come,
//! first served.
//!
//! Leaves out: running the blocked commands (`apply`), watching the client's socket
//! (`connection`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use keyspace::entry::EntryWriter;
use keyspace::{Call, Keyspace};
use metrics::Metrics;
use metrics::errors::ErrorCounts;
use parking_lot::Mutex;
use raft::{Group, NodeId};
use resp::{Protocol, Reply};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::request::Deliveries;
use crate::request::{BlockedNote, Blocking, Ending, Outcome, Segment, Ticket, UnknownCause};
use base::unix_ms;

mod backlogs;
mod due;
mod listing;
mod queues;

pub(crate) use listing::Listed;
pub(crate) use queues::{Keys, Queues, Wanted};

/// Blocked segments on one node, for its own clients and those of other nodes. An estimate: ten
/// times Redis' default `maxclients`, at some 500 bytes each.
const BLOCKED_MAX: usize = 100_000;

/// Interval of the check whether a quorum still follows.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A leader without a quorum for this long reroutes its blocked clients: another node may lead and
/// have data for them. Longer than a write waits, since some workers exit when BLPOP fails.
const QUORUM_LOST: Duration = Duration::from_secs(5);

const TOO_MANY: &str = "ERR too many blocked clients on the leader of this shard";

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Blocked {
    /// Number of blocked segments, so that apply skips the lock while there are none.
    count: AtomicUsize,
    /// Number of ready keys, so that the proposer skips the lock while there are none.
    ready_keys: AtomicUsize,
    /// The node is stopping: no segment blocks any more.
    stopping: AtomicBool,
    last_ticket: AtomicU64,
    /// Unix time in milliseconds when this node ceased to lead; 0: it leads, or has never led.
    led_until_ms: AtomicU64,
    registry: Mutex<Registry>,
    /// Wakes the timeout loop when the earliest deadline changes.
    deadline_changed: Notify,
    /// Wakes the loop of `due` when there is a command for it.
    due_time_arrived: Notify,
}

#[derive(Default)]
struct Registry {
    metrics: Arc<Metrics>,
    /// The term in which this node leads. Segments from entries of other terms do not block here.
    leading_term: Option<u64>,
    last_waiter: u64,
    /// By waiter.
    blocked: BTreeMap<u64, BlockedCommand>,
    queues: Queues,
    deadlines: BTreeSet<(Instant, u64)>,
    /// Waiters that may find something although no key has changed.
    with_due_time: BTreeSet<u64>,
    /// Ready keys, each with the last of its waiters that an entry has listed since (0: none).
    ready_keys: BTreeMap<(u8, Vec<u8>), u64>,
}

struct BlockedCommand {
    segment: Box<Segment>,
    db: u8,
    awaited: Vec<Vec<u8>>,
    destination: Option<Vec<u8>>,
    wanted: Wanted,
    /// The consumer group with whose other waiters it shares new entries.
    group: Option<Bytes>,
    /// It may find something although no key has changed.
    has_due_time: bool,
    /// About the size of its backlog; 0: it has none.
    backlog_bytes: usize,
    /// The batch in flight that lists it.
    listed_in: Option<u64>,
    /// Its deadline passed while it was listed.
    timed_out: bool,
    /// It has to be rerouted, but was listed at the time: leadership or its slot's owner changed, or
    /// it has to run again.
    must_reroute: bool,
}

/// Holds for some keys.
type KeyFilter<'f> = &'f dyn Fn(&[u8]) -> bool;

/// What is known of a batch that was not applied here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// It is certainly in no log.
    NotExecuted,
    /// It may or may not be in the log.
    Unknown(UnknownCause),
}

impl Blocked {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Blocked {
        let registry = Mutex::new(Registry { metrics, ..Registry::default() });
        Blocked { registry, ..Blocked::default() }
    }

    /// A new ticket; `note` is sent when its request blocks.
    pub(crate) fn ticket(&self, note: Option<oneshot::Sender<BlockedNote>>) -> Arc<Ticket> {
        Ticket::new(self.last_ticket.fetch_add(1, Ordering::Relaxed) + 1, note)
    }

    /// Whether any segment is blocked.
    pub(crate) fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Whether there is a ready key.
    pub(crate) fn has_ready_keys(&self) -> bool {
        self.ready_keys.load(Ordering::Acquire) > 0
    }

    /// Whether the node is stopping.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Blocks a segment whose command found nothing in an entry of `term`. The segment's record is
    /// what to run from now on; `is_other`: it replaced the original command. Returns the segment,
    /// with its outcome, if it may not block here. Called by apply, in log order.
    pub(crate) fn block(
        &self,
        mut segment: Box<Segment>,
        is_other: bool,
        term: u64,
    ) -> Result<(), Box<Segment>> {
        let blocking = segment.request.blocking().expect("only a blocking segment can block");
        let (ticket, deadline) = (blocking.ticket.clone(), blocking.deadline);
        let mut registry = self.registry.lock();
        ticket.end_if_forbidden();
        if registry.leading_term != Some(term) || ticket.ending().is_some() || self.is_stopping() {
            // Nothing was executed: the router decides where to send it.
            segment.response.outcome = Outcome::NotLeader;
            return Err(segment);
        }
        if registry.blocked.len() >= BLOCKED_MAX {
            segment.refuse(Outcome::Done, &Reply::error(TOO_MANY), &registry.metrics.errors);
            return Err(segment);
        }
        registry.last_waiter += 1;
        let waiter = registry.last_waiter;
        let later = match is_other {
            true => Bytes::copy_from_slice(segment.request.writes.raw()),
            false => Bytes::new(),
        };
        let blocked = BlockedCommand::new(segment);
        if blocked.has_due_time {
            registry.with_due_time.insert(waiter);
            self.due_time_arrived.notify_one();
        }
        registry.insert(waiter, blocked);
        let is_earliest = deadline.is_some_and(|at| {
            registry.deadlines.insert((at, waiter));
            registry.deadlines.first() == Some(&(at, waiter))
        });
        ticket.waiter.store(waiter, Ordering::Release);
        ticket.set_blocked(true);
        self.note_counts(&registry);
        drop(registry);
        ticket.notify_blocked(|| BlockedNote { later });
        if is_earliest {
            self.deadline_changed.notify_one();
        }
        Ok(())
    }

    /// Whether any blocked command waits for this key. Called by apply for each change.
    pub(crate) fn waits_for(&self, db: u8, key: &[u8]) -> bool {
        self.any() && self.registry.lock().queues.get(db, key).is_some()
    }

    /// The slots of the keys that blocked commands wait for.
    pub(crate) fn slots(&self) -> BTreeSet<u16> {
        self.registry.lock().queues.slots()
    }

    /// Updates whether a key is ready, at the end of an entry that changed it or announced it as
    /// ready. `batch`: the entry's batch if this node proposed it. A
    /// changed key becomes ready if the entry did not list all waiters that it may serve. A ready
    /// key stops being ready when all of these are listed.
    pub(crate) fn update_ready_key(
        &self,
        (db, key): (u8, &[u8]),
        keyspace: &Keyspace,
        batch: Option<u64>,
        is_changed: bool,
    ) {
        let kind = keyspace.kind(db, key);
        let groups = self.groups_with_data(db, key, keyspace);
        let mut registry = self.registry.lock();
        registry.queues.set_groups_with_data(db, key, &groups);
        let ready_key = (db, key.to_vec());
        let listed_up_to = registry.ready_keys.get(&ready_key).copied();
        let Registry { queues, blocked, .. } = &*registry;
        let waiters_after = |last: u64| {
            let queue = queues.get(db, key).into_iter();
            let sets = queue.flat_map(move |queue| queue.ready_waiters(move |w| w.accepts(kind)));
            sets.flat_map(move |set| set.range(last + 1..))
        };
        let is_listed = |waiter: &u64| batch.is_some() && blocked[waiter].listed_in == batch;
        if is_changed && waiters_after(0).any(|waiter| !is_listed(waiter)) {
            registry.ready_keys.insert(ready_key, 0);
        } else if listed_up_to.is_some_and(|last| waiters_after(last).next().is_none()) {
            registry.ready_keys.remove(&ready_key);
        }
        self.note_counts(&registry);
    }

    /// Lets the next entry list the waiters of a key that it changes before its commands.
    pub(crate) fn make_ready(&self, db: u8, key: &[u8]) {
        let mut registry = self.registry.lock();
        if registry.queues.get(db, key).is_some() {
            let groups = registry.queues.get(db, key).into_iter().flat_map(|queue| queue.groups());
            let groups: Vec<Bytes> = groups.map(|(name, _)| name.clone()).collect();
            registry.queues.set_groups_with_data(db, key, &groups);
            registry.ready_keys.insert((db, key.to_vec()), 0);
            self.note_counts(&registry);
        }
    }

    /// The consumer groups with waiters for which a key holds an entry or an error, sorted by name.
    fn groups_with_data(&self, db: u8, key: &[u8], keyspace: &Keyspace) -> Vec<Bytes> {
        let registry = self.registry.lock();
        let groups = registry.queues.get(db, key).into_iter().flat_map(|queue| queue.groups());
        let mut names: Vec<Bytes> = groups.map(|(name, _)| name.clone()).collect();
        // Keys are locked before the registry, never after it.
        drop(registry);
        names.retain(|name| !keyspace.has_group_read_all(db, key, name));
        names
    }

    /// Lists in the entry of `batch` the waiters that `writes` may serve, and the ready keys.
    /// Ready keys that are closed stay ready, and waiters with a locked key are left out.
    pub(crate) fn list_waiters<'a>(
        &self,
        batch: u64,
        writes: impl Iterator<Item = &'a EntryWriter>,
        (is_closed, is_locked): (KeyFilter<'_>, KeyFilter<'_>),
        writer: &mut EntryWriter,
    ) -> Listed {
        if !self.any() && !self.has_ready_keys() {
            return Listed::default();
        }
        let mut registry = self.registry.lock();
        let listed = registry.list_waiters(
            batch,
            &writes.collect::<Vec<_>>(),
            (is_closed, is_locked),
            writer,
        );
        self.note_counts(&registry);
        listed
    }

    /// The protocol for a waiter's reply; `None`: the waiter is not here, or wants no reply.
    pub(crate) fn encoding(&self, waiter: u64) -> Option<Protocol> {
        let registry = self.registry.lock();
        let segment = &registry.blocked.get(&waiter)?.segment;
        (!segment.request.is_silent()).then_some(segment.request.protocol)
    }

    /// Removes a waiter that was served.
    pub(crate) fn take(&self, waiter: u64) -> Option<Box<Segment>> {
        let mut registry = self.registry.lock();
        let blocked = registry.remove(waiter);
        self.note_counts(&registry);
        blocked.map(|blocked| blocked.segment)
    }

    /// Reroutes a listed waiter when its entry was applied, unless that entry serves it.
    pub(crate) fn reroute_listed(&self, waiter: u64) {
        if let Some(blocked) = self.registry.lock().blocked.get_mut(&waiter) {
            blocked.must_reroute = true;
        }
    }

    /// Called when a batch was applied: the waiters that it listed and did not serve keep waiting,
    /// unless they timed out, ended or have to be rerouted meanwhile.
    pub(crate) fn release(&self, listed: &Listed, deliveries: &mut Deliveries) {
        if listed.waiters.is_empty() {
            return;
        }
        let mut registry = self.registry.lock();
        let ended = registry.release(&listed.waiters);
        self.note_counts(&registry);
        drop(registry);
        ended.into_iter().for_each(|segment| deliveries.deliver(segment));
    }

    /// Called when a batch came back without being applied here.
    pub(crate) fn fail(&self, listed: Listed, failure: Failure, deliveries: &mut Deliveries) {
        let mut registry = self.registry.lock();
        let ended = match failure {
            Failure::NotExecuted => {
                for (db, key) in listed.ready_keys {
                    if registry.queues.get(db, &key).is_some() {
                        registry.ready_keys.insert((db, key), 0);
                    }
                }
                registry.release(&listed.waiters)
            }
            Failure::Unknown(cause) => {
                let taken: Vec<BlockedCommand> =
                    listed.waiters.iter().filter_map(|waiter| registry.remove(*waiter)).collect();
                taken.into_iter().map(|blocked| blocked.ended_as(Outcome::Unknown(cause))).collect()
            }
        };
        self.note_counts(&registry);
        drop(registry);
        ended.into_iter().for_each(|segment| deliveries.deliver(segment));
    }

    /// Ends a wait wherever its segment is. It ends at once if the segment is blocked here and not
    /// listed.
    pub(crate) fn end(&self, ticket: &Ticket, ending: Ending) {
        ticket.end(ending);
        let mut registry = self.registry.lock();
        let waiter = ticket.waiter.load(Ordering::Acquire);
        let ended = registry.end(waiter);
        self.note_counts(&registry);
        drop(registry);
        deliver(ended);
    }

    /// Called when a client has closed its sending side. Its command is still executed, but does not
    /// block any more. Returns whether it is blocked already, so that its wait has to end.
    pub(crate) fn forbid_blocking(&self, ticket: &Ticket) -> bool {
        ticket.forbid_blocking();
        // A segment that blocks at this moment has either seen that, or is seen here.
        let _registry = self.registry.lock();
        ticket.is_blocked()
    }

    /// Reroutes the waiters of the matching keys, as after a change of leadership. A listed waiter
    /// is rerouted when its batch comes back.
    pub(crate) fn reroute(&self, is_affected: impl Fn(&[u8]) -> bool, deliveries: &mut Deliveries) {
        if !self.any() {
            return;
        }
        let mut registry = self.registry.lock();
        let sent = registry.reroute(is_affected);
        self.note_counts(&registry);
        drop(registry);
        sent.into_iter().for_each(|segment| deliveries.deliver(segment));
    }

    /// The same for the waiters whose segments match.
    pub(crate) fn reroute_segments(
        &self,
        matches: impl Fn(&Segment) -> bool,
        deliveries: &mut Deliveries,
    ) {
        let mut registry = self.registry.lock();
        let sent = registry.reroute_where(|blocked| matches(&blocked.segment));
        self.note_counts(&registry);
        drop(registry);
        sent.into_iter().for_each(|segment| deliveries.deliver(segment));
    }

    /// No segment blocks any more, since the node is stopping.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Sets the term in which this node leads; `None`: it does not lead. Waiters from another term
    /// are rerouted to the new leader.
    pub(crate) fn set_leading_term(&self, term: Option<u64>) {
        let mut registry = self.registry.lock();
        if term.is_some() || registry.leading_term.is_some() {
            let led_until_ms = if term.is_some() { 0 } else { unix_ms() };
            self.led_until_ms.store(led_until_ms, Ordering::Relaxed);
        }
        let ended = registry.set_leading_term(term);
        self.note_counts(&registry);
        drop(registry);
        deliver(ended);
    }

    /// Unix time in milliseconds when this node ceased to lead; `None`: it leads, or has never led.
    pub(crate) fn led_until_ms(&self) -> Option<u64> {
        Some(self.led_until_ms.load(Ordering::Relaxed)).filter(|time| *time > 0)
    }

    /// Ends the waits whose deadline is at or before `now`.
    pub(crate) fn expire(&self, now: Instant) {
        let mut registry = self.registry.lock();
        let ended = registry.expire(now);
        self.note_counts(&registry);
        drop(registry);
        deliver(ended);
    }

    /// Ends waits at their deadlines, for as long as the node lives.
    pub(crate) async fn run_timeouts(self: Arc<Blocked>) {
        loop {
            let next = self.registry.lock().deadlines.first().map(|(at, _)| *at);
            let deadline = async {
                match next {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = deadline => self.expire(Instant::now()),
                () = self.deadline_changed.notified() => {}
            }
        }
    }

    /// Follows the group's leadership, for as long as the node lives.
    pub(crate) async fn follow_leadership(self: Arc<Blocked>, group: Group, node: NodeId) {
        let mut leaders = group.watch_leader();
        let mut had_quorum_at = Instant::now();
        let mut term = 0;
        loop {
            let known = *leaders.borrow_and_update();
            if known.term != term || group.has_quorum() {
                (term, had_quorum_at) = (known.term, Instant::now());
            }
            let leads =
                known.leader == Some(node) && had_quorum_at.elapsed() < group.timeout(QUORUM_LOST);
            self.set_leading_term(leads.then_some(known.term));
            tokio::select! {
                changed = leaders.changed() => if changed.is_err() { return },
                () = base::tick(QUORUM_CHECK_INTERVAL), if known.leader == Some(node) => {}
            }
        }
    }

    fn note_counts(&self, registry: &Registry) {
        self.count.store(registry.blocked.len(), Ordering::Relaxed);
        self.ready_keys.store(registry.ready_keys.len(), Ordering::Release);
    }
}

fn deliver(segments: Vec<Box<Segment>>) {
    let mut deliveries = Deliveries::default();
    segments.into_iter().for_each(|segment| deliveries.deliver(segment));
    deliveries.flush();
}

impl Registry {
    fn insert(&mut self, waiter: u64, blocked: BlockedCommand) {
        for key in &blocked.awaited {
            match &blocked.group {
                Some(group) => self.queues.add_to_group(blocked.db, key, group, waiter),
                None => self.queues.add(blocked.db, key, blocked.wanted, waiter),
            }
        }
        self.blocked.insert(waiter, blocked);
    }

    fn remove(&mut self, waiter: u64) -> Option<BlockedCommand> {
        let blocked = self.blocked.remove(&waiter)?;
        self.with_due_time.remove(&waiter);
        for key in &blocked.awaited {
            match &blocked.group {
                Some(group) => self.queues.remove_from_group(blocked.db, key, group, waiter),
                None => self.queues.remove(blocked.db, key, blocked.wanted, waiter),
            }
        }
        if let Some(deadline) = blocked.blocking().deadline {
            self.deadlines.remove(&(deadline, waiter));
        }
        blocked.blocking().ticket.waiter.store(0, Ordering::Release);
        blocked.blocking().ticket.set_blocked(false);
        Some(blocked)
    }

    fn remove_ended(&mut self, waiter: u64) -> Option<Box<Segment>> {
        Some(self.remove(waiter)?.ended(&self.metrics.errors))
    }

    /// Called when no entry lists these waiters any more. Returns the segments that do not keep
    /// waiting.
    fn release(&mut self, waiters: &[u64]) -> Vec<Box<Segment>> {
        let mut ended = Vec::new();
        for waiter in waiters {
            let Some(blocked) = self.blocked.get_mut(waiter) else { continue };
            blocked.listed_in = None;
            let stays = !blocked.timed_out
                && !blocked.must_reroute
                && blocked.blocking().ticket.ending().is_none();
            if !stays && let Some(blocked) = self.remove(*waiter) {
                ended.push(blocked.ended(&self.metrics.errors));
            }
        }
        ended
    }

    /// Ends one wait. A listed waiter ends when its batch comes back.
    fn end(&mut self, waiter: u64) -> Vec<Box<Segment>> {
        if self.blocked.get(&waiter).is_none_or(|blocked| blocked.listed_in.is_some()) {
            return Vec::new();
        }
        self.remove_ended(waiter).into_iter().collect()
    }

    fn set_leading_term(&mut self, term: Option<u64>) -> Vec<Box<Segment>> {
        if self.leading_term == term {
            return Vec::new();
        }
        self.leading_term = term;
        self.ready_keys.clear();
        self.reroute_where(|_| true)
    }

    fn reroute(&mut self, is_affected: impl Fn(&[u8]) -> bool) -> Vec<Box<Segment>> {
        self.ready_keys.retain(|(_, key), _| !is_affected(key));
        self.reroute_where(|blocked| blocked.awaited.iter().any(|key| is_affected(key)))
    }

    fn reroute_where(&mut self, matches: impl Fn(&BlockedCommand) -> bool) -> Vec<Box<Segment>> {
        let mut unlisted = Vec::new();
        for (waiter, blocked) in &mut self.blocked {
            if matches(blocked) {
                blocked.must_reroute = true;
                if blocked.listed_in.is_none() {
                    unlisted.push(*waiter);
                }
            }
        }
        unlisted.into_iter().filter_map(|waiter| self.remove_ended(waiter)).collect()
    }

    fn expire(&mut self, now: Instant) -> Vec<Box<Segment>> {
        let mut ended = Vec::new();
        while let Some((at, waiter)) = self.deadlines.first().copied()
            && at <= now
        {
            self.deadlines.pop_first();
            let blocked =
                self.blocked.get_mut(&waiter).expect("every deadline has a blocked command");
            blocked.timed_out = true;
            if blocked.listed_in.is_none() {
                ended.extend(self.remove_ended(waiter));
            }
        }
        ended
    }
}

impl BlockedCommand {
    fn new(segment: Box<Segment>) -> BlockedCommand {
        let (db, args) = segment.request.blocking_command().expect("only such a command blocks");
        let command = keyspace::lookup(&args).expect("the command has just run");
        let keys = Keys::of(command, &args);
        let awaited = keys.awaited.into_iter().map(<[u8]>::to_vec).collect();
        let (destination, wanted) = (keys.destination.map(<[u8]>::to_vec), Wanted::by(command));
        let has_due_time = command.spec.due.is_some_and(|due| (due.applies)(&args));
        let group = Call { command, args: &args, db }.awaited_group().map(Bytes::copy_from_slice);
        drop(args);
        BlockedCommand {
            segment,
            db,
            awaited,
            destination,
            wanted,
            group,
            has_due_time,
            backlog_bytes: 0,
            listed_in: None,
            timed_out: false,
            must_reroute: false,
        }
    }

    fn blocking(&self) -> &Blocking {
        self.segment.request.blocking().expect("only a blocking segment can block")
    }

    /// The segment with its final outcome: an ending that the client or the node asked for comes
    /// first, then the timeout, then rerouting.
    fn ended(mut self, errors: &ErrorCounts) -> Box<Segment> {
        // One with a backlog is sent again, and finds it.
        let times_out = self.timed_out && self.backlog_bytes == 0;
        let ending = self.blocking().ticket.ending().or(times_out.then_some(Ending::TimedOut));
        match ending {
            Some(ending) => self.segment.end_wait(ending, errors),
            None => self.segment.response.outcome = Outcome::NotLeader,
        }
        self.segment
    }

    /// The segment with an outcome. A repeatable one is reported as not executed, so that the
    /// router retries it.
    fn ended_as(mut self, outcome: Outcome) -> Box<Segment> {
        self.segment.fail(outcome);
        self.segment
    }
}

#[cfg(test)]
mod tests;
