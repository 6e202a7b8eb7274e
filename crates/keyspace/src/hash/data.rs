//! The type of hashes: its two encodings, and when one is converted to the other.
//!
//! Few short fields with short values are a listpack, each field followed by its value. Everything
//! else is a hash table, and never converted back, as in Redis. The order of fields depends only on
//! the changes: it is the order of insertion, except that in a hash table the last field moves to
//! the place of one that is removed.
//!
//! A hash with fields that expire has a form of its own ([`Timed`]), in each of the two encodings. Changes take the
//! time, and see only fields that have not expired.
//!
//! A short listpack is embedded in its key's allocation (`packed.rs`), and is a `Hash` only while it is changed.
//! Readers see both through [`HashRef`].

use super::timed::Timed;
use super::view::{HashRef, pair};
use crate::limits::{Limit, Limits};
use crate::listpack::{Listpack, encoded_bytes};
use crate::members::{Members, Pair};
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::pages::SharedBytes;
use crate::parts::{InParts, MISPLACED, PartWriter};
use crate::value::{Kind, StringValue, Ttl};
use crate::wire::{Fault, WireReader, WireWriter};

/// Fields with their values.
#[derive(Clone, Debug)]
pub(crate) enum Hash {
    /// A listpack.
    Small(Listpack),
    /// A hash table.
    Large(Box<Members<Pair>>),
    /// Either encoding, with fields that expire.
    Timed(Box<Timed>),
}

// Hashes without expiring fields do not pay for them.
const _: () = assert!(size_of::<Hash>() == size_of::<Listpack>());

pub(super) const TAG_SMALL: u8 = 0;
pub(super) const TAG_LARGE: u8 = 1;
/// Since feature level 2.
pub(super) const TAG_TIMED: u8 = 2;

const DUPLICATE: Fault = "a hash has a field twice";

impl Default for Hash {
    fn default() -> Hash {
        Hash::Small(Listpack::new())
    }
}

impl Hash {
    /// The hash as its readers see it.
    pub(crate) fn view(&self) -> HashRef<'_> {
        match self {
            Hash::Small(listpack) => HashRef::Small(listpack),
            Hash::Large(members) => HashRef::Large(members),
            Hash::Timed(timed) => HashRef::Timed(timed.view()),
        }
    }
}

/// Changing.
impl Hash {
    /// Converts to a hash table if these fields need one: HSET checks all of them before it sets
    /// the first.
    pub(crate) fn convert_for(&mut self, pairs: &[[&[u8]; 2]], limits: &Limits) {
        match self {
            Hash::Small(listpack) => {
                if !are_small(pairs, limits, |bytes| listpack.fits(bytes)) {
                    self.convert_to_hash_table();
                }
            }
            Hash::Timed(timed) => {
                if !are_small(pairs, limits, |bytes| timed.has_room(bytes)) {
                    timed.convert_to_hash_table();
                }
            }
            Hash::Large(_) => {}
        }
    }

    /// Sets a field and its expiry; whether it is new.
    pub(crate) fn set(
        &mut self,
        field: &[u8],
        value: StringValue<'_>,
        ttl: Ttl,
        now_ms: u64,
        limits: &Limits,
    ) -> bool {
        if let Ttl::At(_) = ttl {
            return self.timed_mut().set(field, value, ttl, now_ms, limits);
        }
        if let Hash::Timed(timed) = self {
            return timed.set(field, value, ttl, now_ms, limits);
        }
        if let Hash::Small(listpack) = self {
            let value_max = limits.size(Limit::HashValue);
            let fits = field.len() <= value_max
                && value.len() <= value_max
                && listpack.fits(encoded_bytes(field) + encoded_bytes(value));
            if fits {
                return self.set_small(field, value, limits);
            }
        }
        let mut digits = itoa::Buffer::new();
        set(self.convert_to_hash_table(), field, value.as_bytes(&mut digits))
    }

    fn set_small(&mut self, field: &[u8], value: StringValue<'_>, limits: &Limits) -> bool {
        let Hash::Small(listpack) = self else { unreachable!("the caller checked the encoding") };
        if let Some(position) = listpack.find(field, 1) {
            let old = listpack.next(position).expect("every field has a value");
            listpack.replace(old, value);
            return false;
        }
        listpack.push_back(field);
        listpack.push_back(value);
        if listpack.len() / 2 > limits.size(Limit::HashEntries) {
            self.convert_to_hash_table();
        }
        true
    }

    /// Sets or clears the expiry of a field, which must exist.
    pub(super) fn set_expiry(&mut self, field: &[u8], expires_at_ms: Option<u64>) {
        if expires_at_ms.is_some() || matches!(self, Hash::Timed(_)) {
            self.timed_mut().set_expiry(field, expires_at_ms);
        }
    }

    /// Removes up to `count_max` fields that have expired, the earliest first.
    pub(super) fn remove_expired(&mut self, now_ms: u64, count_max: usize) {
        if let Hash::Timed(timed) = self {
            timed.remove_expired(now_ms, count_max);
        }
    }

    /// Removes a field; whether it was there.
    pub(crate) fn remove(&mut self, field: &[u8], now_ms: u64) -> bool {
        match self {
            Hash::Small(listpack) => match listpack.find(field, 1) {
                Some(position) => {
                    listpack.remove_run(position, 2);
                    true
                }
                None => false,
            },
            Hash::Large(members) => {
                let index = members.find(field);
                if let Some(index) = index {
                    members.remove(index);
                }
                index.is_some()
            }
            Hash::Timed(timed) => timed.remove(field, now_ms),
        }
    }

    /// Converts a hash without expiring fields to a hash table.
    fn convert_to_hash_table(&mut self) -> &mut Members<Pair> {
        if let Hash::Small(listpack) = self {
            let mut members = Members::new();
            let (mut field_digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
            let mut elements = listpack.iter();
            while let Some((field, value)) = pair(&mut elements) {
                let field = field.as_bytes(&mut field_digits);
                set(&mut members, field, value.as_bytes(&mut value_digits));
            }
            *self = Hash::Large(Box::new(members));
        }
        match self {
            Hash::Large(members) => members,
            Hash::Small(_) | Hash::Timed(_) => unreachable!("the caller checked the form"),
        }
    }

    /// Converts to the form with expiring fields.
    fn timed_mut(&mut self) -> &mut Timed {
        match self {
            Hash::Small(listpack) => *self = Hash::Timed(Box::new(Timed::from_small(listpack))),
            Hash::Large(members) => {
                let members = std::mem::take(&mut **members);
                *self = Hash::Timed(Box::new(Timed::from_large(members)));
            }
            Hash::Timed(_) => {}
        }
        match self {
            Hash::Timed(timed) => timed,
            Hash::Small(_) | Hash::Large(_) => unreachable!("it was converted above"),
        }
    }
}

/// Whether fields with their values fit into a listpack that has room for so many bytes.
fn are_small(pairs: &[[&[u8]; 2]], limits: &Limits, has_room: impl FnOnce(usize) -> bool) -> bool {
    let value_max = limits.size(Limit::HashValue);
    let is_long = |string: &&[u8]| string.len() > value_max;
    let strings = pairs.as_flattened();
    pairs.len() <= limits.size(Limit::HashEntries)
        && !strings.iter().any(is_long)
        && has_room(strings.iter().map(|string| encoded_bytes(*string)).sum())
}

/// Sets a field of a hash table; whether it is new.
fn set(members: &mut Members<Pair>, field: &[u8], value: &[u8]) -> bool {
    let index = members.find(field);
    match index {
        Some(index) => members.edit(index, |pair| pair.set_value(value)),
        None => {
            members.insert(Pair::new(field, value));
        }
    }
    index.is_none()
}

fn decode_pair(members: &mut Members<Pair>, reader: &mut WireReader<'_>) -> Result<(), Fault> {
    let field = SharedBytes::from(reader.string()?);
    set(members, &field, reader.string()?).then_some(()).ok_or(DUPLICATE)
}

impl Data for Hash {
    const KIND: Kind = Kind::Hash;

    type Ref<'h> = HashRef<'h>;

    fn of(value: Value<'_>) -> Option<HashRef<'_>> {
        match value {
            Value::Hash(hash) => Some(hash),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Hash> {
        match object {
            Object::Hash(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Hash(self)
    }

    fn encoding(&self) -> &'static str {
        self.view().encoding()
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Hash::Small(listpack) => listpack.heap_bytes(),
            Hash::Large(members) => size_of::<Members<Pair>>() + members.heap_bytes(),
            Hash::Timed(timed) => size_of::<Timed>() + timed.heap_bytes(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Hash::Small(listpack) => listpack.is_empty(),
            Hash::Large(members) => members.is_empty(),
            Hash::Timed(timed) => timed.is_empty(),
        }
    }

    fn expired_len(hash: HashRef<'_>, now_ms: u64) -> usize {
        hash.expired_len(now_ms)
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        self.view().encode(out);
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Hash, Fault> {
        let hash = match reader.byte()? {
            TAG_SMALL => {
                let listpack = Listpack::from_bytes(reader.string()?)?;
                check(&listpack)?;
                Hash::Small(listpack)
            }
            TAG_LARGE => {
                let mut members = Members::new();
                for _ in 0..reader.varint()? {
                    decode_pair(&mut members, reader)?;
                }
                Hash::Large(Box::new(members))
            }
            TAG_TIMED => Hash::Timed(Box::new(Timed::decode(reader)?)),
            _ => return Err("the encoding of a hash is unknown"),
        };
        if hash.is_empty() { Err("a hash has no fields") } else { Ok(hash) }
    }
}

/// Refuses a field without a value, and one that comes twice.
fn check(listpack: &Listpack) -> Result<(), Fault> {
    if !listpack.len().is_multiple_of(2) {
        return Err("a hash has a field without a value");
    }
    let mut fields: Vec<_> = listpack.iter().step_by(2).map(|field| field.to_bytes()).collect();
    fields.sort_unstable();
    if fields.is_sorted_by(|left, right| left < right) { Ok(()) } else { Err(DUPLICATE) }
}

impl InParts for Hash {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        match self {
            Hash::Large(members) => HashRef::Large(&members.first_alone()).encode(out),
            Hash::Timed(timed) if let Timed::Large(large) = &**timed => {
                Hash::Timed(Box::new(Timed::Large(Box::new(large.first_alone())))).encode(out);
            }
            Hash::Small(_) | Hash::Timed(_) => self.encode(out),
        }
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<Hash, Fault> {
        Hash::decode(reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        match self {
            Hash::Large(members) => {
                members.iter().skip(1).for_each(|pair| parts.element(|out| pair.encode(out)))
            }
            Hash::Timed(timed) if let Timed::Large(large) = &**timed => {
                (1..large.len())
                    .for_each(|position| parts.element(|out| large.encode_field(position, out)));
            }
            Hash::Small(_) | Hash::Timed(_) => {}
        }
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        match self {
            Hash::Large(members) => decode_pair(members, reader),
            Hash::Timed(timed) => match &mut **timed {
                Timed::Large(large) => large.decode_field(reader),
                Timed::Small(_) => Err(MISPLACED),
            },
            Hash::Small(_) => Err(MISPLACED),
        }
    }
}
