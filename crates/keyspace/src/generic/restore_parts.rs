//! RESTORE of a value that is too large for one log entry: its payload arrives in parts, and a last command makes the
//! key from them.
//!
//! The parts are strings beside the replies that ONCE keeps. So no client sees them, they are in checkpoints and move
//! with their slot, and they expire if their sender dies.
//!
//! Invariants: the key appears whole or not at all. Each command may be sent again after a lost reply.

use base::level;
use resp::Reply;

use super::dump::{BUSY_KEY, RESTORE, restore};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::importing::in_kept_replies;
use crate::once::record_name;
use crate::psync::Repeat;
use crate::slot::slot_of;
use crate::value::{StringValue, Ttl};
use crate::wire::{Fault, WireReader};

/// Small enough that other writes get their turn in between.
const PART_BYTES: usize = 4 << 20;

/// Parts expire this long after the latest one. Their sender gives up earlier.
const KEPT_MS: u64 = 10 * 60 * 1000;

/// In place of a part's index: the note that the key was made.
const DONE: u64 = u64::MAX;

const PARTS_MISSING: Reply<'static> = Reply::error(
    "ERR parts of a large key have expired, or another restore has used them: repeat the restore",
);

/// A key to restore.
#[derive(Clone, Copy, Debug)]
pub struct RestoreInParts<'a> {
    /// Its name.
    pub key: &'a [u8],
    /// Its value, as RESTORE takes it.
    pub payload: &'a [u8],
    /// When it expires, in Unix milliseconds.
    pub expires_at_ms: Option<u64>,
    /// Whether it replaces an existing key. Otherwise any command may reply `BUSYKEY`.
    pub replaces: bool,
}

impl RestoreInParts<'_> {
    /// The arguments of the internal commands, each to be sent after the reply to the one before.
    pub fn commands(&self) -> impl Iterator<Item = Vec<Vec<u8>>> {
        // The payload's checksum, so that a repeated restore overwrites what a failed one has left.
        let id = self.payload.last_chunk().copied().map_or(0, u64::from_le_bytes);
        let command = move |row: &Command, index: usize| {
            let header = [id, index as u64, self.expires_at_ms.unwrap_or(0), self.replaces.into()];
            vec![row.spec.name.into(), self.key.to_vec(), header.map(u64::to_le_bytes).concat()]
        };
        let parts = self.payload.chunks(PART_BYTES);
        let last = command(&RESTORE_PARTS, parts.len());
        let part = move |(index, part): (usize, &[u8])| {
            let mut args = command(&RESTORE_PART, index);
            args.push(part.to_vec());
            args
        };
        parts.enumerate().map(part).chain([last])
    }
}

/// Their rows.
pub(crate) static PART_COMMANDS: &[Command] = &[RESTORE_PART, RESTORE_PARTS];

const RESTORE_PART: Command = Command {
    spec: Spec {
        name: "ringfort.restore-part",
        group: Group::Generic,
        since: "8.2.0",
        complexity: "O(N) for N bytes",
        summary: "Stores a part of a serialized value.",
        arity: 4,
        keys: Keys::FIRST,
        flags: Flags::WRITE
            .and(Flags::INTERNAL)
            .and(Flags::DENYOOM)
            .and(Flags::OTHER_DB)
            .and(Flags::KEPT_REPLIES),
        args: &[
            Arg::key("key"),
            Arg::new("header", ArgKind::String),
            Arg::new("part", ArgKind::String),
        ],
        needs_level: Some(|_| level::INCARNATIONS),
        repeat: Repeat::NOTHING,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(store_part(txn, args))),
};

const RESTORE_PARTS: Command = Command {
    spec: Spec {
        name: "ringfort.restore-parts",
        summary: "Sets a key to the serialized value whose parts were stored.",
        arity: 3,
        flags: RESTORE_PART.spec.flags.and(Flags::EXPANDS),
        args: &[Arg::key("key"), Arg::new("header", ArgKind::String)],
        events: RESTORE.spec.events,
        repeat: Repeat::Values,
        ..RESTORE_PART.spec
    },
    run: Run::Write(|txn, args| into_reply(join_parts(txn, args))),
};

fn store_part(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let header = Header::read(txn.db(), args).map_err(|_| SYNTAX)?;
    if header.index == 0 && !header.replaces && txn.contains(args[1]) {
        return Err(BUSY_KEY);
    }
    let until_ms = txn.now_ms().saturating_add(KEPT_MS);
    in_kept_replies(txn, |txn| {
        header.earlier_bytes(txn)?;
        for index in 0..header.index {
            txn.set_expiry(&header.name(index), Some(until_ms));
        }
        txn.remove(&header.name(DONE));
        txn.set_raw(&header.name(header.index), args[3], Ttl::At(until_ms));
        Ok(Reply::OK)
    })
}

fn join_parts(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let header = Header::read(txn.db(), args).map_err(|_| SYNTAX)?;
    if in_kept_replies(txn, |txn| txn.contains(&header.name(DONE))) {
        return Ok(Reply::OK);
    }
    let mut payload = Vec::with_capacity(in_kept_replies(txn, |txn| header.earlier_bytes(txn))?);
    in_kept_replies(txn, |txn| {
        for name in (0..header.index).map(|index| header.name(index)) {
            if let Ok(Some(part)) = txn.string(&name) {
                part.for_each_piece(0..part.len(), |_, piece| payload.extend_from_slice(piece));
            }
            txn.remove(&name);
        }
    });
    // Its sender has loaded the value from an operator's file.
    txn.budget().lift();
    let expires_at_ms = header.expires_at_ms.to_string();
    let mut whole: Vec<&[u8]> =
        vec![args[0], args[1], expires_at_ms.as_bytes(), &payload, b"ABSTTL"];
    whole.extend(header.replaces.then_some(&b"REPLACE"[..]));
    let reply = restore(txn, &whole)?;
    let ttl = Ttl::At(txn.now_ms().saturating_add(KEPT_MS));
    in_kept_replies(txn, |txn| txn.set(&header.name(DONE), StringValue::Bytes(b""), ttl));
    Ok(reply)
}

/// What both commands know of their value.
struct Header {
    /// How the names of its parts begin.
    prefix: Vec<u8>,
    /// The number of parts before this command.
    index: u64,
    /// 0: never.
    expires_at_ms: u64,
    replaces: bool,
}

impl Header {
    fn read(db: u8, args: Args<'_>) -> Result<Header, Fault> {
        let mut reader = WireReader::new(args[2]);
        let name = [&b"\0restore"[..], &[db], &reader.u64()?.to_le_bytes(), args[1]].concat();
        Ok(Header {
            prefix: record_name(slot_of(args[1]), &name),
            index: reader.u64()?,
            expires_at_ms: reader.u64()?,
            replaces: reader.u64()? != 0,
        })
    }

    fn name(&self, index: u64) -> Vec<u8> {
        [&self.prefix[..], &index.to_le_bytes()].concat()
    }

    /// The size of the parts before this command. Fails at the first one that is missing.
    fn earlier_bytes(&self, txn: &Txn<'_>) -> Result<usize, Reply<'static>> {
        let bytes = |index| match txn.string(&self.name(index)) {
            Ok(Some(part)) => Ok(part.len()),
            _ => Err(PARTS_MISSING),
        };
        (0..self.index).map(bytes).sum()
    }
}
