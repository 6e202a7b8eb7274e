//! A small hash with fields that expire: a listpack of fields, values and expiries, in Redis' format.
//!
//! The expiry is 0 for a field that does not expire. The others come first, the earliest at the front; a field comes
//! before older ones with the same expiry. All operations are linear; limits keep the listpack small.

use super::large::Large;
use super::{DUPLICATE, EXPIRY_MS_MAX, Field, Pairs, is_live};
use crate::limits::{Limit, Limits};
use crate::listpack::{self, Listpack, ListpackSlice, Position, encoded_bytes};
use crate::value::StringValue;
use crate::wire::Fault;

/// Elements of a field: its name, its value and its expiry.
const PARTS: usize = 3;

/// The most that an expiry takes in a listpack.
pub(super) const EXPIRY_BYTES_MAX: usize = 10;

/// Fields with their values and expiries.
#[derive(Clone, Debug)]
pub(crate) struct Small(Listpack);

/// The same as its readers see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SmallRef<'h>(&'h ListpackSlice);

impl<'h> SmallRef<'h> {
    /// A listpack of fields with their values and expiries.
    pub(crate) fn new(listpack: &'h ListpackSlice) -> SmallRef<'h> {
        SmallRef(listpack)
    }

    pub(crate) fn listpack(self) -> &'h ListpackSlice {
        self.0
    }

    /// A copy that can be changed.
    pub(super) fn to_small(self) -> Small {
        Small(self.0.to_listpack())
    }

    pub(super) fn to_large(self) -> Large {
        let mut large = Large::default();
        let (mut name_digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (name, Field { value, expires_at_ms }) in self.fields() {
            let name = name.as_bytes(&mut name_digits);
            large.set(name, value.as_bytes(&mut value_digits), expires_at_ms);
        }
        large
    }

    pub(super) fn len(self) -> usize {
        self.0.len() / PARTS
    }

    /// All fields, also those that have expired.
    pub(crate) fn fields(self) -> impl Iterator<Item = (StringValue<'h>, Field<'h>)> {
        fields(self.0.iter())
    }

    pub(super) fn expired_len(self, now_ms: u64) -> usize {
        self.fields().take_while(|(_, field)| !is_live(field.expires_at_ms, now_ms)).count()
    }

    pub(super) fn next_expiry_ms(self) -> Option<u64> {
        self.fields().next().and_then(|(_, field)| field.expires_at_ms)
    }

    pub(super) fn pairs(self, now_ms: u64) -> Pairs<'h> {
        let live = self.fields().skip_while(|(_, field)| !is_live(field.expires_at_ms, now_ms));
        live.map(|(name, field)| (name, field.value)).collect()
    }

    pub(super) fn get(self, name: &[u8]) -> Option<Field<'h>> {
        self.0.find(name, PARTS - 1).map(|position| self.field_at(position))
    }

    fn field_at(self, name: Position) -> Field<'h> {
        let value = self.0.next(name).expect(WHOLE);
        let time = self.0.next(value).expect(WHOLE);
        Field { value: self.0.at(value), expires_at_ms: expiry(self.0.at(time)) }
    }
}

impl Small {
    pub(super) fn from_pairs(pairs: &Listpack) -> Small {
        let mut listpack = Listpack::new();
        for (index, element) in pairs.iter().enumerate() {
            listpack.push_back(element);
            if index % 2 == 1 {
                listpack.push_back(0);
            }
        }
        Small(listpack)
    }

    /// Fields in any order, which need not be different: see [`Small::checked`].
    pub(super) fn from_fields<'f>(
        fields: impl Iterator<Item = (StringValue<'f>, Field<'f>)>,
    ) -> Result<Small, Fault> {
        let mut fields: Vec<_> = fields.collect();
        fields.sort_by_key(|(_, field)| order(*field));
        let mut listpack = Listpack::new();
        for (name, Field { value, expires_at_ms }) in fields {
            listpack.push_back(name);
            listpack.push_back(value);
            listpack.push_back(expires_at_ms.map_or(0, |time| time as i64));
        }
        Small(listpack).checked()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Small, Fault> {
        Small(Listpack::from_bytes(bytes)?).checked()
    }

    /// Refuses what could not have been written here.
    fn checked(self) -> Result<Small, Fault> {
        if !self.0.len().is_multiple_of(PARTS) {
            return Err("a field of a hash has no value or no expiry");
        }
        let mut times = self.0.iter().skip(PARTS - 1).step_by(PARTS);
        let is_valid = |time| match time {
            StringValue::Int(time) => u64::try_from(time).is_ok_and(|time| time <= EXPIRY_MS_MAX),
            StringValue::Bytes(_) => false,
        };
        if !times.all(is_valid) {
            return Err("the expiry of a field is out of range");
        }
        let fields = || self.view().fields();
        if !fields().map(|(_, field)| order(field)).is_sorted() {
            return Err("the fields of a hash are not in the order of their expiries");
        }
        let mut names: Vec<_> = fields().map(|(name, _)| name.to_bytes()).collect();
        names.sort_unstable();
        let are_distinct = names.is_sorted_by(|left, right| left < right);
        if are_distinct { Ok(self) } else { Err(DUPLICATE) }
    }

    pub(super) fn view(&self) -> SmallRef<'_> {
        SmallRef(&self.0)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    /// Whether this many more bytes are within a listpack's limit.
    pub(super) fn has_room(&self, additional: usize) -> bool {
        self.0.fits(additional)
    }

    /// Whether a field is short enough for a listpack.
    pub(super) fn fits(&self, name: &[u8], value: StringValue<'_>, limits: &Limits) -> bool {
        let bytes_max = limits.size(Limit::HashValue);
        let bytes = encoded_bytes(name) + encoded_bytes(value) + EXPIRY_BYTES_MAX;
        name.len() <= bytes_max && value.len() <= bytes_max && self.has_room(bytes)
    }

    pub(super) fn set(&mut self, name: &[u8], value: StringValue<'_>, expires_at_ms: Option<u64>) {
        let before = self.0.find(name, PARTS - 1);
        match before {
            Some(position) if self.view().field_at(position).expires_at_ms == expires_at_ms => {
                let old = self.0.next(position).expect(WHOLE);
                self.0.replace(old, value);
            }
            _ => self.replace(before, name, value, expires_at_ms),
        }
    }

    pub(super) fn set_expiry(&mut self, name: &[u8], expires_at_ms: Option<u64>) {
        let position = self.0.find(name, PARTS - 1).expect("the caller found the field");
        let value = self.view().field_at(position).value.to_bytes().into_owned();
        self.replace(Some(position), name, StringValue::Bytes(&value), expires_at_ms);
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        if let Some(position) = self.0.find(name, PARTS - 1) {
            self.0.remove_run(position, PARTS);
        }
    }

    /// Removes fields from the front.
    pub(super) fn remove_first(&mut self, count: usize) {
        self.0.remove_range(0, count * PARTS);
    }

    /// Removes the field at a position, if there is one, and inserts another, which must be new.
    fn replace(
        &mut self,
        old: Option<Position>,
        name: &[u8],
        value: StringValue<'_>,
        expires_at_ms: Option<u64>,
    ) {
        let listpack = &mut self.0;
        if let Some(old) = old {
            listpack.remove_run(old, PARTS);
        }
        let time = expires_at_ms.map_or(0, |time| time as i64);
        let Some(next) = expires_at_ms.and_then(|time| place_for(listpack, time)) else {
            listpack.push_back(name);
            listpack.push_back(value);
            listpack.push_back(time);
            return;
        };
        let name = listpack.insert_before(next, name);
        let value = listpack.insert_after(name, value);
        listpack.insert_after(value, time);
    }
}

/// The fields of a listpack, given its elements.
fn fields<'l>(
    mut elements: listpack::Iter<'l>,
) -> impl Iterator<Item = (StringValue<'l>, Field<'l>)> {
    std::iter::from_fn(move || {
        let name = elements.next()?;
        let (value, time) = (elements.next(), elements.next());
        let (Some(value), Some(time)) = (value, time) else { unreachable!("{WHOLE}") };
        Some((name, Field { value, expires_at_ms: expiry(time) }))
    })
}

/// The first field that does not expire before this time.
fn place_for(listpack: &Listpack, time: u64) -> Option<Position> {
    let is_earlier = |other: Option<u64>| other.is_some_and(|other| other < time);
    let earlier = fields(listpack.iter()).take_while(|(_, field)| is_earlier(field.expires_at_ms));
    listpack.seek(earlier.count() * PARTS)
}

const WHOLE: &str = "every field has a value and an expiry";

/// Where a field belongs: those that do not expire come last.
fn order(field: Field<'_>) -> u64 {
    field.expires_at_ms.unwrap_or(u64::MAX)
}

fn expiry(time: StringValue<'_>) -> Option<u64> {
    let StringValue::Int(time) = time else { unreachable!("expiries are integers") };
    (time != 0).then_some(time as u64)
}
