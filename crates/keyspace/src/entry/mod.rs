//! The payload of a Raft log entry: a batch of commands, in a versioned binary format that is
//! decoded without copies.
//!
//! Layout: a header of `HEADER_BYTES` (version, flags, origin, clock), then records. A record is a
//! command (tag, database, arguments), a transaction (tag, term, watched keys, commands), the
//! effects of scripts (tag, seed, commands), or concerns blocked clients: a waiter (tag, number,
//! database, arguments) or a ready key (tag, database, key). Numbers in records are LEB128 varints.
//! If a flag says so, a fence stands between header and records: a term, and a table of receipts (`receipts`).
//! The records of transactions across shards follow, as one string that only the shard decodes.
//! Other flags announce numbers of eight bytes after the records: a limit for the growth of the data, and then the
//! seed of the entry before.
//! Counts and lengths are checked against the remaining bytes before anything is allocated.
//!
//! Leaves out: checksums; the log has one for each entry.

mod in_flight;
mod receipts;

use bytes::Bytes;
use resp::ArgVec;

pub use self::in_flight::EntriesInFlight;
pub use self::receipts::{
    Execution, ReadReceipt, ReceiptReader, ReceiptWriter, RequestId, ScriptReplies, Witnessed,
};
use crate::keyspace::Clock;
use crate::wire::{NEWER, check_version};

/// Version of the layout; other versions are rejected.
const VERSION: u8 = 1;

/// Header flag: a transaction with watched keys is among the records.
const FLAG_WATCHED: u8 = 1;

/// Header flag: a fence follows the header. From feature level 3 on.
const FLAG_FENCED: u8 = 2;

/// Header flag: [`GrowthLimits::max`] follows the records. From feature level 3 on.
const FLAG_GROWTH_MAX: u8 = 4;

/// Header flag: [`EntryReader::follows`] ends the entry. From feature level 3 on.
const FLAG_FOLLOWS: u8 = 8;

/// Header flag: [`GrowthLimits::ceiling`] stands before both. From feature level 5 on.
const FLAG_CEILING: u8 = 32;

/// All three, and their size together.
const FLAGS_OF_TRAILER: u8 = FLAG_CEILING | FLAG_GROWTH_MAX | FLAG_FOLLOWS;
const TRAILER_BYTES: usize = 24;

/// Header flag: [`EntryReader::across`] precedes the records. From feature level 3 on.
const FLAG_ACROSS: u8 = 16;

/// Set in the version of such an entry. The log then syncs it whatever `fsync` is, since other shards rely on it.
const DURABLE: u8 = 0x80;

/// Version, flags, boot, batch, time, seed.
const HEADER_BYTES: usize = 2 + 4 * 8;

/// A declared count preallocates at most this many items; vectors grow from there.
const COUNT_TRUSTED_MAX: usize = 64;

const TAG_COMMAND: u8 = 1;
const TAG_TRANSACTION: u8 = 2;
const TAG_WAITER: u8 = 3;
const TAG_READY: u8 = 4;
const TAG_EFFECTS: u8 = 5;

/// Identifies the batch that became this entry, and the process that proposed it, so that the
/// leader finds the clients that wait for replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// A random number from the start of the process.
    pub boot: u64,
    /// The number of the batch within that process.
    pub batch: u64,
}

/// One record.
#[derive(Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// One command.
    Command {
        /// Its database.
        db: u8,
        /// Its arguments, at least one.
        args: ArgVec<'a>,
    },
    /// MULTI ... EXEC: the commands run atomically. If `watched` is not empty, nothing runs and the
    /// reply is null if an earlier record of this entry changed a watched key, or if the entry was
    /// proposed in another term than `term`.
    Transaction {
        /// The leader's term when the keys were watched.
        term: u64,
        /// Database and key.
        watched: Vec<(u8, &'a [u8])>,
        /// The queued commands with their databases.
        commands: Vec<(u8, ArgVec<'a>)>,
    },
    /// A blocked client (BLPOP): whenever a later record changes one of the command's keys, the
    /// command is attempted again, until it has a reply.
    Waiter {
        /// Its number in the order in which clients blocked; new for every blocking command.
        waiter: u64,
        /// Its database.
        db: u8,
        /// The command to attempt.
        args: ArgVec<'a>,
    },
    /// An earlier entry changed this key: the commands that are blocked on it are attempted now.
    Ready {
        /// Its database.
        db: u8,
        /// The key.
        key: &'a [u8],
    },
    /// The effects of scripts that the leader ran: the commands run atomically, at the entry's
    /// time, but only if the last entry that ran a command is still the one whose state the scripts
    /// saw.
    Effects {
        /// That entry's seed.
        after: u64,
        /// The commands with their databases.
        commands: Vec<(u8, ArgVec<'a>)>,
    },
}

impl<'a> Record<'a> {
    /// Calls `look` with each of its commands and their databases.
    pub fn each_command(&self, look: &mut dyn FnMut(u8, &[&'a [u8]])) {
        match self {
            Record::Command { db, args } | Record::Waiter { db, args, .. } => look(*db, args),
            Record::Transaction { commands, .. } | Record::Effects { commands, .. } => {
                commands.iter().for_each(|(db, args)| look(*db, args));
            }
            Record::Ready { .. } => {}
        }
    }
}

/// The effects of scripts, as a list of commands: the content of a [`Record::Effects`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    after: u64,
    count: usize,
    commands: Vec<u8>,
}

impl Effects {
    /// No effects yet; the scripts see the state after the entry with this seed.
    pub(crate) fn after(seed: u64) -> Effects {
        Effects { after: seed, ..Effects::default() }
    }

    pub(crate) fn push(&mut self, db: u8, args: &[&[u8]]) {
        self.count += 1;
        put_command(&mut self.commands, db, args);
    }

    /// How far they have come, for [`Effects::truncate`].
    pub(crate) fn mark(&self) -> (usize, usize) {
        (self.count, self.commands.len())
    }

    /// Drops the commands after a mark.
    pub(crate) fn truncate(&mut self, (count, bytes): (usize, usize)) {
        self.count = count;
        self.commands.truncate(bytes);
    }

    /// How many commands there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Bytes of the commands.
    pub(crate) fn bytes(&self) -> usize {
        self.commands.len()
    }

    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// A payload that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry payload: {0}")]
pub struct BadEntry(pub &'static str);

impl BadEntry {
    /// Whether it is not corrupt, but was written by a newer version.
    pub fn is_newer(&self) -> bool {
        self.0 == NEWER
    }
}

/// The values of [`Keyspace::growth`](crate::Keyspace::growth) at which an entry's commands that expand are refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GrowthLimits {
    /// The data would reach `maxmemory`, by the leader's memory. As in Redis, the last command may go beyond it.
    pub max: Option<i64>,
    /// The machines of the shard have no more to spare. No command may go beyond it.
    pub ceiling: Option<i64>,
}

/// What an entry may have after its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trailer {
    /// [`EntryReader::growth_limits`]
    pub growth: GrowthLimits,
    /// [`EntryReader::follows`]
    pub follows: Option<u64>,
}

/// Builds a payload, or a series of records to append to one.
#[derive(Debug, Default)]
pub struct EntryWriter {
    /// Empty, or space for the header followed by the records.
    buffer: Vec<u8>,
    records: usize,
    watched: bool,
    fenced: bool,
    has_across: bool,
}

impl EntryWriter {
    /// An empty writer with capacity for `bytes` of records.
    pub fn with_capacity(bytes: usize) -> EntryWriter {
        let buffer = Vec::with_capacity(HEADER_BYTES + bytes + TRAILER_BYTES);
        EntryWriter { buffer, ..EntryWriter::default() }
    }

    /// A writer with the records of another writer, from its [`EntryWriter::raw`].
    pub fn from_raw(raw: &[u8]) -> Result<EntryWriter, BadEntry> {
        let mut writer = EntryWriter::with_capacity(raw.len());
        let mut reader = RecordReader { rest: raw };
        while let Some(record) = reader.next_record()? {
            writer.records += 1;
            writer.watched |=
                matches!(record, Record::Transaction { watched, .. } if !watched.is_empty());
        }
        if writer.records > 0 {
            writer.open().extend_from_slice(raw);
        }
        Ok(writer)
    }

    /// Begins the payload with a fence: see [`EntryReader::fence`]. From then on it can only be appended to and
    /// finished.
    pub fn fence(&mut self, term: u64, receipts: &ReceiptWriter) {
        assert!(self.raw().is_empty(), "the fence precedes all records");
        self.fenced = true;
        let buffer = self.open();
        put_number(buffer, term);
        put_bytes(buffer, receipts.raw());
    }

    /// Appends [`EntryReader::across`], directly after the fence.
    pub fn across(&mut self, encoded: &[u8]) {
        assert!(self.fenced && self.records == 0, "they stand between the fence and the records");
        self.has_across = true;
        put_bytes(self.open(), encoded);
    }

    /// Appends one command.
    pub fn command(&mut self, db: u8, args: &[&[u8]]) {
        self.records += 1;
        let buffer = self.open();
        buffer.push(TAG_COMMAND);
        put_command(buffer, db, args);
    }

    /// Appends one transaction; see [`Record::Transaction`].
    pub fn transaction<'a>(
        &mut self,
        term: u64,
        watched: impl ExactSizeIterator<Item = (u8, &'a [u8])>,
        commands: impl ExactSizeIterator<Item = (u8, &'a [&'a [u8]])>,
    ) {
        self.records += 1;
        self.watched |= watched.len() > 0;
        let buffer = self.open();
        buffer.push(TAG_TRANSACTION);
        put_number(buffer, term);
        put_number(buffer, watched.len() as u64);
        for (db, key) in watched {
            buffer.push(db);
            put_bytes(buffer, key);
        }
        put_number(buffer, commands.len() as u64);
        for (db, args) in commands {
            put_command(buffer, db, args);
        }
    }

    /// Appends a waiter. Its command must be the only record of `command`; see [`Record::Waiter`].
    pub fn waiter(&mut self, waiter: u64, command: &EntryWriter) {
        let (tag, rest) = command.raw().split_first().expect("one record");
        assert!(command.records == 1 && *tag == TAG_COMMAND, "a waiter has exactly one command");
        self.records += 1;
        let buffer = self.open();
        buffer.push(TAG_WAITER);
        put_number(buffer, waiter);
        buffer.extend_from_slice(rest);
    }

    /// Appends a ready key; see [`Record::Ready`].
    pub fn ready(&mut self, db: u8, key: &[u8]) {
        self.records += 1;
        let buffer = self.open();
        buffer.extend_from_slice(&[TAG_READY, db]);
        put_bytes(buffer, key);
    }

    /// Appends the effects of scripts; see [`Record::Effects`]. No record before it may run
    /// commands.
    pub fn effects(&mut self, effects: &Effects) {
        self.records += 1;
        let buffer = self.open();
        buffer.push(TAG_EFFECTS);
        put_number(buffer, effects.after);
        put_number(buffer, effects.count as u64);
        buffer.extend_from_slice(&effects.commands);
    }

    /// Appends another writer's records.
    pub fn append(&mut self, other: &EntryWriter) {
        self.records += other.records;
        self.watched |= other.watched;
        self.open().extend_from_slice(other.raw());
    }

    /// Replaces its records by those of another writer, without copying them. The other one keeps
    /// only their count, until [`EntryWriter::restore`].
    pub fn take(&mut self, other: &mut EntryWriter) {
        let EntryWriter { records, watched, .. } = *other;
        *self =
            std::mem::replace(other, EntryWriter { records, watched, ..EntryWriter::default() });
    }

    /// Gives a writer back the records that another one took, from the payload that it built.
    pub fn restore(&mut self, payload: &[u8]) {
        self.buffer = payload[..records_end(payload)].to_vec();
    }

    /// The records, without a header.
    pub fn raw(&self) -> &[u8] {
        self.buffer.get(HEADER_BYTES..).unwrap_or_default()
    }

    /// The same without a copy.
    pub fn into_raw(self) -> Bytes {
        let start = HEADER_BYTES.min(self.buffer.len());
        Bytes::from(self.buffer).slice(start..)
    }

    /// Reads the records back.
    pub fn reader(&self) -> RecordReader<'_> {
        RecordReader { rest: self.raw() }
    }

    /// Records appended.
    pub fn records(&self) -> usize {
        self.records
    }

    /// Bytes of the records.
    pub fn bytes(&self) -> usize {
        self.raw().len()
    }

    /// Empties the writer; the buffer keeps its capacity.
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.records = 0;
        self.watched = false;
        self.fenced = false;
        self.has_across = false;
    }

    /// Empties the writer, and frees a buffer of more than `kept_bytes`. To shrink it would copy that many bytes now,
    /// and again when it grows.
    pub fn clear_within(&mut self, kept_bytes: usize) {
        self.clear();
        if self.buffer.capacity() > kept_bytes {
            self.buffer = Vec::new();
        }
    }

    /// Returns the payload and empties the writer.
    pub fn finish(&mut self, origin: Origin, clock: Clock) -> Bytes {
        self.finish_with(origin, clock, Trailer::default())
    }

    /// The same with a trailer.
    pub fn finish_with(&mut self, origin: Origin, clock: Clock, trailer: Trailer) -> Bytes {
        let Trailer { growth: GrowthLimits { max, ceiling }, follows } = trailer;
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags = flag(self.watched, FLAG_WATCHED)
            | flag(self.fenced, FLAG_FENCED)
            | flag(self.has_across, FLAG_ACROSS)
            | flag(ceiling.is_some(), FLAG_CEILING)
            | flag(max.is_some(), FLAG_GROWTH_MAX)
            | flag(follows.is_some(), FLAG_FOLLOWS);
        for number in [ceiling, max].into_iter().flatten().map(i64::cast_unsigned).chain(follows) {
            self.open().reserve_exact(8);
            self.buffer.extend(number.to_le_bytes());
        }
        let version = VERSION | flag(self.has_across, DURABLE);
        let header = &mut self.open()[..HEADER_BYTES];
        header[..2].copy_from_slice(&[version, flags]);
        let numbers = [origin.boot, origin.batch, clock.now_ms, clock.seed];
        for (place, number) in header[2..].as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            *place = number.to_le_bytes();
        }
        let buffer = std::mem::take(&mut self.buffer);
        self.clear();
        buffer.into()
    }

    /// The buffer, with space reserved for the header.
    fn open(&mut self) -> &mut Vec<u8> {
        if self.buffer.is_empty() {
            self.buffer.resize(HEADER_BYTES, 0);
        }
        &mut self.buffer
    }
}

/// Where the records end in a payload that this process has finished.
pub fn records_end(payload: &[u8]) -> usize {
    payload.len() - (payload[1] & FLAGS_OF_TRAILER).count_ones() as usize * 8
}

fn put_command(buffer: &mut Vec<u8>, db: u8, args: &[&[u8]]) {
    let bytes: usize = args.iter().map(|arg| arg.len() + 2).sum();
    // With room for the longest lengths of a large command and for a trailer, so that it is not copied for them.
    buffer.reserve(bytes + 3 + 2 * TRAILER_BYTES);
    buffer.push(db);
    put_number(buffer, args.len() as u64);
    for arg in args {
        put_bytes(buffer, arg);
    }
}

fn put_bytes(buffer: &mut Vec<u8>, bytes: &[u8]) {
    put_number(buffer, bytes.len() as u64);
    buffer.extend_from_slice(bytes);
}

fn put_number(buffer: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        buffer.push(number as u8 | 0x80);
        number >>= 7;
    }
    buffer.push(number as u8);
}

/// Reads one payload: its header, then its records.
#[derive(Debug)]
pub struct EntryReader<'a> {
    origin: Origin,
    clock: Clock,
    watched: bool,
    fence: Option<u64>,
    trailer: Trailer,
    receipts: &'a [u8],
    across: &'a [u8],
    records: &'a [u8],
}

impl<'a> EntryReader<'a> {
    /// Checks version and header.
    pub fn new(payload: &'a [u8]) -> Result<EntryReader<'a>, BadEntry> {
        let (header, records) =
            payload.split_at_checked(HEADER_BYTES).ok_or(BadEntry("shorter than its header"))?;
        let version = if header[1] & FLAG_ACROSS == 0 { header[0] } else { header[0] & !DURABLE };
        check_version(version, VERSION).map_err(BadEntry)?;
        if header[1] & !(FLAG_WATCHED | FLAG_FENCED | FLAGS_OF_TRAILER | FLAG_ACROSS) != 0 {
            return Err(BadEntry(NEWER));
        }
        let mut records = records;
        let mut last_number = |flag| {
            if header[1] & flag == 0 {
                return Ok(None);
            }
            let number;
            (records, number) = records.split_last_chunk().ok_or(BadEntry("cut short"))?;
            Ok(Some(u64::from_le_bytes(*number)))
        };
        let follows = last_number(FLAG_FOLLOWS)?;
        let max = last_number(FLAG_GROWTH_MAX)?.map(u64::cast_signed);
        let ceiling = last_number(FLAG_CEILING)?.map(u64::cast_signed);
        let mut rest = RecordReader { rest: records };
        let (fence, receipts) = match header[1] & FLAG_FENCED {
            0 => (None, &[][..]),
            _ => (Some(rest.number()?), rest.bytes()?),
        };
        let across = if header[1] & FLAG_ACROSS == 0 { &[][..] } else { rest.bytes()? };
        let number = |n: usize| {
            let bytes = header[2 + 8 * n..].first_chunk().expect("the header has four numbers");
            u64::from_le_bytes(*bytes)
        };
        Ok(EntryReader {
            origin: Origin { boot: number(0), batch: number(1) },
            clock: Clock { now_ms: number(2), seed: number(3) },
            watched: header[1] & FLAG_WATCHED != 0,
            fence,
            trailer: Trailer { growth: GrowthLimits { max, ceiling }, follows },
            receipts,
            across,
            records: rest.rest,
        })
    }

    /// The batch that became this entry.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// The entry's time and seed.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Whether a transaction with watched keys is among the records.
    pub fn has_watched(&self) -> bool {
        self.watched
    }

    /// The only term in which the entry is executed; in any other, every replica skips it. So a node that has
    /// applied an entry of a later term, and not this one, knows that it will never be executed.
    pub fn fence(&self) -> Option<u64> {
        self.fence
    }

    /// How far its commands may let the data grow.
    pub fn growth_limits(&self) -> GrowthLimits {
        self.trailer.growth
    }

    /// The [`Keyspace::last_seed`](crate::Keyspace::last_seed) that the leader expects before this entry. If the entry
    /// finds another one, or does not run as its leader expected, it leaves another seed than its own behind. So the
    /// effects of scripts that counted on it, or on any entry before it, are dropped (decision 0039).
    pub fn follows(&self) -> Option<u64> {
        self.trailer.follows
    }

    /// The forwarded requests that the entry executes.
    pub fn receipts(&self) -> ReceiptReader<'a> {
        ReceiptReader::new(self.receipts)
    }

    /// The encoded records of transactions across shards, which are applied first; empty if there are none.
    pub fn across(&self) -> &'a [u8] {
        self.across
    }

    /// The records.
    pub fn records(&self) -> RecordReader<'a> {
        RecordReader { rest: self.records }
    }
}

/// Reads records one by one.
#[derive(Clone, Debug)]
pub struct RecordReader<'a> {
    rest: &'a [u8],
}

impl<'a> RecordReader<'a> {
    /// Reads the records of an [`EntryWriter::raw`].
    pub fn new(raw: &'a [u8]) -> RecordReader<'a> {
        RecordReader { rest: raw }
    }

    /// Whether the next record concerns blocked clients: [`Record::Waiter`] or [`Record::Ready`].
    pub fn next_is_about_waiters(&self) -> bool {
        matches!(self.rest, [TAG_WAITER | TAG_READY, ..])
    }

    /// The next record; `None` at the end. After an error nothing more can be read.
    ///
    /// Inlined, as are the functions that it calls: a record is 150 bytes, and returning it through
    /// four functions cost more than decoding it.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<Record<'a>>, BadEntry> {
        let Some((&tag, rest)) = self.rest.split_first() else { return Ok(None) };
        self.rest = rest;
        match tag {
            TAG_COMMAND => {
                let (db, count) = self.command_head()?;
                let mut args = ArgVec::new();
                self.args(count, &mut args)?;
                Ok(Some(Record::Command { db, args }))
            }
            TAG_TRANSACTION => self.transaction().map(Some),
            TAG_WAITER => self.waiter().map(Some),
            TAG_READY => Ok(Some(Record::Ready { db: self.byte()?, key: self.bytes()? })),
            TAG_EFFECTS => {
                let after = self.number()?;
                Ok(Some(Record::Effects { after, commands: self.commands()? }))
            }
            // The log has checked the bytes, so an unknown tag is not corruption.
            _ => Err(BadEntry(NEWER)),
        }
    }

    /// Reads a single command into `args` and returns its database. `None` if the next record is
    /// not a command or cannot be decoded; [`RecordReader::next_record`] then returns the record or
    /// the error.
    #[inline]
    pub fn next_command(&mut self, args: &mut ArgVec<'a>) -> Option<u8> {
        let (&TAG_COMMAND, rest) = self.rest.split_first()? else { return None };
        let mut reader = RecordReader { rest };
        let (db, count) = reader.command_head().ok()?;
        args.clear();
        reader.args(count, args).ok()?;
        *self = reader;
        Some(db)
    }

    /// Skips a single command and returns its database and first argument, which most likely is its
    /// key. `None` if the next record is not a command.
    pub fn skip_command(&mut self) -> Option<(u8, &'a [u8])> {
        let (&TAG_COMMAND, rest) = self.rest.split_first()? else { return None };
        let mut reader = RecordReader { rest };
        let (db, count) = reader.command_head().ok()?;
        reader.bytes().ok()?;
        let mut first: &[u8] = b"";
        for index in 1..count {
            let argument = reader.bytes().ok()?;
            if index == 1 {
                first = argument;
            }
        }
        *self = reader;
        Some((db, first))
    }

    fn transaction(&mut self) -> Result<Record<'a>, BadEntry> {
        let term = self.number()?;
        let count = self.count()?;
        let mut watched = Vec::with_capacity(count.min(COUNT_TRUSTED_MAX));
        for _ in 0..count {
            watched.push((self.byte()?, self.bytes()?));
        }
        Ok(Record::Transaction { term, watched, commands: self.commands()? })
    }

    fn commands(&mut self) -> Result<Vec<(u8, ArgVec<'a>)>, BadEntry> {
        let count = self.count()?;
        let mut commands = Vec::with_capacity(count.min(COUNT_TRUSTED_MAX));
        for _ in 0..count {
            let (db, count) = self.command_head()?;
            let mut args = ArgVec::new();
            self.args(count, &mut args)?;
            commands.push((db, args));
        }
        Ok(commands)
    }

    fn waiter(&mut self) -> Result<Record<'a>, BadEntry> {
        let waiter = self.number()?;
        let (db, count) = self.command_head()?;
        let mut args = ArgVec::new();
        self.args(count, &mut args)?;
        Ok(Record::Waiter { waiter, db, args })
    }

    #[inline]
    fn command_head(&mut self) -> Result<(u8, usize), BadEntry> {
        let db = self.byte()?;
        match self.count()? {
            0 => Err(BadEntry("a command without a name")),
            count => Ok((db, count)),
        }
    }

    #[inline]
    fn args(&mut self, count: usize, args: &mut ArgVec<'a>) -> Result<(), BadEntry> {
        args.reserve(count.min(COUNT_TRUSTED_MAX));
        for _ in 0..count {
            args.push(self.bytes()?);
        }
        Ok(())
    }

    /// A count of items that take at least one byte each, so it cannot exceed the remaining bytes.
    #[inline]
    fn count(&mut self) -> Result<usize, BadEntry> {
        let count =
            usize::try_from(self.number()?).map_err(|_| BadEntry("a count out of range"))?;
        if count > self.rest.len() { Err(BadEntry("cut short")) } else { Ok(count) }
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'a [u8], BadEntry> {
        let count = self.count()?;
        let (bytes, rest) = self.rest.split_at(count);
        self.rest = rest;
        Ok(bytes)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, BadEntry> {
        let (&byte, rest) = self.rest.split_first().ok_or(BadEntry("cut short"))?;
        self.rest = rest;
        Ok(byte)
    }

    #[inline]
    fn number(&mut self) -> Result<u64, BadEntry> {
        // Nearly all numbers take one byte.
        if let Some((&byte @ ..0x80, rest)) = self.rest.split_first() {
            self.rest = rest;
            return Ok(byte.into());
        }
        self.long_number()
    }

    fn long_number(&mut self) -> Result<u64, BadEntry> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7F);
            number |= bits << shift;
            if byte & 0x80 == 0 {
                // The tenth byte holds one bit.
                let fits = shift < 63 || bits <= 1;
                return if fits {
                    Ok(number)
                } else {
                    Err(BadEntry("a number of more than 64 bits"))
                };
            }
        }
        Err(BadEntry("a number of more than 64 bits"))
    }
}

#[cfg(test)]
mod tests;
