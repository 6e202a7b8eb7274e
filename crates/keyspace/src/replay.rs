//! Writes that are recorded in one keyspace and repeated in another, with the same time and random
//! numbers, so that they have the same effect on keys that both have. For migrating slots.
//!
//! A record: time, random state, database, arguments. Only commands that write are recorded. Each
//! has its own random state, since an earlier command of the same transaction may have consumed
//! random numbers depending on keys that only the first keyspace has (RANDOMKEY).

use resp::{ArgVec, Reply};

use crate::budget::Allowance;
use crate::command::{Command, Run, lookup};
use crate::keyspace::{Call, Clock, Keyspace, NoObserver};
use crate::once::KEPT_REPLIES;
use crate::wire::{Fault, WireReader, put_string, put_varint};

/// Records that cannot be decoded, or are not of a write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("recorded write: {0}")]
pub struct BadRecord(pub &'static str);

/// A declared count preallocates at most this many arguments.
const COUNT_TRUSTED_MAX: usize = 64;

struct Record<'a> {
    command: &'static Command,
    now_ms: u64,
    random: u64,
    db: u8,
    args: ArgVec<'a>,
}

/// Appends a record of the call, if its command writes.
pub(crate) fn put(out: &mut Vec<u8>, call: &Call<'_>, now_ms: u64, random: u64) {
    if !call.command.run.writes() {
        return;
    }
    put_varint(out, now_ms);
    out.extend_from_slice(&random.to_le_bytes());
    out.push(call.db);
    put_varint(out, call.args.len() as u64);
    call.args.iter().for_each(|arg| put_string(out, arg));
}

impl Keyspace {
    /// A record that moves the time of another keyspace forward to this one's.
    pub fn recorded_time(&self) -> Vec<u8> {
        let args: [&[u8]; 1] = [b"ringfort.time"];
        let command = lookup(&args).expect("an internal command");
        let mut record = Vec::new();
        put(&mut record, &Call { command, args: &args, db: 0 }, self.last_now_ms(), 0);
        record
    }

    /// Repeats the writes that [`Keyspace::write_recorded`] recorded. Runs none of them if any
    /// record is invalid.
    pub fn replay(&self, records: &[u8]) -> Result<(), BadRecord> {
        let mut reader = WireReader::new(records);
        let mut all = Vec::new();
        while !reader.is_done() {
            all.push(read(&mut reader, self.databases()).map_err(BadRecord)?);
        }
        let mut writer = self.writer();
        writer.allowance = Allowance::UNLIMITED;
        for record in all {
            let Record { command, now_ms, random, db, args } = record;
            (writer.random, writer.fixed_now_ms) = (random, Some(now_ms));
            let calls = [Call { command, args: &args, db }];
            let clock = Clock { now_ms, seed: random };
            let ignore = &mut |_: Reply<'_>| {};
            self.run(&mut writer, &calls, clock, &mut NoObserver, ignore, &mut |_, _| {});
        }
        writer.fixed_now_ms = None;
        Ok(())
    }

    /// Checks records without running them.
    pub fn check_records(&self, records: &[u8]) -> Result<(), BadRecord> {
        let mut reader = WireReader::new(records);
        while !reader.is_done() {
            read(&mut reader, self.databases()).map_err(BadRecord)?;
        }
        Ok(())
    }
}

fn read<'a>(reader: &mut WireReader<'a>, databases: u8) -> Result<Record<'a>, Fault> {
    let (now_ms, random, db) = (reader.varint()?, reader.u64()?, reader.byte()?);
    if db >= databases && db != KEPT_REPLIES {
        return Err("an unknown database");
    }
    // Each argument needs at least one byte, so an inflated count fails at the end of the input.
    let count = reader.varint()?;
    let mut args = ArgVec::new();
    args.reserve(usize::try_from(count).unwrap_or(usize::MAX).min(COUNT_TRUSTED_MAX));
    for _ in 0..count {
        args.push(reader.lasting_string()?);
    }
    if args.is_empty() {
        return Err("a command without a name");
    }
    let command = lookup(&args).ok_or("an unknown command")?;
    match command.run.attempt() {
        Run::Write(_) if command.spec.accepts(args.len()) => {}
        _ => return Err("not a valid write command"),
    }
    Ok(Record { command, now_ms, random, db, args })
}
