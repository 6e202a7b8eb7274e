//! Commands that another server executed, applied once and in its order however often they are sent: the
//! target's side of `ringfort admin import` (decision 0026).
//!
//! Each slot stores the position in the source's history up to which it has the source's commands, beside the
//! replies that ONCE keeps. So the position changes together with the data, moves with its slot, and is in
//! checkpoints. Commands up to it are skipped.
//!
//! Commands run at the time that they ran at the source. By then a key may have expired here, but not yet
//! there, where the next command gives it more time. So while a slot has a position, the leader does not delete
//! its expired keys, as no replica does in Redis: the source sends a DEL.

mod listing;
pub(crate) mod several_slots;

use resp::{ArgVec, Reply};

pub use self::listing::{COUNT_KEYS, LIST_KEYS};
pub use self::several_slots::import_transaction_args;
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, into_reply};
use crate::command::{
    Arg, ArgKind, Args, Command, Coverage, DatabaseCommand, Flags, Group, Keys, Run, Spec, level,
    lookup,
};
use crate::events::{self, Classes};
use crate::keyspace::{Call, Keyspace};
use crate::once::{self, KEPT_REPLIES};
use crate::psync::Repeat;
use crate::slot::slot_of;
use crate::value::{StringValue, Ttl};
use crate::wire::{Fault, WireReader, put_string, put_varint};

/// What a slot stores: the name of its position, and of the importer's own notes.
const POSITION: &[u8] = b"\0import-position";
const NOTES: &[u8] = b"\0import-notes";

/// And that of the position of its last command that has failed.
const FAILED: &[u8] = b"\0import-failed";

/// The reply to a skipped command at or before that position: its first reply may not have arrived.
const MAY_HAVE_FAILED: Reply<'static> = Reply::error("ERR it has run before, and may have failed");

const NOTES_NUMBER_BYTES: usize = 8;

/// Commands of the source that are about keys of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportedCommands {
    /// Counts the snapshots that were loaded, since the numbers start anew with each.
    epoch: u64,
    /// The source's time in Unix milliseconds, or earlier.
    now_ms: u64,
    commands: Vec<u8>,
    count: usize,
}

impl ImportedCommands {
    /// No commands yet; they will run at this time.
    pub fn new(epoch: u64, now_ms: u64) -> ImportedCommands {
        ImportedCommands { epoch, now_ms, ..ImportedCommands::default() }
    }

    /// Adds a command with its place in the epoch. Numbers ascend. A command with the number 0 only reads, and runs
    /// in any case.
    pub fn push(&mut self, number: u64, args: &[impl AsRef<[u8]>]) {
        put_varint(&mut self.commands, number);
        put_varint(&mut self.commands, args.len() as u64);
        args.iter().for_each(|arg| put_string(&mut self.commands, arg.as_ref()));
        self.count += 1;
    }

    /// How many commands there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no commands.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of the commands.
    pub fn bytes(&self) -> usize {
        self.commands.len()
    }

    /// The arguments of the internal command that runs them. `databases` are those that the commands access
    /// besides their own (MOVE).
    pub fn into_args(self, slot: u16, databases: &[u8]) -> Vec<Vec<u8>> {
        let header = numbers_as_bytes((self.epoch, self.now_ms));
        let mut args =
            vec![IMPORT.spec.name.into(), once::slot_tag(slot).to_vec(), header, self.commands];
        args.extend(databases.iter().map(|database| database.to_string().into_bytes()));
        args
    }
}

/// The arguments of the internal command that stores the importer's notes in a slot, and returns the previous
/// ones. Without `notes`, nothing changes. Notes begin with a number of eight bytes, the highest first: a request
/// that was delayed does not replace later ones.
pub fn import_notes_args(slot: u16, notes: Option<&[u8]>) -> Vec<Vec<u8>> {
    let mut args = vec![IMPORT_NOTES.spec.name.into(), once::slot_tag(slot).to_vec()];
    args.extend(notes.map(<[u8]>::to_vec));
    args
}

/// The arguments of the internal command that ends the import into a slot: it forgets position and notes.
pub fn end_import_args(slot: u16) -> Vec<Vec<u8>> {
    vec![END_IMPORT.spec.name.into(), once::slot_tag(slot).to_vec()]
}

/// Their rows.
pub(crate) static COMMANDS: &[Command] = &[IMPORT, IMPORT_NOTES, END_IMPORT];

/// The properties that they have in common.
const BASE: Spec = Spec {
    group: Group::Generic,
    since: "8.2.0",
    keys: Keys::FIRST,
    flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::OTHER_DB).and(Flags::KEPT_REPLIES),
    needs_level: level::NEEDS_REDIS_8,
    repeat: Repeat::NOTHING,
    ..Spec::BASE
};

const IMPORT: Command = Command {
    spec: Spec {
        name: "ringfort.import",
        complexity: "As that of the commands",
        summary: "Runs commands of another server, unless they ran before.",
        arity: -4,
        flags: BASE.flags.and(Flags::DENYOOM),
        args: &[
            Arg::key("slot"),
            Arg::new("position", ArgKind::String),
            Arg::new("commands", ArgKind::String),
            Arg::new("database", ArgKind::Integer).multiple().optional(),
        ],
        repeat: Repeat::ValuesOf(written_keys),
        ..BASE
    },
    run: Run::Write(|txn, args| into_reply(import(txn, args))),
};

const IMPORT_NOTES: Command = Command {
    spec: Spec {
        name: "ringfort.import-notes",
        complexity: "O(1)",
        summary: "Returns the notes of an import, and replaces them if there is a second argument.",
        arity: -2,
        args: &[Arg::key("slot"), Arg::new("notes", ArgKind::String).optional()],
        ..BASE
    },
    run: Run::Write(|txn, args| {
        let name = once::record_name(slot_of(args[1]), NOTES);
        let before = kept(txn, &name);
        let number = |notes: &[u8]| notes.first_chunk::<NOTES_NUMBER_BYTES>().copied();
        if let Some(notes) = args.get(2)
            && before.as_deref().is_none_or(|before| number(before) < number(notes))
        {
            keep(txn, &name, notes);
        }
        before.map_or(Reply::Null, |notes| Reply::Bulk(notes.into()))
    }),
};

const END_IMPORT: Command = Command {
    spec: Spec {
        name: "ringfort.end-import",
        complexity: "O(1)",
        summary: "Forgets up to where a slot has the commands of another server.",
        arity: 2,
        args: &[Arg::key("slot")],
        ..BASE
    },
    run: Run::Write(|txn, args| {
        let slot = slot_of(args[1]);
        in_kept_replies(txn, |txn| {
            txn.remove(&once::record_name(slot, FAILED));
            let removed = [POSITION, NOTES].map(|name| txn.remove(&once::record_name(slot, name)));
            Reply::Integer(removed.into_iter().map(i64::from).sum())
        })
    }),
};

fn import(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    // The source has executed them.
    txn.budget().lift();
    let (slot, db) = (slot_of(args[1]), txn.db());
    let (epoch, now_ms) = two_numbers(args[2]).map_err(malformed)?;
    let commands = read_commands(args[3], slot).map_err(malformed)?;
    let names = [POSITION, FAILED].map(|name| once::record_name(slot, name));
    let mut stored = |name| kept(txn, name).map_or(Ok((0, 0)), |stored| two_numbers(&stored));
    let before = [stored(&names[0]).map_err(malformed)?, stored(&names[1]).map_err(malformed)?];
    let [mut position, mut failed] = before;
    let (entry_ms, is_new) = (txn.now_ms(), txn.keyspace.level() >= level::TRANSACTIONS);
    let replies = commands.iter().map(|(number, words)| {
        let at = (epoch, *number);
        if *number == 0 {
            if let Some(reply) = listing::answer(txn, args[1], words) {
                return reply;
            }
        } else if at <= position {
            // Requests may be repeated with other commands beside these, so each is checked.
            return if at <= failed && epoch == failed.0 { MAY_HAVE_FAILED } else { Reply::Null };
        } else {
            position = at;
        }
        txn.set_now_ms(now_ms.min(entry_ms));
        if is_new && needs_the_present(txn, words, entry_ms) {
            txn.set_now_ms(entry_ms);
        }
        let reply = run(txn, db, words);
        txn.set_now_ms(entry_ms);
        if is_new
            && *number > 0
            && matches!(&reply, Reply::Error(text) if !text.starts_with("BUSYKEY"))
        {
            failed = at;
        }
        reply
    });
    let replies = replies.collect();
    for ((name, before), now) in names.iter().zip(before).zip([position, failed]) {
        if now > before {
            keep(txn, name, &numbers_as_bytes(now));
        }
    }
    Ok(Reply::Array(replies))
}

/// Whether it is about a stream that has not expired by now either. Its pending entries and consumers get times, which
/// must not be old.
fn needs_the_present(txn: &Txn<'_>, args: Args<'_>, entry_ms: u64) -> bool {
    let Some(command) = lookup(args).filter(|command| command.spec.group == Group::Stream) else {
        return false;
    };
    let mut has_expired = false;
    let _ = command.spec.key_indexes(args, &mut |index| {
        let expiry = txn.peek(args[index]).and_then(|found| found.expires_at_ms());
        has_expired |= expiry.is_some_and(|at_ms| at_ms <= entry_ms);
    });
    !has_expired
}

fn malformed(fault: Fault) -> Reply<'static> {
    Reply::Error(format!("ERR imported commands: {fault}").into())
}

/// The record of the position, if a command imports into a slot. A transaction has it locked until its effects are
/// applied, so later commands of the source wait for that.
pub(crate) fn position_record(spec: &Spec, args: Args<'_>) -> Option<Vec<u8>> {
    spec.flags.has(Flags::KEPT_REPLIES).then(|| once::record_name(slot_of(args[1]), POSITION))
}

fn numbers_as_bytes((first, second): (u64, u64)) -> Vec<u8> {
    [first, second].map(u64::to_be_bytes).concat()
}

/// Two numbers of eight bytes, the highest byte first.
fn two_numbers(bytes: &[u8]) -> Result<(u64, u64), Fault> {
    let mut reader = WireReader::new(bytes);
    Ok((reader.u64()?.swap_bytes(), reader.u64()?.swap_bytes()))
}

/// Decodes the commands with their numbers. All of them are checked before the first one runs.
fn read_commands(bytes: &[u8], slot: u16) -> Result<Vec<(u64, ArgVec<'_>)>, Fault> {
    let (mut reader, mut commands) = (WireReader::new(bytes), Vec::new());
    while !reader.is_done() {
        let number = reader.varint()?;
        // Each argument takes at least a byte, so an inflated count fails at the end of the input.
        let count = reader.varint()?;
        let mut args = ArgVec::new();
        for _ in 0..count {
            args.push(reader.lasting_string()?);
        }
        if args.is_empty() {
            return Err("a command without a name");
        }
        let mut is_here = true;
        if let Some(command) = lookup(&args) {
            // Malformed key arguments name no key, and the reply will be an error.
            let mut check = |index| is_here &= slot_of(args[index]) == slot;
            let _ = command.spec.key_indexes(&args, &mut check);
        }
        if !is_here {
            return Err("a key of another slot");
        }
        commands.push((number, args));
    }
    Ok(commands)
}

/// The keys of the commands that may write; `None` if one of them empties a database.
fn written_keys(args: Args<'_>) -> Option<Vec<&[u8]>> {
    let mut keys = Vec::new();
    // A malformed request runs nothing.
    for (number, args) in read_commands(args[3], slot_of(args[1])).unwrap_or_default() {
        let Some(command) = lookup(&args).filter(|_| number > 0) else { continue };
        if matches!(command.spec.coverage, Coverage::Database(_)) {
            return None;
        }
        let _ = command.spec.key_indexes(&args, &mut |index| keys.push(args[index]));
    }
    Some(keys)
}

fn run(txn: &mut Txn<'_>, db: u8, args: Args<'_>) -> Reply<'static> {
    let keyspace = txn.keyspace;
    // An older replica does not know a newer command: below the command's level, all of them answer alike.
    let known = lookup(args).filter(|command| !command.spec.is_too_new(args, keyspace.level()));
    let Some(command) = known else { return SYNTAX };
    let Spec { coverage, flags, .. } = command.spec;
    if !command.spec.accepts(args.len()) {
        return Reply::error("ERR wrong number of arguments");
    }
    match coverage {
        Coverage::Database(DatabaseCommand::Flush) => {
            txn.clear_locked(db);
            return Reply::OK;
        }
        Coverage::Database(DatabaseCommand::FlushAll) => {
            (0..txn.databases()).for_each(|db| txn.clear_locked(db));
            return Reply::OK;
        }
        _ => {}
    }
    if flags.has(Flags::KEYLESS_DATA) || flags.has(Flags::INTERNAL) {
        return Reply::error("ERR this command cannot be imported");
    }
    run_row(txn, &Call { command, args, db })
}

fn run_row(txn: &mut Txn<'_>, call: &Call<'_>) -> Reply<'static> {
    match call.command.run.attempt() {
        Run::Write(run) if txn.keyspace.enabled_events().classes() != Classes::default() => {
            events::run_and_notify(txn, call, run)
        }
        Run::Write(run) => run(txn, call.args),
        Run::Read(run) => run(txn, call.args).into_owned(),
        Run::Container(_) | Run::Block(_) | Run::Draft(_) => {
            Reply::error("ERR this command cannot be imported")
        }
    }
}

fn kept(txn: &mut Txn<'_>, name: &[u8]) -> Option<Vec<u8>> {
    in_kept_replies(txn, |txn| Some(txn.string(name).ok()??.to_bytes().into_owned()))
}

fn keep(txn: &mut Txn<'_>, name: &[u8], value: &[u8]) {
    in_kept_replies(txn, |txn| txn.set(name, StringValue::Bytes(value), Ttl::Clear));
}

/// Runs `access` in the hidden database, for a command with [`Flags::KEPT_REPLIES`].
pub(crate) fn in_kept_replies<'a, R>(
    txn: &mut Txn<'a>,
    access: impl FnOnce(&mut Txn<'a>) -> R,
) -> R {
    let db = txn.db();
    txn.enter(KEPT_REPLIES);
    let result = access(txn);
    txn.enter(db);
    result
}

impl Keyspace {
    /// Whether a slot's keys are a copy of another server's, which decides when they expire.
    pub(crate) fn is_imported(&self, slot: u16) -> bool {
        let data = self.lock_slot(KEPT_REPLIES, slot);
        let name = || once::record_name(slot, POSITION);
        data.is_some_and(|data| data.table().len() > 0 && data.get(self.hashed(&name())).is_some())
    }
}

#[cfg(test)]
mod tests;
