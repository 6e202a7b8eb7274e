//! Checks Raft's guarantees against what crosses the wire. No I/O.
//!
//! 1. A group has one leader in a term.
//! 2. A write is not answered before a quorum has its entry on disk. The leader's own disk cannot be observed, so
//!    the check counts the followers that had acknowledged the entry.
//!
//! Nothing is reported on partial evidence. After a loss of packets, commands in flight are not checked, nor are
//! writes of a group of which some followers were not observed. A suspected violation is held back for
//! [`CONFIRMATION_NS`], since the loss that explains it may be noticed after it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;

use crate::client::{Exchange, Kind, Request};
use crate::fingerprint::Fingerprint;
use crate::grpc::{PeerEvent, PeerMessage};
use crate::names::Names;
use crate::output::describe;
use crate::tcp::End;
use crate::wire::{Event, What};
use crate::writes::{Entry, EntryId, Writes, is_success};
use proto::raft;

/// How long a suspected violation is held back. Noticing a loss takes less: the tracer reads the counts between
/// batches of segments.
const CONFIRMATION_NS: u64 = 200_000_000;
/// How long an answered command is remembered that no entry holds yet. If it appears in the log even later, the
/// log holds another, identical command.
const UNLOGGED_NS: u64 = 2_000_000_000;
/// Commands remembered for that; beyond it, the oldest are taken for reads.
const UNLOGGED_MAX: usize = 100_000;
/// Time until streams between nodes are understood that are older than the tracer.
const WARM_UP_NS: u64 = 1_000_000_000;

/// Commands that wait for other clients' writes. The log may hold an identical command of another client.
const BLOCKING: [&str; 8] =
    ["blpop", "brpop", "blmove", "brpoplpush", "blmpop", "bzpopmin", "bzpopmax", "bzmpop"];

/// The state of the checks.
#[derive(Debug, Default)]
pub struct Check {
    writes: Writes,
    /// The node that led a group in a term.
    leaders: BTreeMap<(u32, u64), u64>,
    /// Commands that were answered, may be writes, and are in no entry yet.
    unlogged: HashMap<Fingerprint, VecDeque<Unlogged>>,
    unlogged_order: VecDeque<(u64, Fingerprint)>,
    suspected: VecDeque<(u64, String)>,
    /// Commands that were sent before this are not checked.
    unreliable_until_ns: u64,
    /// Writes that were checked against the second guarantee.
    pub checked: u64,
    /// Writes that could not be checked, since packets were missed.
    pub unchecked: u64,
}

#[derive(Debug)]
struct Unlogged {
    answered_ns: u64,
    what: String,
}

impl Check {
    /// Starts checking after [`WARM_UP_NS`].
    pub fn new(now_ns: u64) -> Check {
        Check { unreliable_until_ns: now_ns + WARM_UP_NS, ..Check::default() }
    }

    /// Checks an event.
    pub fn note(&mut self, event: &Event, names: &Names) {
        for (id, command) in self.writes.note(event) {
            self.note_logged(id, command, event.time_ns, names);
        }
        match &event.what {
            What::Peer(PeerEvent::Message {
                call, message: PeerMessage::Append(append), ..
            }) => {
                if let (Some(group), Some(vote)) = (call.group, append.vote) {
                    self.note_leader(group, vote, event.time_ns);
                }
            }
            // At the caller's end the same command is captured a second time.
            What::Command(exchange) if event.ends.end == End::Server => {
                self.note_reply(exchange, event, names);
            }
            _ => {}
        }
    }

    /// Packets were lost: commands in flight cannot be checked.
    pub fn note_loss(&mut self, now_ns: u64) {
        self.unreliable_until_ns = self.unreliable_until_ns.max(now_ns);
        self.suspected.clear();
        self.unlogged.clear();
        self.unlogged_order.clear();
    }

    /// The violations that no loss explains.
    pub fn violations(&mut self, now_ns: u64) -> Vec<String> {
        while let Some((answered_ns, command)) = self.unlogged_order.front().copied()
            && (answered_ns + UNLOGGED_NS < now_ns || self.unlogged_order.len() > UNLOGGED_MAX)
        {
            self.unlogged_order.pop_front();
            let Some(list) = self.unlogged.get_mut(&command) else { continue };
            if list.front().is_some_and(|unlogged| unlogged.answered_ns <= answered_ns) {
                list.pop_front();
            }
            if list.is_empty() {
                self.unlogged.remove(&command);
            }
        }
        let mut violations = Vec::new();
        while let Some((suspected_ns, _)) = self.suspected.front()
            && suspected_ns + CONFIRMATION_NS < now_ns
        {
            violations.extend(self.suspected.pop_front().map(|(_, violation)| violation));
        }
        violations
    }

    fn note_leader(&mut self, group: u32, vote: raft::Vote, now_ns: u64) {
        let raft::Vote { term, node, .. } = vote;
        let leader = self.leaders.insert((group, term), node).unwrap_or(node);
        if leader != node {
            let group = describe::group(Some(group));
            let what = format!("{group} has two leaders in term {term}: nodes {leader} and {node}");
            self.suspect(now_ns, what);
        }
    }

    fn note_reply(&mut self, exchange: &Exchange, event: &Event, names: &Names) {
        let path = self.writes.path(exchange, names);
        if !is_success(exchange) || is_blocking(&exchange.request) {
            return;
        }
        let what = || {
            let request = describe::command(exchange, false);
            format!("{request} of {} at {}", event.ends.caller, names.of(event.ends.server))
        };
        let Some(id) = path.entry else {
            // Most of these are reads, which are never logged. A command that returns a string or an array only
            // reads, unless it is an EXEC.
            let kind = exchange.reply.as_ref().map(|reply| reply.kind);
            let Some(command) = exchange.request.fingerprint else { return };
            let may_write = matches!(kind, Some(Kind::Status | Kind::Integer));
            if !may_write && exchange.queued.is_empty() {
                return;
            }
            let unlogged = Unlogged { answered_ns: exchange.answered_ns, what: what() };
            self.unlogged.entry(command).or_default().push_back(unlogged);
            self.unlogged_order.push_back((exchange.answered_ns, command));
            return;
        };
        if exchange.asked_ns < self.unreliable_until_ns {
            self.unchecked += 1;
            return;
        }
        let Some(entry) = self.writes.entry(id) else { return };
        let needed = self.followers_needed(entry, exchange.asked_ns, names);
        let in_time = |(_, ns): &&(_, u64)| *ns <= exchange.answered_ns;
        let acknowledged = entry.acknowledged.iter().filter(in_time).count();
        // An unacknowledged entry proves nothing before the follower's replies are understood.
        let observed = |(to, sent_ns): &(SocketAddr, u64)| {
            self.writes
                .acknowledging
                .get(&(id.0, *to))
                .is_some_and(|observed_ns| observed_ns <= sent_ns)
        };
        let Some(needed) = needed.filter(|_| entry.sent.iter().all(observed)) else {
            self.unchecked += 1;
            return;
        };
        self.checked += 1;
        if acknowledged < needed {
            let what = format!(
                "{} was answered when {acknowledged} of {needed} followers had entry {} of {}",
                what(),
                id.1,
                describe::group(Some(id.0)),
            );
            self.suspect(exchange.answered_ns, what);
        }
    }

    /// A command was logged: it must not have been answered before.
    fn note_logged(&mut self, id: EntryId, command: Fingerprint, now_ns: u64, names: &Names) {
        let Some(list) = self.unlogged.get_mut(&command) else { return };
        let Some(unlogged) = list.pop_front() else { return };
        if unlogged.answered_ns < self.unreliable_until_ns {
            return;
        }
        let Some(entry) = self.writes.entry(id) else { return };
        let Some(needed) = self.followers_needed(entry, unlogged.answered_ns, names) else {
            self.unchecked += 1;
            return;
        };
        self.checked += 1;
        if needed > 0 {
            let (group, index) = (describe::group(Some(id.0)), id.1);
            let what = format!(
                "{} was answered before entry {index} of {group} was sent to any follower",
                unlogged.what
            );
            self.suspect(now_ns, what);
        }
    }

    /// How many followers must have an entry on disk besides the leader. `None` if some followers were not
    /// observed by then, as those may have made the quorum. With an even number of replicas, one of them is
    /// joining or leaving, and may not vote.
    fn followers_needed(&self, entry: &Entry, by_ns: u64, names: &Names) -> Option<usize> {
        let observed = self.writes.acknowledging.iter();
        let observed = observed.filter(|((group, _), ns)| *group == entry.id.0 && **ns <= by_ns);
        let replicas = names.replicas(entry.id.0);
        if replicas == 0 {
            // Without a topology, the observed followers are taken for all.
            return Some(observed.count() / 2).filter(|needed| *needed > 0);
        }
        let nodes = observed.filter_map(|((_, at), _)| names.at(*at)).map(|named| named.node);
        let followers: BTreeSet<u64> = nodes.filter(|node| *node != entry.leader).collect();
        (followers.len() + 1 >= replicas).then_some((replicas - 1) / 2)
    }

    fn suspect(&mut self, now_ns: u64, what: String) {
        self.suspected.push_back((now_ns, what));
    }
}

fn is_blocking(request: &Request) -> bool {
    BLOCKING.iter().any(|word| request.is(0, word))
}

#[cfg(test)]
mod tests;
