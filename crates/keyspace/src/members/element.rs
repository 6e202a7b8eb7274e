//! The elements of [`super::Members`]: a trait for anything with a name, and its two compact
//! implementations.

use crate::pages::SharedBytes;
use crate::wire::{WireWriter, put_string};

/// An element that can be found by its name.
pub(crate) trait Named {
    /// Its name, which must not change.
    fn name(&self) -> &[u8];

    /// Bytes of its heap allocations.
    fn heap_bytes(&self) -> usize;
}

/// A member of a set: only a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name(SharedBytes);

impl Name {
    /// Copies `bytes`.
    pub(crate) fn new(bytes: &[u8]) -> Name {
        Name(bytes.into())
    }
}

impl Named for Name {
    fn name(&self) -> &[u8] {
        &self.0
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

/// A field of a hash with its value, in one string: the field's length as a varint, the field,
/// the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair(SharedBytes);

impl Pair {
    /// Copies field and value.
    pub(crate) fn new(field: &[u8], value: &[u8]) -> Pair {
        let (mut head, head_bytes) = ([0; 10], (field.len() | 1).ilog2() as usize / 7 + 1);
        for (index, byte) in head[..head_bytes].iter_mut().enumerate() {
            *byte = (field.len() >> (7 * index)) as u8 | 0x80;
        }
        head[head_bytes - 1] &= 0x7F;
        Pair(SharedBytes::concat([&head[..head_bytes], field, value]))
    }

    /// The field.
    pub(crate) fn field(&self) -> &[u8] {
        let (start, stop) = self.field_range();
        &self.0[start..stop]
    }

    /// The value.
    pub(crate) fn value(&self) -> &[u8] {
        &self.0[self.field_range().1..]
    }

    /// Replaces the value: in place, if the new one has the same length and no clone shares it.
    pub(crate) fn set_value(&mut self, value: &[u8]) {
        let (_, stop) = self.field_range();
        match self.0.get_mut() {
            Some(bytes) if bytes.len() - stop == value.len() => {
                bytes[stop..].copy_from_slice(value)
            }
            _ => self.0 = SharedBytes::concat([&self.0[..stop], value]),
        }
    }

    /// The offsets at which the field starts and ends.
    fn field_range(&self) -> (usize, usize) {
        let mut len = usize::from(self.0[0] & 0x7F);
        let mut start = 1;
        while self.0[start - 1] & 0x80 != 0 {
            len |= usize::from(self.0[start] & 0x7F) << (7 * start);
            start += 1;
        }
        (start, start + len)
    }
}

impl Named for Pair {
    fn name(&self) -> &[u8] {
        self.field()
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

impl Pair {
    /// Appends its field and its value.
    pub(crate) fn encode(&self, out: &mut WireWriter<'_>) {
        put_string(out, self.field());
        put_string(out, self.value());
    }
}
