//! Finds the commands in an entry of a shard's log, and in a forwarded request.
//!
//! `crates/keyspace/src/entry` writes them and describes the layout: a header, then records. Only the commands'
//! fingerprints are read here, and a record of another layout ends the reading.

use prost::Message;
use proto::transaction::record::Kind;
use proto::transaction::{Record, Records};

use crate::client::takes_keys;
use crate::fingerprint::Fingerprint;

const VERSION: u8 = 1;
/// The first byte of an entry with records of transactions across shards.
const VERSION_WITH_BATCHES: u8 = 0x81;
const HEADER_BYTES: usize = 2 + 4 * 8;

/// A term and a table of receipts follow the header.
const FLAG_FENCED: u8 = 2;
/// Header flags: for each, eight bytes follow the records.
const FLAGS_OF_TRAILER: u8 = 4 | 8 | 32;
/// [`Records`] follow the header and the fence.
const FLAG_BATCHES: u8 = 16;

const TAG_COMMAND: u8 = 1;
const TAG_TRANSACTION: u8 = 2;
const TAG_WAITER: u8 = 3;
const TAG_READY: u8 = 4;
const TAG_EFFECTS: u8 = 5;

/// Calls `emit` for every record of an entry's payload that holds commands. It gets their number, and the
/// fingerprint of what the client sent: a command, or the EXEC of a transaction. The effects of scripts and of
/// transactions across shards have no fingerprint, since no client sent them. Blocking commands are left out, as
/// another entry may serve their client. `None` if the payload has another layout.
pub fn commands(payload: &[u8], emit: Emit<'_>) -> Option<()> {
    let (batches, records) = split(payload)?;
    for batch in Records::decode(batches).ok()?.records {
        let effects = match batch.kind {
            Some(Kind::Prepared(prepared)) => prepared.effects,
            Some(Kind::Committed(committed)) => committed.effects,
            Some(Kind::Finished(_) | Kind::Forgotten(_)) | None => None,
        };
        if let Some(effects) = effects {
            records_of(&effects.commands, &mut |count, _| emit(count, None))?;
        }
    }
    records_of(records, emit)
}

/// What an entry's payload records about batches of transactions across shards; nothing if it has another layout.
pub fn batches(payload: &[u8]) -> Vec<Record> {
    let decoded = split(payload).and_then(|(batches, _)| Records::decode(batches).ok());
    decoded.unwrap_or_default().records
}

/// The encoded [`Records`] of a payload, which may be empty, and its ordinary records.
fn split(payload: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, records) = payload.split_at_checked(HEADER_BYTES)?;
    if ![VERSION, VERSION_WITH_BATCHES].contains(&header[0]) {
        return None;
    }
    let mut reader = Reader { rest: records };
    if header[1] & FLAG_FENCED != 0 {
        reader.number()?;
        reader.bytes()?;
    }
    let batches = if header[1] & FLAG_BATCHES == 0 { &[] } else { reader.bytes()? };
    for _ in 0..(header[1] & FLAGS_OF_TRAILER).count_ones() {
        reader.rest = reader.rest.split_last_chunk::<8>()?.0;
    }
    Some((batches, reader.rest))
}

/// Takes a number of commands and their fingerprint.
pub type Emit<'t> = &'t mut dyn FnMut(u64, Option<Fingerprint>);

/// The same for records without a header, as they are forwarded.
pub fn records_of(records: &[u8], emit: Emit<'_>) -> Option<()> {
    let mut reader = Reader { rest: records };
    while !reader.rest.is_empty() {
        match reader.byte()? {
            TAG_COMMAND => emit(1, Some(reader.command()?.0)),
            TAG_TRANSACTION => {
                reader.number()?;
                let watched = reader.number()?;
                for _ in 0..watched {
                    reader.byte()?;
                    reader.bytes()?;
                }
                let mut all = Fingerprint::of_transaction(watched > 0);
                let count = reader.number()?;
                for _ in 0..count {
                    let (command, keys) = reader.command()?;
                    all = if keys { all.and(command) } else { all };
                }
                emit(count, Some(all));
            }
            TAG_WAITER => {
                reader.number()?;
                reader.command()?;
            }
            TAG_READY => {
                reader.byte()?;
                reader.bytes()?;
            }
            // The effects of scripts; their clients sent EVAL.
            TAG_EFFECTS => {
                reader.number()?;
                let count = reader.number()?;
                for _ in 0..count {
                    reader.command()?;
                }
                emit(count, None);
            }
            _ => return None,
        }
    }
    Some(())
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads a command: database, number of arguments, arguments. Returns its fingerprint, and whether it
    /// takes keys.
    fn command(&mut self) -> Option<(Fingerprint, bool)> {
        self.byte()?;
        let mut fingerprint = Fingerprint::default();
        let mut keys = false;
        for index in 0..self.number()? {
            let arg = self.bytes()?;
            keys |= index == 0 && takes_keys(arg);
            fingerprint.begin_arg(arg.len() as u64);
            fingerprint.add(arg);
        }
        Some((fingerprint, keys))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let count = usize::try_from(self.number()?).ok()?;
        let (bytes, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(bytes)
    }

    fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(byte)
    }

    /// Reads a varint: seven bits per byte, the lowest first.
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }
}

/// The payload of a fenced entry with these records. Ordinary records can be appended.
#[cfg(test)]
pub fn entry_with_batches(records: Vec<Record>) -> Vec<u8> {
    let mut payload = vec![0; HEADER_BYTES];
    payload[..2].copy_from_slice(&[VERSION_WITH_BATCHES, FLAG_FENCED | FLAG_BATCHES]);
    // Term 3, and no receipts.
    payload.extend([3, 0]);
    payload.extend(Records { records }.encode_length_delimited_to_vec());
    payload
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_read_from_all_kinds_of_records() {
        let mut payload = vec![0; HEADER_BYTES];
        payload[0] = VERSION;
        payload.extend(b"\x01\x00\x03\x03SET\x01k\x01v");
        // One watched key and two commands.
        payload.extend(b"\x02\x07\x01\x00\x01w\x02\x00\x02\x03DEL\x01a\x00\x02\x03DEL\x01b");
        payload.extend(b"\x03\x09\x00\x03\x05BLPOP\x01l\x010");
        payload.extend(b"\x04\x00\x01l");
        payload.extend(b"\x05\x09\x01\x00\x02\x04INCR\x01n");
        let mut found = Vec::new();
        assert_eq!(commands(&payload, &mut |count, of| found.push((count, of))), Some(()));
        let set = Fingerprint::of(&[b"SET", b"k", b"v"]);
        let deleted = [&b"a"[..], b"b"].map(|key| Fingerprint::of(&[b"DEL", key]));
        let exec = Fingerprint::of_transaction(true).and(deleted[0]).and(deleted[1]);
        assert_eq!(found, [(1, Some(set)), (2, Some(exec)), (1, None)]);
    }

    #[test]
    fn commands_are_found_in_and_after_the_records_of_transactions() {
        const SET: &[u8] = b"\x01\x00\x03\x03SET\x01k\x01v";
        let effects = Some(proto::transaction::Effects { now_ms: 1, commands: SET.into() });
        let kind = Some(Kind::Prepared(proto::transaction::Prepared { step: None, effects }));
        let records = vec![Record { id: None, kind }];
        let mut payload = entry_with_batches(records.clone());
        assert_eq!(commands(&payload[..payload.len() - 1], &mut |_, _| {}), None);
        payload.extend(SET);
        let mut found = Vec::new();
        assert_eq!(commands(&payload, &mut |count, of| found.push((count, of))), Some(()));
        assert_eq!(found, [(1, None), (1, Some(Fingerprint::of(&[b"SET", b"k", b"v"])))]);
        assert_eq!(batches(&payload), records);
    }

    #[test]
    fn another_layout_is_refused() {
        assert_eq!(commands(&[2; 60], &mut |_, _| {}), None);
        assert_eq!(records_of(b"\x01\x00\x03\x03SET", &mut |_, _| {}), None);
    }
}
