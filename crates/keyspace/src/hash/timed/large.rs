//! A large hash with fields that expire: the hash table of a hash without them, and the expiries beside it. So the
//! first expiry costs no copy, however many fields there are.

use super::times::Times;
use super::{DUPLICATE, EXPIRY_MS_MAX, Field, Pairs, is_live};
use crate::members::{Members, Pair, ScanStep};
use crate::pages::SharedBytes;
use crate::value::StringValue;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// Fields with their values and expiries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Large {
    members: Members<Pair>,
    times: Times,
}

impl Large {
    pub(super) fn from_members(members: Members<Pair>) -> Large {
        Large { members, times: Times::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.members.heap_bytes() + self.times.heap_bytes()
    }

    pub(super) fn expired_len(&self, now_ms: u64) -> usize {
        self.times.expired_len(now_ms)
    }

    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        self.times.first().map(|(time, _)| time)
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Field<'_>> {
        self.members.find(name).map(|position| self.field_at(position))
    }

    /// All fields, also those that have expired.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (StringValue<'_>, Field<'_>)> {
        let name = |position| StringValue::Bytes(self.members.get(position).field());
        (0..self.len()).map(move |position| (name(position), self.field_at(position)))
    }

    pub(super) fn pairs(&self, now_ms: u64) -> Pairs<'_> {
        let mut hidden = self.expired_positions(now_ms).into_iter().peekable();
        let is_live = |(position, _): &(usize, _)| hidden.next_if_eq(position).is_none();
        let live = self.members.iter().enumerate().filter(is_live);
        live.map(|(_, pair)| field_and_value(pair)).collect()
    }

    pub(super) fn at_all(&self, indexes: &[usize], now_ms: u64) -> Pairs<'_> {
        // For each hidden field, how many that are not hidden come before it.
        let hidden = self.expired_positions(now_ms).into_iter().enumerate();
        let live_before: Vec<usize> = hidden.map(|(index, position)| position - index).collect();
        let position = |index| index + live_before.partition_point(|live| *live <= index);
        let pair = |index: &usize| field_and_value(self.members.get(position(*index)));
        indexes.iter().map(pair).collect()
    }

    pub(super) fn scan<'h>(
        &'h self,
        step: ScanStep,
        visit: &mut dyn FnMut(StringValue<'h>, StringValue<'h>),
    ) -> u64 {
        self.members.scan(step, |pair| {
            let field = self.get(pair.field()).expect("it is visited");
            if is_live(field.expires_at_ms, step.now_ms) {
                visit(StringValue::Bytes(pair.field()), field.value);
            }
        })
    }

    /// Sets a field and its expiry; whether it is new.
    pub(crate) fn set(&mut self, name: &[u8], value: &[u8], expires_at_ms: Option<u64>) -> bool {
        let found = self.members.find(name);
        let position = match found {
            Some(position) => {
                self.members.edit(position, |pair| pair.set_value(value));
                position
            }
            None => self.members.insert(Pair::new(name, value)),
        };
        self.times.set(&self.members, position, expires_at_ms);
        found.is_none()
    }

    pub(super) fn set_expiry(&mut self, name: &[u8], expires_at_ms: Option<u64>) {
        let position = self.members.find(name).expect("the caller found the field");
        self.times.set(&self.members, position, expires_at_ms);
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        if let Some(position) = self.members.find(name) {
            self.remove_at(position);
        }
    }

    /// The names of the fields that expire first.
    pub(super) fn first_names(&self, count: usize) -> Vec<Vec<u8>> {
        let positions = self.times.first_positions(count).into_iter();
        positions.map(|position| self.members.get(position).field().to_vec()).collect()
    }

    /// Removes the fields that expire first.
    pub(super) fn remove_first(&mut self, count: usize) {
        for _ in 0..count {
            let (_, position) = self.times.first().expect("the caller counted them");
            self.remove_at(position);
        }
    }

    /// In the order of positions, on which HSCAN and HRANDFIELD depend.
    pub(super) fn encode(&self, out: &mut WireWriter<'_>) {
        put_varint(out, self.len() as u64);
        (0..self.len()).for_each(|position| self.encode_field(position, out));
    }

    /// Appends the field at a position, with its value and its expiry.
    pub(crate) fn encode_field(&self, position: usize, out: &mut WireWriter<'_>) {
        self.members.get(position).encode(out);
        put_varint(out, self.times.get(position).unwrap_or(0));
    }

    /// Adds what that has encoded.
    pub(crate) fn decode_field(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let name = SharedBytes::from(reader.string()?);
        let (value, time) = (SharedBytes::from(reader.string()?), reader.varint()?);
        if time > EXPIRY_MS_MAX {
            return Err("the expiry of a field is out of range");
        }
        self.set(&name, &value, Some(time).filter(|time| *time > 0)).then_some(()).ok_or(DUPLICATE)
    }

    /// A hash of only the first field.
    pub(crate) fn first_alone(&self) -> Large {
        let (mut first, pair) = (Large::default(), self.members.get(0));
        first.set(pair.field(), pair.value(), self.times.get(0));
        first
    }

    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Large, Fault> {
        let mut large = Large::default();
        for _ in 0..reader.varint()? {
            large.decode_field(reader)?;
        }
        Ok(large)
    }

    /// The last field moves to the position of the one that is removed.
    fn remove_at(&mut self, position: usize) {
        self.times.set(&self.members, position, None);
        let last = self.len() - 1;
        if last != position {
            self.times.relocate(&self.members, last, position);
        }
        self.members.remove(position);
        self.times.truncate(self.members.len());
    }

    fn field_at(&self, position: usize) -> Field<'_> {
        let value = StringValue::Bytes(self.members.get(position).value());
        Field { value, expires_at_ms: self.times.get(position) }
    }

    /// The positions of expired fields, in ascending order.
    fn expired_positions(&self, now_ms: u64) -> Vec<usize> {
        let mut positions = self.times.expired_positions(now_ms);
        positions.sort_unstable();
        positions
    }
}

fn field_and_value(pair: &Pair) -> (StringValue<'_>, StringValue<'_>) {
    (StringValue::Bytes(pair.field()), StringValue::Bytes(pair.value()))
}
