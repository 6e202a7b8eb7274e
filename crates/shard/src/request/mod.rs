//! A request: consecutive commands of one connection that a leader executes together.
//!
//! A connection decodes everything that one read returned, answers what it can at once, and puts the rest into one
//! request. The replies come back encoded and in order, so a pipeline of any mix costs one round trip. The same type
//! carries the commands of the leader's own clients and those that other nodes forward (`message`).
//!
//! Invariant: replying to a request's operations in order replies to its commands in order.

mod beyond_memory;
mod delivery;
mod hangups;
mod message;
mod replies;
mod report;
mod response;
mod room;
mod segment;
mod ticket;
mod user;

use std::sync::Arc;

use bytes::BytesMut;
use keyspace::Args;
use keyspace::across::Reach;
use keyspace::command::Flags;
use keyspace::entry::{EntryWriter, Record, RequestId};
use resp::{ArgVec, Protocol, Reply};

pub use self::beyond_memory::BeyondMemory;
pub(crate) use self::delivery::{Caller, Deliveries};
pub use self::delivery::{Inbox, SegmentReceiver};
pub use self::hangups::Hangups;
pub(crate) use self::message::decode_request;
pub use self::message::{MESSAGE_BYTES_MAX, outcome_of};
pub use self::replies::Replies;
pub use self::response::{Outcome, Response, Seen, UnknownCause};
pub(crate) use self::room::Measured;
pub use self::segment::Segment;
pub(crate) use self::segment::Staged;
pub use self::ticket::{BlockedNote, Blocking, Ending, Ticket};
pub use self::user::{DEFAULT_USER, ScriptUser, UserName};
use crate::long_commands::{copying, copying_in_turn};
use crate::watch::{ExecWatch, Watch};

/// Capacity that each buffer keeps for its next use: enough for a usual pipeline. Every connection
/// that ever wrote has a segment, so ten thousand of them must not keep a megabyte each.
const KEPT_BYTES: usize = 16 * 1024;

/// See the module's documentation.
#[derive(Default)]
pub struct Request {
    /// The encoding of the replies.
    pub protocol: Protocol,
    /// The client of this node that sent it; 0: none. For another node's client, its `alias`.
    pub client: u64,
    /// If it is forwarded: a number for its client that no client of another node has, for NOLOOP; 0: none is needed.
    pub alias: u64,
    /// When all its slots were found to be served here.
    pub admission: Admission,
    /// A command has keys of several slots, or reaches keys that it does not name. Then the request runs only on a
    /// shard that owns all slots.
    pub needs_all_slots: bool,
    /// Its sender takes [`Outcome::TooLong`] and a part of the replies, and then sends each [`Request::piece`].
    pub may_divide: bool,
    /// The bytes of replies that its sender has memory for; 0: any.
    pub room: usize,
    /// It is a read that this node's replica may answer, though not at once.
    pub is_local: bool,
    /// Such a read does not count as an access of its keys (CLIENT NO-TOUCH).
    pub is_untouched: bool,
    /// Its writes may have reads among them, or commands that [copy data](keyspace::command::DataCopy).
    pub(crate) copies_data: bool,
    /// If it is forwarded: by what the node of its client recognizes it in the log.
    pub receipt: Option<Receipt>,
    kind: Kind,
    /// The operations in order.
    pub(crate) ops: Vec<Op>,
    /// Records for the log.
    pub(crate) writes: EntryWriter,
    /// Records that only the leader runs.
    pub(crate) reads: EntryWriter,
    /// Replies that are already known.
    pub(crate) literals: BytesMut,
}

/// How a leader has to run a request.
#[derive(Clone, Default)]
enum Kind {
    /// Commands and transactions, in any mix. They run when their entry is applied.
    #[default]
    Pipeline,
    /// The same with scripts. All of it runs on a draft, before its entry exists.
    Scripts(RunAs),
    /// One EXEC with a watch, and nothing else. With scripts, it runs on a draft.
    Watched(ExecWatch, Option<RunAs>),
    /// One command that may wait (BLPOP), and nothing else.
    Blocking(Blocking),
}

/// The user that a request's scripts run as; `None`: without restrictions.
#[derive(Clone, Debug, Default)]
pub struct RunAs(pub Option<ScriptUser>);

/// The commands between MULTI and EXEC, with their databases.
pub struct Transaction<'a> {
    /// In their order.
    pub commands: &'a [(u8, Vec<&'a [u8]>)],
    /// Whether one of them may change data.
    pub writes: bool,
    /// If one of them is a script.
    pub scripts: Option<RunAs>,
    /// The client's watch.
    pub watch: Option<&'a Watch>,
}

/// The generation of a shard's slots at which some commands' slots were all served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Admission(pub(crate) u64);

impl Admission {
    /// The slots have to be checked again.
    pub const NONE: Admission = Admission(0);
}

/// Identifies a forwarded request in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The request.
    pub id: RequestId,
    /// It is executed in this term or never.
    pub term: u64,
    /// Its lane, if its sender has no replica of the shard and will ask the followers.
    pub lane: Option<u32>,
}

/// What one operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpKind {
    /// The next record of `writes`: replicated.
    Write,
    /// The next record of `reads`: run only on the leader, at this position in the order.
    Read,
    /// The next `count` bytes of `literals`: a reply that is already known.
    Literal,
}

/// Consecutive operations of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Op {
    /// What they do.
    pub(crate) kind: OpKind,
    /// How many records; for literals, how many bytes.
    pub(crate) count: u32,
    /// The replies are dropped (CLIENT REPLY OFF or SKIP).
    pub(crate) silent: bool,
}

impl Op {
    /// Splits the reply of a literal off the request's remaining literals.
    pub(crate) fn take_literal<'a>(&self, literals: &mut &'a [u8]) -> &'a [u8] {
        literals.split_off(..self.count as usize).expect("literals and operations match")
    }
}

/// One item of a request, for splitting it between shards.
pub enum Part<'a> {
    /// An encoded reply that is already known.
    Reply(&'a [u8]),
    /// A command or a transaction.
    Record {
        /// Its commands.
        record: Record<'a>,
        /// Whether it goes through the log.
        is_write: bool,
        /// Whether its reply is dropped.
        silent: bool,
    },
}

/// Building a request.
impl Request {
    /// Adds a read.
    pub fn read(&mut self, db: u8, args: Args<'_>, silent: bool) {
        copying_in_turn(args.iter().map(|arg| arg.len()).sum(), || self.reads.command(db, args));
        self.push(OpKind::Read, 1, silent);
    }

    /// Adds a write.
    pub fn write(&mut self, db: u8, args: Args<'_>, silent: bool) {
        let copies_data = keyspace::lookup(args).is_some_and(|it| it.spec.is_measured(args));
        self.write_known(db, args, silent, copies_data);
    }

    /// The same for a caller that knows whether the command [is measured](keyspace::command::Spec::is_measured).
    pub fn write_known(&mut self, db: u8, args: Args<'_>, silent: bool, copies_data: bool) {
        self.copies_data |= copies_data;
        copying_in_turn(args.iter().map(|arg| arg.len()).sum(), || self.writes.command(db, args));
        self.push(OpKind::Write, 1, silent);
    }

    /// Adds a command that runs on a draft: a script, or ONCE.
    pub fn script(&mut self, db: u8, args: Args<'_>, silent: bool, user: RunAs) {
        self.write_known(db, args, silent, false);
        self.kind = Kind::Scripts(user);
    }

    /// Makes an empty request a command that may wait. It goes through the log even if it only reads, so that all
    /// replicas agree on what it found, and on which writes came later.
    pub fn block(&mut self, db: u8, args: Args<'_>, silent: bool, blocking: Blocking) {
        assert!(self.is_empty(), "a blocking command is alone in its request");
        self.write(db, args, silent);
        self.kind = Kind::Blocking(blocking);
    }

    /// A blocking request whose wait has ended without an answer, for another node of this process to go on with.
    #[must_use]
    pub fn waiting_on(mut self, ticket: Arc<Ticket>) -> Request {
        let Kind::Blocking(blocking) = &mut self.kind else {
            unreachable!("only such a request waits")
        };
        blocking.ticket = ticket;
        Request { admission: Admission::NONE, receipt: None, alias: 0, ..self }
    }

    /// Adds a transaction. A watched one needs an empty request, and always goes through the log.
    pub fn transaction(&mut self, transaction: Transaction<'_>, silent: bool) {
        let Transaction { commands, writes, scripts, watch } = transaction;
        assert!(watch.is_none() || self.is_empty(), "a watched EXEC is alone in its request");
        let (records, kind) = match writes || scripts.is_some() || watch.is_some() {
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
        self.copies_data = true;
        match (watch, scripts) {
            (Some(watch), scripts) => self.kind = Kind::Watched(watch.for_exec(), scripts),
            (None, Some(user)) => self.kind = Kind::Scripts(user),
            (None, None) => {}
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
    fn push(&mut self, kind: OpKind, count: u32, silent: bool) {
        assert!(
            matches!(self.kind, Kind::Pipeline | Kind::Scripts(_)),
            "nothing follows a watched EXEC or a blocking command"
        );
        match self.ops.last_mut() {
            // Literals are not merged, so that each counts as one reply.
            Some(last) if last.kind == kind && last.silent == silent && kind != OpKind::Literal => {
                last.count += count;
            }
            _ => self.ops.push(Op { kind, count, silent }),
        }
    }

    fn clear(&mut self) {
        self.ops.clear();
        self.writes.clear_within(KEPT_BYTES);
        self.reads.clear_within(KEPT_BYTES);
        clear_buffer(&mut self.literals);
        (self.client, self.admission, self.needs_all_slots) = (0, Admission::NONE, false);
        (self.alias, self.receipt, self.kind, self.may_divide) = (0, None, Kind::Pipeline, false);
        (self.room, self.is_local, self.is_untouched, self.copies_data) = (0, false, false, false);
    }
}

/// What a request is.
impl Request {
    /// Whether it has no operations.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Bytes of the commands and known replies.
    pub fn bytes(&self) -> usize {
        self.writes.bytes() + self.reads.bytes() + self.literals.len()
    }

    /// How many commands and transactions it has.
    pub fn records(&self) -> usize {
        self.writes.records() + self.reads.records()
    }

    /// Whether it only lists or counts keys of this shard (SCAN, DBSIZE), outside of a transaction.
    pub(crate) fn is_survey(&self) -> bool {
        let mut is_survey = !self.needs_all_slots && !self.has_writes();
        self.each_command(&mut |args| {
            is_survey &=
                keyspace::lookup(args).is_some_and(|it| it.spec.flags.has(Flags::KEYLESS_DATA));
        });
        is_survey
    }

    /// Whether it must go through the log.
    pub fn has_writes(&self) -> bool {
        self.writes.records() > 0
    }

    /// Whether it can be sent again after an unknown outcome, since it only reads.
    pub fn is_repeatable(&self) -> bool {
        !self.has_writes() || self.blocking().is_some_and(|blocking| !blocking.writes())
    }

    /// Whether its client wants no replies. For requests with one operation.
    pub fn is_silent(&self) -> bool {
        self.ops.first().is_some_and(|op| op.silent)
    }

    /// The user of its scripts, if it runs on a draft.
    pub fn scripts(&self) -> Option<&RunAs> {
        match &self.kind {
            Kind::Scripts(user) | Kind::Watched(_, Some(user)) => Some(user),
            Kind::Pipeline | Kind::Watched(_, None) | Kind::Blocking(_) => None,
        }
    }

    /// Whether it depends on the data as they are when it is proposed, and so on the batches in flight.
    pub(crate) fn needs_current_data(&self) -> bool {
        match self.kind {
            Kind::Scripts(_) | Kind::Watched(..) => true,
            Kind::Pipeline | Kind::Blocking(_) => false,
        }
    }

    /// The watch, if it is a watched EXEC.
    pub fn watch(&self) -> Option<&ExecWatch> {
        if let Kind::Watched(watch, _) = &self.kind { Some(watch) } else { None }
    }

    /// How it waits, if it is a blocking command.
    pub fn blocking(&self) -> Option<&Blocking> {
        if let Kind::Blocking(blocking) = &self.kind { Some(blocking) } else { None }
    }

    /// The database and the arguments, if it is a blocking command.
    pub fn blocking_command(&self) -> Option<(u8, ArgVec<'_>)> {
        match (self.blocking()?, self.writes.reader().next_record()) {
            (_, Ok(Some(Record::Command { db, args }))) => Some((db, args)),
            _ => None,
        }
    }

    /// The data that it accesses, as far as its arguments tell.
    pub fn reach(&self) -> Reach {
        copying(self.bytes(), || {
            let mut reach = Reach::default();
            reach.add_records(self.writes.reader());
            reach.add_records(self.reads.reader());
            reach.sorted()
        })
    }

    /// The term in which its keys were watched; 0 without a watch.
    pub(crate) fn watch_term(&self) -> u64 {
        match self.watch().map(|_| self.writes.reader().next_record()) {
            Some(Ok(Some(Record::Transaction { term, .. }))) => term,
            _ => 0,
        }
    }

    /// Calls `look` for each of its commands.
    pub fn each_command(&self, look: &mut dyn FnMut(Args<'_>)) {
        each_command(&self.writes, look);
        each_command(&self.reads, look);
    }

    /// Its commands, transactions and known replies, in order.
    pub fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let (mut writes, mut reads) = (self.writes.reader(), self.reads.reader());
        let mut literals = &self.literals[..];
        let parts_of = |op: &Op| if op.kind == OpKind::Literal { 1 } else { op.count as usize };
        let ops = self.ops.iter().flat_map(move |op| std::iter::repeat_n(op, parts_of(op)));
        ops.map(move |op| {
            let records = match op.kind {
                OpKind::Literal => return Part::Reply(op.take_literal(&mut literals)),
                OpKind::Write => &mut writes,
                OpKind::Read => &mut reads,
            };
            let record = records.next_record().ok().flatten();
            let record = record.expect("operations and records were added together, or checked");
            Part::Record { record, is_write: op.kind == OpKind::Write, silent: op.silent }
        })
    }
}

/// Changing a request for another attempt.
impl Request {
    /// Prepares it for the shard that its slots have moved to, where its watch cannot be renewed.
    pub fn readdress(&mut self) {
        self.admission = Admission::NONE;
        if let Kind::Watched(watch, _) = &mut self.kind {
            watch.forbid_renewal();
        }
    }

    /// An empty request of the same client, for some of this one's parts. If this one has scripts, the piece runs on a
    /// draft even without any, which only makes it slower.
    pub fn empty_piece(&self) -> Request {
        let kind = self.scripts().cloned().map_or(Kind::Pipeline, Kind::Scripts);
        Request { protocol: self.protocol, client: self.client, kind, ..Request::default() }
    }

    /// Adds a record of [`Request::parts`].
    pub fn add_record(&mut self, record: &Record<'_>, is_write: bool, silent: bool) {
        let (to, kind) = match is_write {
            true => (&mut self.writes, OpKind::Write),
            false => (&mut self.reads, OpKind::Read),
        };
        match record {
            Record::Command { db, args } => to.command(*db, args),
            Record::Transaction { term, watched, commands } => to.transaction(
                *term,
                watched.iter().copied(),
                commands.iter().map(|(db, args)| (*db, &args[..])),
            ),
            Record::Waiter { .. } | Record::Ready { .. } | Record::Effects { .. } => {
                unreachable!("only a leader's own entry holds such a record")
            }
        }
        self.copies_data |= match record {
            Record::Command { args, .. } => {
                keyspace::lookup(args).is_some_and(|it| it.spec.is_measured(args))
            }
            _ => true,
        };
        self.push(kind, 1, silent);
    }

    /// Replaces the watch of a watched EXEC by the renewed one.
    pub fn replace_watch(&mut self, renewed: &Watch) {
        let before = std::mem::take(&mut self.writes);
        let (Kind::Watched(watch, _), Ok(Some(Record::Transaction { commands, .. }))) =
            (&mut self.kind, before.reader().next_record())
        else {
            panic!("only a watched EXEC has a watch to replace");
        };
        let commands = commands.iter().map(|(db, args)| (*db, &args[..]));
        let watched = renewed.keys.iter().map(|(db, key)| (*db, &key[..]));
        self.writes.transaction(renewed.term, watched, commands);
        *watch = renewed.for_exec();
    }

    /// Advances the log's time before the reads. Needed when they found keys that expired after the last entry.
    pub(crate) fn advance_time(&mut self) {
        assert!(!self.has_writes(), "writes advance the time themselves");
        self.writes.command(0, &[b"ringfort.time"]);
        self.ops.insert(0, Op { kind: OpKind::Write, count: 1, silent: true });
    }

    /// Removes that write, to try again.
    pub(crate) fn undo_advance_time(&mut self) {
        self.writes.clear();
        self.ops.remove(0);
    }

    /// A copy with what it takes to compute the replies from an entry that has its writes.
    pub(crate) fn without_writes(&self) -> Request {
        let mut copy = Request {
            protocol: self.protocol,
            client: self.client,
            kind: self.kind.clone(),
            ops: self.ops.clone(),
            literals: self.literals.clone(),
            ..Request::default()
        };
        if self.reads.records() > 0 {
            copy.reads.append(&self.reads);
        }
        copy
    }
}

fn clear_buffer(buffer: &mut BytesMut) {
    buffer.clear();
    if buffer.capacity() > KEPT_BYTES {
        *buffer = BytesMut::new();
    }
}

/// Calls `look` for each command of some records.
pub(crate) fn each_command(records: &EntryWriter, look: &mut dyn FnMut(Args<'_>)) {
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
