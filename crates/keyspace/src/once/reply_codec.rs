//! The stored form of a reply. It does not depend on a client's protocol: the second try may come over another
//! connection.

use resp::Reply;

use crate::wire::{Fault, WireReader, put_string, put_varint};

const STATUS: u8 = 0;
const ERROR: u8 = 1;
const INTEGER: u8 = 2;
const BULK: u8 = 3;
const BULK_INTEGER: u8 = 4;
const NULL: u8 = 5;
const NULL_ARRAY: u8 = 6;
const ARRAY: u8 = 7;
const MAP: u8 = 8;
const SET: u8 = 9;
const FLAT_PAIRS: u8 = 10;
const PAIRED_MAP: u8 = 11;
const PUSH: u8 = 12;
const DOUBLE: u8 = 13;
const BOOLEAN: u8 = 14;
const BIG_NUMBER: u8 = 15;
const VERBATIM: u8 = 16;
const VALUE_MAP: u8 = 17;
const LONG_DOUBLE: u8 = 18;
const BY_PROTOCOL: u8 = 19;

/// The formats of verbatim texts.
const FORMATS: [&str; 2] = ["txt", "mkd"];

/// Appends a reply.
pub(crate) fn put(reply: &Reply<'_>, out: &mut Vec<u8>) {
    let mut text = |tag: u8, bytes: &[u8]| {
        out.push(tag);
        put_string(out, bytes);
    };
    match reply {
        Reply::Status(status) => text(STATUS, status.as_bytes()),
        Reply::Error(error) => text(ERROR, error.as_bytes()),
        Reply::Bulk(bytes) => text(BULK, bytes),
        Reply::Shared(bytes) => text(BULK, bytes),
        Reply::BigNumber(digits) => text(BIG_NUMBER, digits.as_bytes()),
        Reply::LongDouble(digits) => text(LONG_DOUBLE, digits.as_bytes()),
        Reply::Integer(number) => put_number(INTEGER, number.to_le_bytes(), out),
        Reply::BulkInteger(number) => put_number(BULK_INTEGER, number.to_le_bytes(), out),
        Reply::Double(number) => put_number(DOUBLE, number.to_bits().to_le_bytes(), out),
        Reply::Null => out.push(NULL),
        Reply::NullArray => out.push(NULL_ARRAY),
        Reply::Boolean(is_true) => out.extend([BOOLEAN, u8::from(*is_true)]),
        Reply::Verbatim(format, body) => {
            let format = FORMATS.iter().position(|known| known == format).unwrap_or_default();
            out.extend([VERBATIM, format as u8]);
            put_string(out, body.as_bytes());
        }
        Reply::Array(items) => put_items(ARRAY, items, out),
        Reply::Set(items) => put_items(SET, items, out),
        Reply::Push(items) => put_items(PUSH, items, out),
        Reply::Map(pairs) => put_pairs(MAP, pairs, out),
        Reply::FlatPairs(pairs) => put_pairs(FLAT_PAIRS, pairs, out),
        Reply::PairedMap(pairs) => put_pairs(PAIRED_MAP, pairs, out),
        Reply::ValueMap(pairs) => put_pairs(VALUE_MAP, pairs, out),
        Reply::ByProtocol(replies) => put_items(BY_PROTOCOL, &replies[..], out),
    }
}

fn put_number(tag: u8, number: [u8; 8], out: &mut Vec<u8>) {
    out.push(tag);
    out.extend(number);
}

fn put_items(tag: u8, items: &[Reply<'_>], out: &mut Vec<u8>) {
    out.push(tag);
    put_varint(out, items.len() as u64);
    items.iter().for_each(|item| put(item, out));
}

fn put_pairs(tag: u8, pairs: &[(Reply<'_>, Reply<'_>)], out: &mut Vec<u8>) {
    out.push(tag);
    put_varint(out, pairs.len() as u64);
    for (first, second) in pairs {
        put(first, out);
        put(second, out);
    }
}

/// Reads a reply.
pub(crate) fn read(reader: &mut WireReader<'_>) -> Result<Reply<'static>, Fault> {
    Ok(match reader.byte()? {
        STATUS => Reply::Status(text(reader)?.into()),
        ERROR => Reply::Error(text(reader)?.into()),
        BULK => Reply::Bulk(reader.string()?.to_vec().into()),
        BIG_NUMBER => Reply::BigNumber(text(reader)?.into()),
        LONG_DOUBLE => Reply::LongDouble(text(reader)?.into()),
        INTEGER => Reply::Integer(reader.u64()? as i64),
        BULK_INTEGER => Reply::BulkInteger(reader.u64()? as i64),
        DOUBLE => Reply::Double(f64::from_bits(reader.u64()?)),
        NULL => Reply::Null,
        NULL_ARRAY => Reply::NullArray,
        BOOLEAN => Reply::Boolean(reader.byte()? != 0),
        VERBATIM => {
            let format = FORMATS.get(usize::from(reader.byte()?)).ok_or(UNKNOWN)?;
            Reply::Verbatim(format, text(reader)?.into())
        }
        ARRAY => Reply::Array(items(reader)?),
        SET => Reply::Set(items(reader)?),
        PUSH => Reply::Push(items(reader)?),
        MAP => Reply::Map(pairs(reader)?),
        FLAT_PAIRS => Reply::FlatPairs(pairs(reader)?),
        PAIRED_MAP => Reply::PairedMap(pairs(reader)?),
        VALUE_MAP => Reply::ValueMap(pairs(reader)?),
        BY_PROTOCOL => {
            let [resp2, resp3] = items(reader)?.try_into().map_err(|_| UNKNOWN)?;
            Reply::by_protocol(resp2, resp3)
        }
        _ => return Err(UNKNOWN),
    })
}

const UNKNOWN: Fault = "a kept reply is of an unknown kind";

fn text(reader: &mut WireReader<'_>) -> Result<String, Fault> {
    String::from_utf8(reader.string()?.to_vec()).map_err(|_| "a kept text is not UTF-8")
}

fn items(reader: &mut WireReader<'_>) -> Result<Vec<Reply<'static>>, Fault> {
    (0..reader.varint()?).map(|_| read(reader)).collect()
}

fn pairs(reader: &mut WireReader<'_>) -> Result<Vec<(Reply<'static>, Reply<'static>)>, Fault> {
    (0..reader.varint()?).map(|_| Ok((read(reader)?, read(reader)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reply_reads_back() {
        let pairs = || vec![(Reply::Bulk(b"a"[..].into()), Reply::Double(0.1))];
        let replies = [
            Reply::OK,
            Reply::error("ERR no"),
            Reply::Integer(-1),
            Reply::BulkInteger(i64::MIN),
            Reply::Null,
            Reply::NullArray,
            Reply::Boolean(true),
            Reply::BigNumber("123".into()),
            Reply::Verbatim("mkd", "*".into()),
            Reply::Set(vec![Reply::Null]),
            Reply::Push(vec![]),
            Reply::Map(pairs()),
            Reply::FlatPairs(pairs()),
            Reply::PairedMap(pairs()),
            Reply::ValueMap(pairs()),
            Reply::LongDouble("1.5".into()),
            Reply::by_protocol(Reply::Null, Reply::NullArray),
        ];
        let all = Reply::Array(replies.to_vec());
        let mut out = Vec::new();
        put(&all, &mut out);
        let mut reader = WireReader::new(&out);
        assert_eq!(read(&mut reader), Ok(all));
        assert!(reader.is_done());
    }
}
