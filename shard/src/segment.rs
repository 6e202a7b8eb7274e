//! A segment: consecutive commands from one connection on their way to the leader and back.
//!
//! A connection decodes everything that one read returned, answers what it can at once, and puts
//! the rest into one segment. The replies come back in the segment, encoded and in order, so a
//! pipeline of any mix costs one round trip. The same type carries the commands of the leader's own
//! clients (`batch`) and those of followers (`forward`).
//!
//! A command that may block (BLPOP) has a segment of its own.
//!
//! Invariants: replying to a segment's operations in order replies to its commands in order; a
//! connection has at most one segment in flight.

use std::sync::Arc;

use bytes::BytesMut;
use keyspace::Args;
use keyspace::entry::{Effects, EntryWriter, Record};
use resp::{Protocol, Reply};
use tokio::time::Instant;

use crate::base::long_work;
use crate::base::measure::command_log::Logged;
use crate::base::measure::errors;
use crate::base::measure::report::Report;
use crate::blocked::{Blocking, Ending};
use crate::delivery::SegmentReceiver;
use crate::migration::Admission;
use crate::receipts::Receipt;
use crate::user_name::ScriptUser;
use crate::watch::{Home, Watch, WatchEpoch, WatchFlag};

/// What one operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpKind {
    /// The next record of `writes`: replicated.
    Write,
    /// The next record of `reads`: run only on the leader, at this position in the order.
    Read,
    /// The next `count` bytes of `literals`: a reply that is already known.
    Literal,
}

/// Consecutive operations of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Op {
    /// What they do.
    pub kind: OpKind,
    /// How many records; for literals, how many bytes.
    pub count: u32,
    /// The replies are dropped (CLIENT REPLY OFF or SKIP).
    pub silent: bool,
}

/// How a segment ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// It is in flight.
    #[default]
    Pending,
    /// Everything was executed; `out` has the replies.
    Done,
    /// Certainly not executed: the node that received it does not lead.
    NotLeader,
    /// Certainly not executed: the shard that received it does not own all of its slots, or is
    /// about to give some away.
    Moved,
    /// The writes may or may not have been executed.
    Unknown(UnknownCause),
    /// Certainly not executed: no leader took it in time, or its client has left.
    Unavailable,
    /// Certainly not executed: it is an EXEC whose watch has to be renewed first.
    WatchOutdated,
}

/// Why it is unknown whether writes were executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCause {
    /// Leadership was lost while they were on their way into the log.
    Leadership,
    /// They are in the leader's log, but no quorum of the replicas answers the leader.
    Quorum,
    /// They were sent to the leader, which does not answer.
    Leader,
}

impl UnknownCause {
    /// The reply to the client.
    pub fn reply(self) -> Reply<'static> {
        Reply::error(match self {
            UnknownCause::Leadership => {
                "UNKNOWN leadership was lost before a quorum acknowledged the command: it may or may \
                 not be executed"
            }
            UnknownCause::Quorum => {
                "UNKNOWN no quorum of the shard's replicas answers its leader: the command may or may \
                 not be executed"
            }
            UnknownCause::Leader => {
                "UNKNOWN the shard's leader does not answer: the command may or may not be executed"
            }
        })
    }
}

/// Which data a segment's reads saw, for client-side caching. Later variants are less certain to be current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Seen {
    /// This replica's data.
    #[default]
    Here,
    /// Another replica's of the same shard, which had applied all entries up to this index.
    Through(std::cmp::Reverse<u64>),
    /// Another shard's.
    Elsewhere,
}

/// Capacity that each buffer keeps for its next use: enough for a usual pipeline. Every connection
/// that ever wrote has a segment, so ten thousand of them must not keep a megabyte each.
const KEPT_BYTES: usize = 16 * 1024;

/// Once a segment's replies exceed this, its further reads are answered with an error. Otherwise a
/// few short requests for long values could fill the node's memory.
pub const REPLIES_BYTES_MAX: usize = 256 * 1024 * 1024;

const REPLY_OMITTED: Reply<'static> = Reply::error(
    "ERR reply omitted, since the replies before it are too long: send fewer commands at a time",
);

static EXECUTED_REPLY_OMITTED: Reply<'static> = Reply::error(
    "ERR the command was executed, but its reply is omitted, since those before it are too long: send fewer commands \
     at a time",
);

/// Whether a segment's replies have reached their limit.
pub fn is_long(out: &BytesMut) -> bool {
    out.len() > REPLIES_BYTES_MAX
}

/// What stands for the reply of a write beyond that limit.
pub fn omit_executed<'r>(reply: &'r Reply<'r>) -> &'r Reply<'r> {
    match reply {
        Reply::Status(_) | Reply::Error(_) | Reply::Integer(_) | Reply::Null | Reply::NullArray => {
            reply
        }
        _ => &EXECUTED_REPLY_OMITTED,
    }
}

/// Appends the reply of a segment's read.
pub fn put_read(reply: &Reply<'_>, protocol: Protocol, out: &mut BytesMut) {
    let reply = if is_long(out) { &REPLY_OMITTED } else { reply };
    long_work::encode(reply, protocol, out);
}

/// See the module's documentation.
#[derive(Default)]
pub struct Segment {
    /// The operations in order.
    pub ops: Vec<Op>,
    /// Records for the log.
    pub writes: EntryWriter,
    /// Records that only the leader runs.
    pub reads: EntryWriter,
    /// Replies that are already known.
    pub literals: BytesMut,
    /// The encoding of the replies.
    pub protocol: Protocol,
    /// The replies.
    pub out: BytesMut,
    /// The end of each command's reply of the last transaction in `out`. Needed when the connection
    /// itself answers some of the transaction's commands.
    pub ends: Vec<u32>,
    /// How it ended.
    pub outcome: Outcome,
    /// The index of the entry that carried the writes.
    pub index: u64,
    /// The client of this node that sent it; 0: another node's client, or none.
    pub client: u64,
    /// Which data its reads saw.
    pub seen: Seen,
    /// When all its slots were found to be served here.
    pub admission: Admission,
    /// A command has keys of several slots, or reaches keys that it does not name. Then the segment runs only on a
    /// shard that owns all slots.
    pub needs_all_slots: bool,
    /// On a forwarded segment: by what the node of its client recognizes it in the log.
    pub receipt: Option<Receipt>,
    /// When it was first held back because its slots are moving. A batch that checks it again does not extend that.
    pub held_since: Option<Instant>,
    /// The watch of the EXEC that is this segment's only operation.
    pub watch: Option<Arc<WatchFlag>>,
    /// For a forwarded EXEC: the session under which the leader keeps the watch.
    pub watch_session: Option<u64>,
    /// For an EXEC whose watch can be renewed: it runs only in this epoch.
    pub watch_epoch: Option<WatchEpoch>,
    /// Whether it contains scripts. Then it runs on a draft, before its entry exists.
    pub has_scripts: bool,
    /// The user that scripts run as; `None`: without restrictions.
    pub script_user: Option<ScriptUser>,
    /// Segments that ran on a draft. This segment has no client, and carries their effects.
    pub drafted: Vec<Box<Segment>>,
    /// Its only operation is a command that may wait.
    pub blocking: Option<Blocking>,
    /// Its slow commands and large replies, for the node that knows their client.
    pub logged: Vec<Logged>,
    /// On a forwarded segment: the statistics that the node of its client keeps instead of the leader.
    pub report: Option<Box<Report>>,
    /// Who receives it when it is finished.
    pub return_to: Option<SegmentReceiver>,
}

impl Segment {
    /// Clears it for the next use. Each buffer keeps a capacity of up to [`KEPT_BYTES`].
    pub fn clear(&mut self) {
        self.ops.clear();
        self.writes.clear();
        self.writes.shrink_to(KEPT_BYTES);
        self.reads.clear();
        self.reads.shrink_to(KEPT_BYTES);
        for buffer in [&mut self.literals, &mut self.out] {
            buffer.clear();
            if buffer.capacity() > KEPT_BYTES {
                *buffer = BytesMut::new();
            }
        }
        self.ends.clear();
        self.outcome = Outcome::Pending;
        self.index = 0;
        self.client = 0;
        self.seen = Seen::Here;
        self.admission = Admission::NONE;
        self.needs_all_slots = false;
        self.receipt = None;
        self.held_since = None;
        self.watch = None;
        self.watch_session = None;
        self.watch_epoch = None;
        self.has_scripts = false;
        self.script_user = None;
        self.drafted.clear();
        self.blocking = None;
        self.logged.clear();
        self.report = None;
        self.return_to = None;
    }

    /// A copy with what it takes to compute the replies from an entry that has its writes.
    pub fn without_writes(&self) -> Box<Segment> {
        let mut copy = Box::new(Segment {
            ops: self.ops.clone(),
            literals: self.literals.clone(),
            protocol: self.protocol,
            client: self.client,
            blocking: self.blocking.clone(),
            ..Segment::default()
        });
        if self.reads.records() > 0 {
            copy.reads.append(&self.reads);
        }
        copy
    }

    /// Whether it has no operations.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Whether it must go through the log.
    pub fn has_writes(&self) -> bool {
        self.writes.records() > 0
    }

    /// Whether it can be sent again after an unknown outcome, since it only reads.
    pub fn is_repeatable(&self) -> bool {
        !self.has_writes() || self.blocking.as_ref().is_some_and(|blocking| !blocking.writes())
    }

    /// Whether its client wants no replies. For segments with one operation.
    pub fn is_silent(&self) -> bool {
        self.ops.first().is_some_and(|op| op.silent)
    }

    /// Ends a blocking segment without running its command again.
    pub fn end_wait(&mut self, ending: Ending) {
        self.out.clear();
        if let Some(reply) = ending.reply() {
            if let Reply::Error(text) = &reply {
                errors::count(text);
            }
            if !self.is_silent() {
                reply.encode(self.protocol, &mut self.out);
            }
        }
        self.outcome = Outcome::Done;
    }

    /// Bytes of the requests and known replies.
    pub fn bytes(&self) -> usize {
        self.writes.bytes() + self.reads.bytes() + self.literals.len()
    }

    /// Adds a write.
    pub fn write(&mut self, db: u8, args: Args<'_>, silent: bool) {
        match args.last() {
            Some(last) if last.len() >= long_work::LARGE_BYTES => {
                long_work::run(|| self.writes.command(db, args));
            }
            _ => self.writes.command(db, args),
        }
        self.push(OpKind::Write, 1, silent);
    }

    /// Advances the log's time before the reads. Needed when they found keys that expired after the
    /// last entry.
    pub fn advance_time(&mut self) {
        self.writes.command(0, &[b"ringfort.time"]);
        self.ops.insert(0, Op { kind: OpKind::Write, count: 1, silent: true });
    }

    /// Removes that write, to try again.
    pub fn undo_advance_time(&mut self) {
        self.writes.clear();
        self.ops.remove(0);
    }

    /// Adds the effects of scripts. They have no reply.
    pub fn effects(&mut self, effects: &Effects) {
        self.writes.effects(effects);
        self.push(OpKind::Write, 1, true);
    }

    /// The segments that have clients: this one, or those that it carries.
    pub fn into_client_segments(mut self: Box<Segment>) -> Vec<Box<Segment>> {
        match self.drafted.is_empty() {
            true => vec![self],
            false => std::mem::take(&mut self.drafted),
        }
    }

    /// The same segments, in place.
    pub fn client_segments_mut(self: &mut Box<Segment>) -> &mut [Box<Segment>] {
        match self.drafted.is_empty() {
            true => std::slice::from_mut(self),
            false => &mut self.drafted,
        }
    }

    /// Adds a read.
    pub fn read(&mut self, db: u8, args: Args<'_>, silent: bool) {
        self.reads.command(db, args);
        self.push(OpKind::Read, 1, silent);
    }

    /// Adds a transaction. It goes through the log if it writes or is watched.
    pub fn transaction(
        &mut self,
        writes: bool,
        watch: Option<&Watch>,
        commands: &[(u8, Vec<&[u8]>)],
        silent: bool,
    ) {
        let (records, kind) = match writes {
            true => (&mut self.writes, OpKind::Write),
            false => (&mut self.reads, OpKind::Read),
        };
        let watched = watch.map_or(&[][..], |watch| &watch.keys[..]);
        records.transaction(
            watch.map_or(0, |watch| watch.term),
            watched.iter().map(|(db, key)| (*db, &key[..])),
            commands.iter().map(|(db, args)| (*db, &args[..])),
        );
        self.push(kind, 1, silent);
        if let Some(watch) = watch {
            self.attach_watch(watch);
        }
    }

    /// Replaces the watch of a segment whose only operation is an EXEC by the renewed one.
    pub fn replace_watch(&mut self, watch: &Watch) {
        let before = std::mem::take(&mut self.writes);
        let Ok(Some(Record::Transaction { watched, commands, .. })) = before.reader().next_record()
        else {
            panic!("a watched segment has one transaction");
        };
        let commands = commands.iter().map(|(db, args)| (*db, &args[..]));
        self.writes.transaction(watch.term, watched.into_iter(), commands);
        (self.watch, self.watch_session) = (None, None);
        self.attach_watch(watch);
    }

    /// Attaches the watch to a segment whose only operation is an EXEC.
    fn attach_watch(&mut self, watch: &Watch) {
        self.watch_epoch = watch.shadow.as_ref().map(|shadow| shadow.epoch);
        match watch.home {
            Home::Here => self.watch = Some(watch.flag.clone()),
            Home::At(_) => self.watch_session = Some(watch.session),
        }
    }

    /// Adds a reply that is already known.
    pub fn literal(&mut self, reply: &Reply<'_>, protocol: Protocol) {
        let before = self.literals.len();
        reply.encode(protocol, &mut self.literals);
        let bytes = u32::try_from(self.literals.len() - before)
            .expect("known replies are a few bytes to a few megabytes");
        self.push(OpKind::Literal, bytes, false);
    }

    /// Adds operations, merged with the previous ones if possible.
    pub fn push(&mut self, kind: OpKind, count: u32, silent: bool) {
        match self.ops.last_mut() {
            // Literals are not merged, so that each counts as one reply.
            Some(last) if last.kind == kind && last.silent == silent && kind != OpKind::Literal => {
                last.count += count;
            }
            _ => self.ops.push(Op { kind, count, silent }),
        }
    }

    /// Answers every command with `error`. Known replies stay.
    pub fn refuse(&mut self, error: &Reply<'_>) {
        self.out.clear();
        self.ends.clear();
        let mut literals = &self.literals[..];
        for op in &self.ops {
            if op.kind == OpKind::Literal {
                let (reply, rest) = literals.split_at(op.count as usize);
                self.out.extend_from_slice(reply);
                literals = rest;
                continue;
            }
            for _ in 0..op.count {
                if let Reply::Error(text) = error {
                    errors::count(text);
                }
                if !op.silent {
                    error.encode(self.protocol, &mut self.out);
                }
            }
        }
    }
}

/// Calls `look` for each command of a segment's records.
pub fn each_command(records: &EntryWriter, look: &mut dyn FnMut(Args<'_>)) {
    let mut records = records.reader();
    while let Ok(Some(record)) = records.next_record() {
        each_command_of(&record, look);
    }
}

/// Calls `look` for each command of a record.
pub fn each_command_of(record: &Record<'_>, look: &mut dyn FnMut(Args<'_>)) {
    match record {
        Record::Command { args, .. } | Record::Waiter { args, .. } => look(args),
        Record::Transaction { commands, .. } => commands.iter().for_each(|(_, args)| look(args)),
        Record::Ready { .. } => {}
        Record::Effects { .. } => unreachable!("only a leader's own batch has such a record"),
    }
}
