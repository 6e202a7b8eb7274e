//! How readers see a hash: [`HashRef`], wherever its fields are stored.
//!
//! All reads take the time, and see only fields that have not expired.

use super::Hash;
use super::timed::{Field, Pairs, SmallRef, TimedRef};
use crate::budget::HASH_FIELD_BYTES;
use crate::listpack::{self, ListpackSlice};
use crate::members::{Members, Pair, ScanStep};
use crate::value::StringValue;
use crate::wire::{WireWriter, put_varint};

/// Fields with their values. The variants are those of [`Hash`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum HashRef<'h> {
    /// A listpack.
    Small(&'h ListpackSlice),
    /// A hash table.
    Large(&'h Members<Pair>),
    /// Either encoding, with fields that expire.
    Timed(TimedRef<'h>),
}

impl<'h> HashRef<'h> {
    /// A hash from the bytes of its listpack.
    pub(crate) fn from_listpack(bytes: &'h [u8], has_expiries: bool) -> HashRef<'h> {
        let listpack = ListpackSlice::from_trusted(bytes);
        match has_expiries {
            true => HashRef::Timed(TimedRef::Small(SmallRef::new(listpack))),
            false => HashRef::Small(listpack),
        }
    }

    /// The listpack, if it is one, and whether it has expiries.
    pub(crate) fn listpack(self) -> Option<(&'h ListpackSlice, bool)> {
        match self {
            HashRef::Small(listpack) => Some((listpack, false)),
            HashRef::Timed(TimedRef::Small(small)) => Some((small.listpack(), true)),
            HashRef::Large(_) | HashRef::Timed(TimedRef::Large(_)) => None,
        }
    }

    /// A copy that can be changed.
    pub(crate) fn to_hash(self) -> Hash {
        match self {
            HashRef::Small(listpack) => Hash::Small(listpack.to_listpack()),
            HashRef::Large(members) => Hash::Large(Box::new(members.clone())),
            HashRef::Timed(timed) => Hash::Timed(Box::new(timed.to_timed())),
        }
    }

    /// An estimate for its hash table, which is the same on every replica.
    pub(crate) fn table_bytes(self) -> usize {
        HASH_FIELD_BYTES
            * match self {
                HashRef::Large(members) => members.len(),
                HashRef::Timed(TimedRef::Large(large)) => large.len(),
                HashRef::Small(_) | HashRef::Timed(TimedRef::Small(_)) => 0,
            }
    }

    /// Number of fields.
    pub(crate) fn len(self, now_ms: u64) -> usize {
        match self {
            HashRef::Small(listpack) => listpack.len() / 2,
            HashRef::Large(members) => members.len(),
            HashRef::Timed(timed) => timed.len(now_ms),
        }
    }

    /// A field's value.
    pub(crate) fn get(self, field: &[u8], now_ms: u64) -> Option<StringValue<'h>> {
        match self {
            HashRef::Small(listpack) => {
                let value = listpack.next(listpack.find(field, 1)?);
                Some(listpack.at(value.expect("every field has a value")))
            }
            HashRef::Large(members) => {
                members.find(field).map(|index| StringValue::Bytes(members.get(index).value()))
            }
            HashRef::Timed(timed) => timed.get(field, now_ms).map(|field| field.value),
        }
    }

    /// A field's value and expiry.
    pub(crate) fn field(self, field: &[u8], now_ms: u64) -> Option<Field<'h>> {
        match self {
            HashRef::Timed(timed) => timed.get(field, now_ms),
            _ => self.get(field, now_ms).map(|value| Field { value, expires_at_ms: None }),
        }
    }

    /// All fields with their values.
    pub(crate) fn iter(self, now_ms: u64) -> Iter<'h> {
        match self {
            HashRef::Small(listpack) => Iter::Small(listpack.iter()),
            HashRef::Large(members) => Iter::Large(members, 0..members.len()),
            HashRef::Timed(timed) => Iter::Timed(timed.pairs(now_ms).into_iter()),
        }
    }

    /// The field at an index below the length, with its value.
    pub(crate) fn at(self, index: usize, now_ms: u64) -> (StringValue<'h>, StringValue<'h>) {
        match self {
            HashRef::Small(listpack) => {
                let field = listpack.seek(2 * index).expect("the index is below the length");
                pair(&mut listpack.iter_from(field)).expect("there is a field")
            }
            HashRef::Large(members) => field_and_value(members.get(index)),
            HashRef::Timed(timed) => timed.at_all(&[index], now_ms)[0],
        }
    }

    /// The fields at these indexes, with their values. The indexes are below the length, and may
    /// repeat.
    pub(crate) fn at_all(self, indexes: &[usize], now_ms: u64) -> Pairs<'h> {
        match self {
            HashRef::Small(_) => {
                let pairs: Vec<_> = self.iter(now_ms).collect();
                indexes.iter().map(|index| pairs[*index]).collect()
            }
            HashRef::Large(members) => {
                indexes.iter().map(|index| field_and_value(members.get(*index))).collect()
            }
            HashRef::Timed(timed) => timed.at_all(indexes, now_ms),
        }
    }

    /// A step of HSCAN: visits about `count` fields and returns the next cursor, 0 at the end. In a
    /// listpack, one step visits all fields, whatever the cursor.
    pub(crate) fn scan(
        self,
        step: ScanStep,
        visit: &mut dyn FnMut(StringValue<'h>, StringValue<'h>),
    ) -> u64 {
        match self {
            HashRef::Small(_) => {
                self.iter(step.now_ms).for_each(|(field, value)| visit(field, value));
                0
            }
            HashRef::Large(members) => members.scan(step, |pair| {
                let (field, value) = field_and_value(pair);
                visit(field, value);
            }),
            HashRef::Timed(timed) => timed.scan(step, visit),
        }
    }

    /// The earliest expiry; `None` if no field expires.
    pub(crate) fn next_expiry_ms(self) -> Option<u64> {
        match self {
            HashRef::Timed(timed) => timed.next_expiry_ms(),
            HashRef::Small(_) | HashRef::Large(_) => None,
        }
    }

    /// The number of fields that have expired, but are still stored.
    pub(crate) fn expired_len(self, now_ms: u64) -> usize {
        match self {
            HashRef::Timed(timed) => timed.expired_len(now_ms),
            HashRef::Small(_) | HashRef::Large(_) => 0,
        }
    }

    /// Its name in OBJECT ENCODING.
    pub(crate) fn encoding(self) -> &'static str {
        match self {
            HashRef::Small(_) => "listpack",
            HashRef::Large(_) => "hashtable",
            HashRef::Timed(timed) => timed.encoding(),
        }
    }

    /// Appends the serialized form; see [`Data::encode`](crate::object::Data::encode).
    pub(crate) fn encode(self, out: &mut WireWriter<'_>) {
        match self {
            HashRef::Small(listpack) => {
                out.push(super::data::TAG_SMALL);
                listpack.encode(out);
            }
            HashRef::Large(members) => {
                out.push(super::data::TAG_LARGE);
                put_varint(out, members.len() as u64);
                members.iter().for_each(|pair| pair.encode(out));
            }
            HashRef::Timed(timed) => {
                out.push(super::data::TAG_TIMED);
                timed.encode(out);
            }
        }
    }
}

/// The next two elements of a listpack.
pub(super) fn pair<'h>(
    elements: &mut listpack::Iter<'h>,
) -> Option<(StringValue<'h>, StringValue<'h>)> {
    let field = elements.next()?;
    Some((field, elements.next().expect("every field has a value")))
}

fn field_and_value(pair: &Pair) -> (StringValue<'_>, StringValue<'_>) {
    (StringValue::Bytes(pair.field()), StringValue::Bytes(pair.value()))
}

/// Fields in their order, with their values.
#[derive(Clone)]
pub(crate) enum Iter<'h> {
    Small(listpack::Iter<'h>),
    Large(&'h Members<Pair>, std::ops::Range<usize>),
    Timed(std::vec::IntoIter<(StringValue<'h>, StringValue<'h>)>),
}

impl<'h> Iterator for Iter<'h> {
    type Item = (StringValue<'h>, StringValue<'h>);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Iter::Small(elements) => pair(elements),
            Iter::Large(members, indexes) => {
                indexes.next().map(|index| field_and_value(members.get(index)))
            }
            Iter::Timed(pairs) => pairs.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Iter::Small(_) => (0, None),
            Iter::Large(_, indexes) => indexes.size_hint(),
            Iter::Timed(pairs) => pairs.size_hint(),
        }
    }
}
