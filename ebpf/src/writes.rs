//! Correlates a write's messages: the client's command, the forwarded one, the log entry that holds it, its
//! acknowledgements, and the reply. No I/O.
//!
//! No id accompanies a write from end to end. A command is recognised in forwarded requests and in entries by
//! its fingerprint, and the response to a forwarded one names its entry. Identical commands in flight are
//! told apart by their order: entries commit in order, and replies follow in the same order.
//! (docs/decisions/0010-tracing.md)

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::SocketAddr;

use crate::client::{Exchange, Kind};
use crate::fingerprint::Fingerprint;
use crate::grpc::{Call, PeerEvent, PeerMessage, commands, matched_index, records_of};
use crate::names::Names;
use crate::tcp::End;
use crate::wire::{Event, What};
use proto::raft;

/// How long an entry or a forwarded command is remembered: longer than any client waits for a reply.
const RETENTION_NS: u64 = 10_000_000_000;
/// Commands remembered at most: those of some seconds at the highest rate of a cluster on one machine.
const COMMANDS_MAX: usize = 1 << 20;

/// A group, and the index of an entry in its log.
pub type EntryId = (u32, u64);

/// The caller, its stream, and the id of a request on that.
type ForwardId = (SocketAddr, u32, u64);

/// A log entry, as far as it was captured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its group and index.
    pub id: EntryId,
    /// The term in which it was first sent.
    pub term: u64,
    /// The node that sent it.
    pub leader: u64,
    /// How many commands it holds.
    pub commands: u64,
    /// When it was first sent to each follower, in order.
    pub sent: Vec<(SocketAddr, u64)>,
    /// When each follower acknowledged that it is on its disk, in order.
    pub acknowledged: Vec<(SocketAddr, u64)>,
}

/// A command that was forwarded to the leader's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// The node that forwarded it.
    pub from: Option<u64>,
    /// The address that it was sent to.
    pub to: SocketAddr,
    /// When it was sent.
    pub sent_ns: u64,
    /// When the response came, and the entry's index; 0 if there is no entry.
    pub answered: Option<(u64, u64)>,
}

/// The way of a command through the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WritePath {
    /// How it was forwarded, if the client's node did not lead.
    pub forward: Option<Forward>,
    /// Its log entry, if it is a write.
    pub entry: Option<EntryId>,
}

/// Entries and forwarded commands of the last seconds.
#[derive(Debug, Default)]
pub struct Writes {
    entries: BTreeMap<EntryId, Entry>,
    /// Entries that hold a command, oldest first, and when they were first captured.
    by_command: HashMap<Fingerprint, VecDeque<(EntryId, u64)>>,
    commands: usize,
    forwards: HashMap<ForwardId, (Forward, Vec<Fingerprint>)>,
    forwards_by_command: HashMap<Fingerprint, VecDeque<ForwardId>>,
    /// Entries and forwarded commands with their times, in the order in which they expire.
    expiring: VecDeque<(u64, Expiring)>,
    /// Term and index of each group's last entry, to recognise entries that are sent again.
    last: BTreeMap<u32, (u64, u64)>,
    /// When a follower's address first acknowledged something of a group.
    pub acknowledging: HashMap<(u32, SocketAddr), u64>,
}

#[derive(Debug)]
enum Expiring {
    Entry(EntryId, Vec<Fingerprint>),
    Forward(ForwardId),
}

impl Writes {
    /// Takes a message between nodes; returns the commands that it adds to the log.
    pub fn note(&mut self, event: &Event) -> Vec<(EntryId, Fingerprint)> {
        self.expire(event.time_ns);
        let What::Peer(PeerEvent::Message { call, message, .. }) = &event.what else {
            return Vec::new();
        };
        let (server, now_ns) = (event.ends.server, event.time_ns);
        match message {
            PeerMessage::Append(append) => return self.append(call, append, server, now_ns),
            PeerMessage::Appended(reply) => {
                let Some(group) = call.group else { return Vec::new() };
                self.acknowledging.entry((group, server)).or_insert(now_ns);
                if let Some(index) = matched_index(reply) {
                    self.acknowledge(group, index, server, now_ns);
                }
            }
            PeerMessage::Execute(execute) if event.ends.end == End::Server => {
                let mut found = Vec::new();
                let _ = records_of(&execute.writes, &mut |_, command| found.extend(command));
                if found.is_empty() {
                    return Vec::new();
                }
                let id = (event.ends.caller, call.stream, execute.id);
                for command in &found {
                    self.forwards_by_command.entry(*command).or_default().push_back(id);
                }
                self.commands += found.len();
                let forward =
                    Forward { from: call.from, to: server, sent_ns: now_ns, answered: None };
                self.forwards.insert(id, (forward, found));
                self.expiring.push_back((now_ns, Expiring::Forward(id)));
            }
            PeerMessage::Executed(executed) => {
                let id = (event.ends.caller, call.stream, executed.id);
                if let Some((forward, _)) = self.forwards.get_mut(&id) {
                    forward.answered = Some((now_ns, executed.index));
                }
            }
            _ => {}
        }
        Vec::new()
    }

    /// Finds the way of an answered command. Removes the match, so that each occurrence of a command in the
    /// log is returned once.
    pub fn path(&mut self, exchange: &Exchange, names: &Names) -> WritePath {
        let Some(command) = exchange.request.fingerprint.filter(|_| !is_queued(exchange)) else {
            return WritePath::default();
        };
        let during = exchange.asked_ns..=exchange.answered_ns;
        let mut forward = self.take_forward(command, |forward| during.contains(&forward.sent_ns));
        // A response without an entry comes from a node that no longer led; the command was forwarded again.
        while forward.as_ref().is_some_and(|forward| matches!(forward.answered, Some((_, 0))))
            && let Some(next) = self.take_forward(command, |next| during.contains(&next.sent_ns))
        {
            forward = Some(next);
        }
        let named_entry = forward.as_ref().and_then(|forward| {
            let (_, index) = forward.answered.filter(|(_, index)| *index > 0)?;
            Some((names.at(forward.to)?.shard, index))
        });
        let Some(found) = self.by_command.get_mut(&command) else {
            return WritePath { forward, entry: None };
        };
        let index = found.iter().position(|(id, seen_ns)| match named_entry {
            Some(named_entry) => *id == named_entry,
            None => *seen_ns >= exchange.asked_ns,
        });
        let entry = index.and_then(|index| found.remove(index)).map(|(id, _)| id);
        if found.is_empty() {
            self.by_command.remove(&command);
        }
        WritePath { forward, entry }
    }

    /// Returns what is known about an entry.
    pub fn entry(&self, id: EntryId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    fn append(
        &mut self,
        call: &Call,
        append: &raft::AppendRequest,
        server: SocketAddr,
        now_ns: u64,
    ) -> Vec<(EntryId, Fingerprint)> {
        let Some(group) = call.group else { return Vec::new() };
        let vote = append.vote.unwrap_or_default();
        let mut noted = Vec::new();
        for (id, body) in append.entries.iter().filter_map(|e| Some((e.id?, e.body.as_ref()?))) {
            let raft::entry::Body::Payload(payload) = body else { continue };
            let entry_id = (group, id.index);
            let last = self.last.entry(group).or_default();
            if (id.term, id.index) > *last {
                *last = (id.term, id.index);
                let mut found = Vec::new();
                let mut count = 0;
                let mut emit = |commands, command| {
                    count += commands;
                    found.extend(command);
                };
                if commands(payload, &mut emit).is_none() {
                    continue;
                }
                for command in &found {
                    self.by_command.entry(*command).or_default().push_back((entry_id, now_ns));
                }
                self.commands += found.len();
                let entry = Entry {
                    id: entry_id,
                    term: vote.term,
                    leader: vote.node,
                    commands: count,
                    ..Entry::default()
                };
                self.entries.insert(entry_id, entry);
                noted.extend(found.iter().map(|command| (entry_id, *command)));
                self.expiring.push_back((now_ns, Expiring::Entry(entry_id, found)));
            }
            if let Some(entry) = self.entries.get_mut(&entry_id)
                && !entry.sent.iter().any(|(to, _)| *to == server)
            {
                entry.sent.push((server, now_ns));
            }
        }
        noted
    }

    /// A follower has everything up to this entry.
    fn acknowledge(&mut self, group: u32, index: u64, server: SocketAddr, now_ns: u64) {
        for (_, entry) in self.entries.range_mut((group, 0)..=(group, index)).rev() {
            // Then all earlier entries were acknowledged before, too.
            if entry.acknowledged.iter().any(|(by, _)| *by == server) {
                return;
            }
            entry.acknowledged.push((server, now_ns));
        }
    }

    fn take_forward(
        &mut self,
        command: Fingerprint,
        fits: impl Fn(&Forward) -> bool,
    ) -> Option<Forward> {
        let ids = self.forwards_by_command.get_mut(&command)?;
        let fitting = |id| self.forwards.get(id).is_some_and(|(forward, _)| fits(forward));
        let index = ids.iter().position(fitting)?;
        let id = ids.remove(index)?;
        self.forwards.get(&id).map(|(forward, _)| forward.clone())
    }

    fn expire(&mut self, now_ns: u64) {
        while let Some((noted_ns, _)) = self.expiring.front()
            && (noted_ns + RETENTION_NS < now_ns || self.commands > COMMANDS_MAX)
        {
            match self.expiring.pop_front().expect("the first").1 {
                Expiring::Entry(id, commands) => {
                    self.entries.remove(&id);
                    self.commands -= commands.len();
                    for command in commands {
                        remove_from(&mut self.by_command, command, |(entry, _)| *entry == id);
                    }
                }
                Expiring::Forward(id) => {
                    let Some((_, commands)) = self.forwards.remove(&id) else { continue };
                    self.commands -= commands.len();
                    for command in commands {
                        remove_from(&mut self.forwards_by_command, command, |known| *known == id);
                    }
                }
            }
        }
    }
}

/// Removes the first match from a command's list, and the list if it is empty then.
fn remove_from<T>(
    lists: &mut HashMap<Fingerprint, VecDeque<T>>,
    command: Fingerprint,
    fits: impl Fn(&T) -> bool,
) {
    let Some(list) = lists.get_mut(&command) else { return };
    if let Some(index) = list.iter().position(fits) {
        list.remove(index);
    }
    if list.is_empty() {
        lists.remove(&command);
    }
}

/// Whether a reply means that the command was executed.
pub fn is_success(exchange: &Exchange) -> bool {
    let reply = exchange.reply.as_ref();
    reply.is_some_and(|reply| reply.kind != Kind::Error) && !is_queued(exchange)
}

/// Whether a command was queued for EXEC.
fn is_queued(exchange: &Exchange) -> bool {
    let reply = exchange.reply.as_ref();
    reply.is_some_and(|reply| reply.kind == Kind::Status && reply.text == b"QUEUED")
}
