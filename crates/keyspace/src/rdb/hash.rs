//! Hashes: a listpack, or fields and values one by one. Older versions of Redis wrote ziplists, and
//! before that zipmaps. Since Redis 7.4, fields can have expiries.

use super::reader::Reader;
use super::target::{NEEDS_FIELD_EXPIRIES, RdbTarget};
use super::writer::{put_length, put_string, put_value};
use super::ziplist::Ziplist;
use super::zipmap::Zipmap;
use super::{Dialect, EMPTY, are_distinct, kind, pair_of};
use crate::hash::{EXPIRY_MS_MAX, Field, Hash, HashRef, Timed, TimedRef};
use crate::limits::{Limit, Limits};
use crate::listpack::{Listpack, encoded_bytes};
use crate::members::{Members, Pair};
use crate::value::StringValue;
use crate::wire::Fault;

/// Appends the type and the fields.
pub(super) fn put(hash: HashRef<'_>, out: &mut Vec<u8>) {
    match hash {
        HashRef::Small(listpack) => {
            out.push(kind::HASH_LISTPACK);
            put_string(out, listpack.as_bytes());
        }
        HashRef::Large(members) => {
            out.push(kind::HASH);
            put_length(out, members.len() as u64);
            for pair in members.iter() {
                put_string(out, pair.field());
                put_string(out, pair.value());
            }
        }
        HashRef::Timed(timed) => put_timed(timed, out),
    }
}

/// Appends the type and the fields for another program. Says why if that cannot read them.
pub(super) fn put_for(
    hash: HashRef<'_>,
    target: RdbTarget,
    out: &mut Vec<u8>,
) -> Result<(), Fault> {
    // No field has expired at time 0, so all are counted and written.
    match hash {
        HashRef::Timed(timed) if timed.next_expiry_ms().is_some() => match target.field_expiries {
            Some(Dialect::Redis) => put_timed(timed, out),
            Some(Dialect::Valkey) => put_for_valkey(timed, hash.len(0), out),
            None => return Err(NEEDS_FIELD_EXPIRIES),
        },
        _ if target.has_listpacks => put(hash, out),
        _ => {
            out.push(kind::HASH);
            put_length(out, hash.len(0) as u64);
            for (name, value) in hash.iter(0) {
                put_value(out, name);
                put_value(out, value);
            }
        }
    }
    Ok(())
}

/// In Valkey, each field has its expiry after it.
fn put_for_valkey(timed: TimedRef<'_>, len: usize, out: &mut Vec<u8>) {
    out.push(kind::VALKEY_HASH_EXPIRIES);
    put_length(out, len as u64);
    let mut put = |(name, field): (StringValue<'_>, Field<'_>)| {
        put_value(out, name);
        put_value(out, field.value);
        out.extend_from_slice(&field.expires_at_ms.unwrap_or(VALKEY_NEVER).to_le_bytes());
    };
    match timed {
        TimedRef::Small(small) => small.fields().for_each(&mut put),
        TimedRef::Large(large) => large.fields().for_each(&mut put),
    }
}

/// Valkey's expiry of a field that does not expire.
const VALKEY_NEVER: u64 = u64::MAX;

/// Reads a hash with fields that expire, as Valkey stores it.
pub(super) fn read_of_valkey(reader: &mut Reader<'_>, limits: &Limits) -> Result<Hash, Fault> {
    let mut fields = Vec::new();
    for _ in 0..reader.count()? {
        let (name, value) = (reader.string()?.into_owned(), reader.string()?.into_owned());
        let time = u64::from_le_bytes(reader.array()?);
        // Valkey allows later expiries than Redis and Ringfort.
        let time = if time == VALKEY_NEVER { 0 } else { time.min(EXPIRY_MS_MAX) };
        fields.push((name, value, time));
    }
    collect(&fields, limits)
}

/// Appends a hash that has, or had, fields that expire. Those that have expired are written too: a reader hides them by
/// their expiry.
fn put_timed(timed: TimedRef<'_>, out: &mut Vec<u8>) {
    let next_ms = timed.next_expiry_ms();
    match (timed, next_ms) {
        (TimedRef::Small(small), Some(next_ms)) => {
            out.push(kind::HASH_LISTPACK_EXPIRIES);
            out.extend_from_slice(&next_ms.to_le_bytes());
            put_string(out, small.listpack().as_bytes());
        }
        (TimedRef::Small(small), None) => {
            let mut pairs = Listpack::new();
            for (name, field) in small.fields() {
                pairs.push_back(name);
                pairs.push_back(field.value);
            }
            out.push(kind::HASH_LISTPACK);
            put_string(out, pairs.as_bytes());
        }
        (TimedRef::Large(large), _) => {
            out.push(if next_ms.is_some() { kind::HASH_EXPIRIES } else { kind::HASH });
            out.extend(next_ms.into_iter().flat_map(u64::to_le_bytes));
            put_length(out, large.len() as u64);
            for (name, Field { value, expires_at_ms }) in large.fields() {
                if let Some(next_ms) = next_ms {
                    // 0 stands for none, and 1 for the earliest.
                    put_length(out, expires_at_ms.map_or(0, |time| time - next_ms + 1));
                }
                put_value(out, name);
                put_value(out, value);
            }
        }
    }
}

/// Reads a hash with fields that expire.
pub(super) fn read_with_expiries(
    kind: u8,
    reader: &mut Reader<'_>,
    limits: &Limits,
) -> Result<Hash, Fault> {
    let is_preview =
        matches!(kind, kind::HASH_EXPIRIES_PREVIEW | kind::HASH_LISTPACK_EXPIRIES_PREVIEW);
    // Previews stored the times themselves, which is the same as a distance to 1 plus 1.
    let next_ms = if is_preview { 1 } else { u64::from_le_bytes(reader.array()?) };
    let mut fields = Vec::new();
    if matches!(kind, kind::HASH_EXPIRIES | kind::HASH_EXPIRIES_PREVIEW) {
        for _ in 0..reader.count()? {
            let time = match reader.length()? {
                0 => 0,
                distance => next_ms.checked_add(distance - 1).ok_or(BAD_EXPIRY)?,
            };
            fields.push((reader.string()?.into_owned(), reader.string()?.into_owned(), time));
        }
    } else {
        let listpack = Listpack::from_bytes(&reader.elements()?)?;
        let mut elements = listpack.iter();
        while let Some((name, value)) = pair_of(|| Ok(elements.next()))? {
            let Some(StringValue::Int(time @ 0..)) = elements.next() else {
                return Err(BAD_EXPIRY);
            };
            let (name, value) = (name.to_bytes().into_owned(), value.to_bytes().into_owned());
            fields.push((name, value, time as u64));
        }
    }
    collect(&fields, limits)
}

/// Fields with their values and expiries; 0 stands for none.
type TimedField = (Vec<u8>, Vec<u8>, u64);

fn collect(fields: &[TimedField], limits: &Limits) -> Result<Hash, Fault> {
    if fields.is_empty() {
        return Err(EMPTY);
    }
    if fields.iter().any(|(_, _, time)| *time > EXPIRY_MS_MAX) {
        return Err(BAD_EXPIRY);
    }
    let fields = fields.iter().map(|(name, value, time)| {
        let expires_at_ms = Some(*time).filter(|time| *time > 0);
        (StringValue::Bytes(name), Field { value: StringValue::Bytes(value), expires_at_ms })
    });
    Timed::from_fields(fields, limits).map(|timed| Hash::Timed(Box::new(timed)))
}

const BAD_EXPIRY: Fault = "the expiry of a field is invalid";

/// Reads the fields.
pub(super) fn read(kind: u8, reader: &mut Reader<'_>, limits: &Limits) -> Result<Hash, Fault> {
    let mut fields = HashBuilder::new(limits);
    if kind == kind::HASH {
        for _ in 0..reader.count()? {
            fields.push(&reader.string()?, &reader.string()?)?;
        }
        return fields.finish();
    }
    let bytes = reader.elements()?;
    match kind {
        kind::HASH_LISTPACK => {
            let listpack = Listpack::from_bytes(&bytes)?;
            let mut elements = listpack.iter();
            while let Some((field, value)) = pair_of(|| Ok(elements.next()))? {
                fields.push_values(field, value)?;
            }
        }
        kind::HASH_ZIPLIST => {
            let mut ziplist = Ziplist::new(&bytes)?;
            while let Some((field, value)) = pair_of(|| ziplist.next())? {
                fields.push_values(field, value)?;
            }
        }
        _ => {
            let mut zipmap = Zipmap::new(&bytes)?;
            while let Some((field, value)) = zipmap.next()? {
                fields.push(field, value)?;
            }
        }
    }
    fields.finish()
}

/// Builds a hash, and refuses a field that comes twice. In a listpack that is checked once, at the
/// end, and not by a search for each field.
pub(super) struct HashBuilder<'l> {
    limits: &'l Limits,
    small: Listpack,
    /// Its fields. A long listpack would count them again for each one.
    small_len: usize,
    large: Option<Members<Pair>>,
}

impl<'l> HashBuilder<'l> {
    pub(super) fn new(limits: &'l Limits) -> HashBuilder<'l> {
        HashBuilder { limits, small: Listpack::new(), small_len: 0, large: None }
    }

    fn push_values(&mut self, field: StringValue<'_>, value: StringValue<'_>) -> Result<(), Fault> {
        let (mut field_digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        self.push(field.as_bytes(&mut field_digits), value.as_bytes(&mut value_digits))
    }

    pub(super) fn push(&mut self, field: &[u8], value: &[u8]) -> Result<(), Fault> {
        let value_max = self.limits.size(Limit::HashValue);
        let is_small = self.large.is_none()
            && self.small_len < self.limits.size(Limit::HashEntries)
            && field.len() <= value_max
            && value.len() <= value_max
            && self.small.fits(encoded_bytes(field) + encoded_bytes(value));
        if is_small {
            self.small.push_back(field);
            self.small.push_back(value);
            self.small_len += 1;
            return Ok(());
        }
        let members = match &mut self.large {
            Some(members) => members,
            None => self.large.insert(to_hash_table(&self.small)?),
        };
        set_new(members, field, value)
    }

    pub(super) fn finish(self) -> Result<Hash, Fault> {
        match self.large {
            Some(members) => Ok(Hash::Large(Box::new(members))),
            None if self.small.is_empty() => Err(EMPTY),
            None if are_distinct(self.small.iter().step_by(2)) => Ok(Hash::Small(self.small)),
            None => Err(DUPLICATE),
        }
    }
}

const DUPLICATE: Fault = "a hash has a field twice";

fn to_hash_table(listpack: &Listpack) -> Result<Members<Pair>, Fault> {
    let mut members = Members::new();
    let mut elements = listpack.iter();
    while let Some((field, value)) = pair_of(|| Ok(elements.next()))? {
        set_new(&mut members, &field.to_bytes(), &value.to_bytes())?;
    }
    Ok(members)
}

fn set_new(members: &mut Members<Pair>, field: &[u8], value: &[u8]) -> Result<(), Fault> {
    if members.find(field).is_some() {
        return Err(DUPLICATE);
    }
    members.insert(Pair::new(field, value));
    Ok(())
}
