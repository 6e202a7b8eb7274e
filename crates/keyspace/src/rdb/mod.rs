//! The payloads of DUMP: a value in the format of Redis' RDB files, the version of the format, and
//! a checksum.
//!
//! Writes version 10, which Redis 7.0 can read, except for hashes with fields that expire. Reads
//! every version with a checksum up to those of Redis 8.12 and Valkey 9.2, and checks everything, since clients can
//! make up payloads. The loaded value is the same as if its elements had been added one by one, in
//! the order of the payload, under the current limits.
//!
//! `file` reads and writes whole files. Leaves out: values of modules, except for the types that Redis 8 has in some.
//! [`module`] has their form.

mod bloom;
mod countmin;
mod crc64;
mod cuckoo;
mod file;
mod functions;
mod hash;
mod hash_template;
mod indexes;
mod json;
mod list;
mod lzf;
mod module;
mod reader;
mod set;
mod skip;
mod stream;
mod target;
mod tdigest;
mod topk;
mod writer;
mod ziplist;
mod zipmap;
mod zset;

use std::borrow::Cow;

use crate::access::Found;
use crate::budget::{Budget, BudgetExceeded};
use crate::limits::Limits;
use crate::long_string::StoredString;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::value::StringValue;
use crate::wire::Fault;
pub use file::{FileFault, RdbChecksum, RdbJoin, RdbReader, RdbWriter, ReadFault, Record};
pub(crate) use functions::{dump_libraries, load_libraries};
use reader::Reader;
use target::NEEDS_MODULES;
pub use target::RdbTarget;

/// The version that is written.
const VERSION: u16 = 10;
/// The version that is written for programs without listpacks: that of Redis 5.0.
const VERSION_WITHOUT_LISTPACKS: u16 = 9;
/// The version that is written if fields of hashes expire: that of Redis 7.4.
const VERSION_FIELD_EXPIRIES: u16 = 12;
/// The newest version that is read: that of Redis 8.12.
const VERSION_MAX: u16 = 17;
/// Valkey's own versions, since 9.0, and the newest that is read: that of 9.2. Those in between are
/// Redis'.
const VERSION_VALKEY: u16 = 80;
const VERSION_VALKEY_MAX: u16 = 81;
/// The newest version that is read below feature level 2: that of Redis 7.2.
const VERSION_OLD_MAX: u16 = 11;

/// The version and the checksum at the end of a payload.
const FOOTER_BYTES: usize = 10;

/// There are no keys with empty collections. Old versions of Redis wrote some to files, from which
/// Redis skips them; in a payload it refuses them.
const EMPTY: Fault = "a collection is empty";

/// Redis' numbers for the types of values, with their encodings.
mod kind {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const ZSET: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const ZSET_2: u8 = 5;
    pub(super) const MODULE: u8 = 7;
    pub(super) const HASH_ZIPMAP: u8 = 9;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const ZSET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const LIST_QUICKLIST: u8 = 14;
    pub(super) const STREAM_LISTPACKS: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const ZSET_LISTPACK: u8 = 17;
    pub(super) const LIST_QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_LISTPACKS_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_LISTPACKS_3: u8 = 21;
    /// Hashes with fields that expire, as previews of Redis 7.4 wrote them.
    pub(super) const HASH_EXPIRIES_PREVIEW: u8 = 22;
    pub(super) const HASH_LISTPACK_EXPIRIES_PREVIEW: u8 = 23;
    /// The same numbers in Valkey: hashes with fields that expire, and hashes with paths.
    pub(super) const VALKEY_HASH_EXPIRIES: u8 = 22;
    pub(super) const VALKEY_HASH_PATHS: u8 = 23;
    /// Hashes with fields that expire.
    pub(super) const HASH_EXPIRIES: u8 = 24;
    pub(super) const HASH_LISTPACK_EXPIRIES: u8 = 25;
    /// With the messages that producers have added, since Redis 8.6.
    pub(super) const STREAM_LISTPACKS_4: u8 = 26;
    /// With released entries too, since Redis 8.8.
    pub(super) const STREAM_LISTPACKS_5: u8 = 27;
    pub(super) const ARRAY: u8 = 28;
    /// Hashes with templates; those with references are only in files.
    pub(super) const HASH_TEMPLATE_LISTPACK: u8 = 29;
    pub(super) const HASH_TEMPLATE_LISTPACK_REF: u8 = 30;
    pub(super) const HASH_TEMPLATE_FIELDS: u8 = 31;
    pub(super) const HASH_TEMPLATE_FIELDS_REF: u8 = 32;
    pub(super) const BITMAP: u8 = 33;
    /// Sets with members that expire.
    pub(super) const SET_LISTPACK_EXPIRIES: u8 = 34;
    pub(super) const SET_EXPIRIES: u8 = 35;
    pub(super) const RATE_LIMIT: u8 = 36;
    /// Not a type of Redis, whose numbers are far below: a stream in the form of checkpoints.
    pub(super) const STREAM_EXTENDED: u8 = 200;

    /// Whether every version of Ringfort with feature level 2 reads a type. Files with others give
    /// their values in a form that it does.
    pub(super) fn is_common(kind: u8) -> bool {
        kind <= STREAM_LISTPACKS_3 || matches!(kind, HASH_EXPIRIES | HASH_LISTPACK_EXPIRIES)
    }
}

/// Whose format some bytes have, where Redis and Valkey use the same numbers for different types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Redis,
    Valkey,
}

/// A value from a payload.
pub(crate) enum Loaded<'p> {
    /// A string.
    String(Cow<'p, [u8]>),
    /// A value of another type.
    Object(Object),
}

/// Why a payload is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadError {
    /// The version is unknown, or the checksum is wrong.
    Footer,
    /// The bytes before the footer are not a value.
    Value(Fault),
}

/// The payload of a value.
pub(crate) fn dump(found: &Found<'_>) -> Vec<u8> {
    // A buffer that grows leaves its old blocks resident for a second. Only what is filled of this one is.
    let mut out = Vec::with_capacity(found.packed().heap_bytes());
    put_found(found, &mut out);
    with_footer(out)
}

/// The payload of a value for another program. Says why if that cannot read it.
pub(crate) fn dump_for(found: &Found<'_>, target: RdbTarget) -> Result<Vec<u8>, &'static str> {
    let mut out = Vec::new();
    put_for(found, target, &mut out)?;
    Ok(with_footer(out))
}

/// The payload of a value that was loaded.
fn dump_loaded(loaded: &Loaded<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    match loaded {
        Loaded::String(text) => put_text(StringValue::encode(text), &mut out),
        Loaded::Object(object) => put(object, &mut out),
    }
    with_footer(out)
}

fn put_text(text: StringValue<'_>, out: &mut Vec<u8>) {
    out.push(kind::STRING);
    writer::put_value(out, text);
}

fn put_stored(string: StoredString<'_>, out: &mut Vec<u8>) {
    let StoredString::Paged(_) = string else {
        return put_text(StringValue::Bytes(&string.to_bytes()), out);
    };
    out.push(kind::STRING);
    writer::put_length(out, string.len() as u64);
    out.reserve(string.len());
    string.for_each_piece(0..string.len(), |_, piece| out.extend_from_slice(piece));
}

/// Appends the type and the value of a key, as Ringfort reads it.
fn put_found(found: &Found<'_>, out: &mut Vec<u8>) {
    match found.value() {
        Value::Int(number) => put_text(StringValue::Int(number), out),
        Value::Bytes(text) => put_text(StringValue::Bytes(text), out),
        Value::Hash(hash) => hash::put(hash, out),
        Value::Object(object) => put(object, out),
    }
}

/// The same for an object.
fn put(object: &Object, out: &mut Vec<u8>) {
    match object {
        Object::String(string) => put_stored(string.view(), out),
        Object::List(data) => list::put(data, out),
        Object::Set(data) => set::put(data, out),
        Object::Hash(data) => hash::put(data.view(), out),
        Object::Zset(data) => zset::put(data, out),
        Object::Stream(data) => stream::put(data, out),
        Object::Json(data) => json::put(data, out),
        Object::Bloom(data) => bloom::put(data, out),
        Object::CountMin(data) => countmin::put(data, out),
        Object::TopK(data) => topk::put(data, out),
        Object::Tdigest(data) => tdigest::put(data, out),
        Object::Cuckoo(data) => cuckoo::put(data, out),
    }
}

/// Appends a value's type and the value, as this target reads it. Says why if it cannot.
fn put_for(found: &Found<'_>, target: RdbTarget, out: &mut Vec<u8>) -> Result<(), Fault> {
    match found.value() {
        Value::Hash(hash) => return hash::put_for(hash, target, out),
        Value::Object(Object::Stream(data)) => stream::put_for_redis(data, target, out),
        Value::Object(Object::List(data)) if !target.has_listpacks => list::put_elements(data, out),
        Value::Object(Object::Zset(data)) if !target.has_listpacks => zset::put_members(data, out),
        value if value.kind().is_of_module() && !target.has_modules => return Err(NEEDS_MODULES),
        _ => put_found(found, out),
    }
    Ok(())
}

/// Appends the footer: the version and a checksum.
fn with_footer(mut out: Vec<u8>) -> Vec<u8> {
    let version = if has_field_expiries(&out) { VERSION_FIELD_EXPIRIES } else { VERSION };
    out.extend_from_slice(&version.to_le_bytes());
    let checksum = crc64::crc64(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Whether a payload is a hash with fields that expire.
fn has_field_expiries(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(&(kind::HASH_EXPIRIES | kind::HASH_LISTPACK_EXPIRIES)))
}

/// Whether versions below feature level 2 refuse a payload because they do not know its format.
pub(crate) fn is_new(payload: &[u8]) -> bool {
    let footer = payload.len().saturating_sub(FOOTER_BYTES);
    let version = payload[footer..].first_chunk().map(|version| u16::from_le_bytes(*version));
    version.is_some_and(|version| version > VERSION_OLD_MAX)
        || payload
            .first()
            .is_some_and(|kind| *kind > kind::STREAM_LISTPACKS_3 || *kind == kind::MODULE)
}

/// The value of a payload, in the encodings that the limits ask for.
pub(crate) fn load<'p>(
    payload: &'p [u8],
    limits: &Limits,
    budget: &Budget,
) -> Result<Result<Loaded<'p>, PayloadError>, BudgetExceeded> {
    let Some((body, dialect)) = without_footer(payload) else {
        return Ok(Err(PayloadError::Footer));
    };
    let mut reader = Reader::within(body, budget);
    let loaded = reader.byte().and_then(|kind| value(kind, dialect, &mut reader, limits));
    if let Some(exceeded) = reader.exceeded() {
        return Err(exceeded);
    }
    Ok(match loaded {
        Err(fault) => Err(PayloadError::Value(fault)),
        Ok(_) if !reader.is_done() => Err(PayloadError::Value("there are bytes after the value")),
        // The same bytes, but not borrowed from the reader, which has borrowed the budget.
        Ok(Loaded::String(Cow::Borrowed(text))) => {
            Ok(Loaded::String(Cow::Borrowed(&body[body.len() - text.len()..])))
        }
        Ok(Loaded::String(Cow::Owned(text))) => Ok(Loaded::String(Cow::Owned(text))),
        Ok(Loaded::Object(object)) => Ok(Loaded::Object(object)),
    })
}

fn value<'p>(
    kind: u8,
    dialect: Dialect,
    reader: &mut Reader<'p>,
    limits: &Limits,
) -> Result<Loaded<'p>, Fault> {
    Ok(Loaded::Object(match kind {
        kind::VALKEY_HASH_EXPIRIES if dialect == Dialect::Valkey => {
            hash::read_of_valkey(reader, limits)?.into_object()
        }
        kind::VALKEY_HASH_PATHS if dialect == Dialect::Valkey => return Err(UNSUPPORTED),
        kind::STRING => return reader.whole_value().map(Loaded::String),
        kind::LIST | kind::LIST_ZIPLIST | kind::LIST_QUICKLIST | kind::LIST_QUICKLIST_2 => {
            list::read(kind, reader, limits)?.into_object()
        }
        kind::SET | kind::SET_INTSET | kind::SET_LISTPACK => {
            set::read(kind, reader, limits)?.into_object()
        }
        kind::HASH | kind::HASH_ZIPMAP | kind::HASH_ZIPLIST | kind::HASH_LISTPACK => {
            hash::read(kind, reader, limits)?.into_object()
        }
        kind::HASH_EXPIRIES
        | kind::HASH_LISTPACK_EXPIRIES
        | kind::HASH_EXPIRIES_PREVIEW
        | kind::HASH_LISTPACK_EXPIRIES_PREVIEW => {
            hash::read_with_expiries(kind, reader, limits)?.into_object()
        }
        kind::HASH_TEMPLATE_LISTPACK | kind::HASH_TEMPLATE_FIELDS => {
            hash_template::read(kind, reader, limits)?.into_object()
        }
        kind::ZSET | kind::ZSET_2 | kind::ZSET_ZIPLIST | kind::ZSET_LISTPACK => {
            zset::read(kind, reader, limits)?.into_object()
        }
        kind::STREAM_LISTPACKS
        | kind::STREAM_LISTPACKS_2
        | kind::STREAM_LISTPACKS_3
        | kind::STREAM_LISTPACKS_4
        | kind::STREAM_LISTPACKS_5 => stream::read(kind, reader)?.into_object(),
        kind::STREAM_EXTENDED => stream::read_extended(reader)?.into_object(),
        kind::MODULE => module::read(reader)?,
        kind::ARRAY
        | kind::BITMAP
        | kind::SET_LISTPACK_EXPIRIES
        | kind::SET_EXPIRIES
        | kind::RATE_LIMIT => return Err(UNSUPPORTED),
        _ => return Err("the type of a value is unknown"),
    }))
}

/// For types that only Redis or Valkey has.
const UNSUPPORTED: Fault = "its type is not supported";

/// The bytes before the footer, and whose format they have.
fn without_footer(payload: &[u8]) -> Option<(&[u8], Dialect)> {
    let (checked, checksum) = payload.split_last_chunk()?;
    let (body, version) = checked.split_last_chunk()?;
    let dialect = match u16::from_le_bytes(*version) {
        ..=VERSION_MAX => Dialect::Redis,
        VERSION_VALKEY..=VERSION_VALKEY_MAX => Dialect::Valkey,
        _ => return None,
    };
    (crc64::crc64(checked) == u64::from_le_bytes(*checksum)).then_some((body, dialect))
}

/// The next two elements, a field and its value, or a member and its score.
fn pair_of<'v>(
    mut next: impl FnMut() -> Result<Option<StringValue<'v>>, Fault>,
) -> Result<Option<(StringValue<'v>, StringValue<'v>)>, Fault> {
    let Some(first) = next()? else { return Ok(None) };
    let second = next()?.ok_or("a field has no value, or a member has no score")?;
    Ok(Some((first, second)))
}

/// Whether all strings are different.
fn are_distinct<'v>(values: impl Iterator<Item = StringValue<'v>>) -> bool {
    let mut texts: Vec<Cow<'v, [u8]>> = values.map(|value| value.to_bytes()).collect();
    texts.sort_unstable();
    texts.is_sorted_by(|left, right| left < right)
}
